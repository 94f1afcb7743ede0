// Command backup compares coffer with restic over the same MinIO server. It measures a first backup, a
// run without changes, an edit in a large file, changed rows of a database, a restore, and a prune after half of the
// files were deleted. The workload "cloud" uses a slower connection. It prints
// coffer's cost as a fraction of restic's.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"coffer/test/bench"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

var (
	scale = flag.Float64("scale", 1, "size of the workloads; 1 is the full size")
	reps  = flag.Int("reps", 3, "repetitions, of which the median counts")
	work  = flag.String("work", "large,small,tree,big,database,cloud",
		"workloads, separated by commas; \"history\" takes about an hour")

	must    = testfiles.Must
	samples = bench.Samples{} // by "tool workload/step/quantity"
)

// limits are the maximum times of coffer as a fraction of restic's, by workload and step.
var limits = map[string]float64{
	"large/first": 0.45, "small/first": 0.45, "tree/first": 0.45, "big/first": 0.45,
	"large/unchanged": 0.2, "small/unchanged": 0.2, "tree/unchanged": 0.2,
	"big/insert":    0.35,
	"large/restore": 0.8, "big/restore": 0.7, "small/restore": 0.45, "tree/restore": 0.45,
	"large/prune": 0.8, "small/prune": 0.8, "tree/prune": 0.8, // coffer reads repacked data back
}

func main() {
	bench.Main(os.TempDir(), func(t *testing.T) {
		for workload := range strings.SplitSeq(*work, ",") {
			if workload == "history" {
				t.Run(workload, manySnapshots)
				continue
			}
			for rep := range *reps {
				if workload == "cloud" {
					t.Run(workload, func(t *testing.T) { cloud(t, rep) })
					continue
				}
				t.Run(workload, func(t *testing.T) { repetition(t, workload, rep) })
			}
		}
		report()
		reportCloud()
	})
}

// tool is coffer or restic, with an empty repository in the bucket of its name.
type tool struct {
	*testuser.Machine
	name     string
	restored string            // the folder into which it restores the source
	commands map[string]string // arguments of the program
}

func newTools(t *testing.T, server *testminio.Server, source string) []tool {
	coffer := testuser.New(t, server.Env()...)
	coffer.Must("coffer", "setup", "--yes", "--folder", source, "--target", server.Bucket(t, "coffer"), "--paper-key",
		"key")
	coffer.Append("coffer.toml", "\n[keep]\ndaily = 1\n")
	coffer.Must("coffer", "config", "confirm", "--yes")
	restic := newResticMachine(t, server)
	restic.Must(testuser.Program(t, "restic"), "init")
	return []tool{
		{coffer, "coffer", filepath.Join("out", filepath.Base(source)), map[string]string{
			"backup": "backup", "restore": "restore " + source + " --to out", "prune": "forget --now",
		}},
		{restic, "restic", filepath.Join("out", source), map[string]string{
			"backup": "backup -q " +
				source, "restore": "restore -q latest --target out", "forget": "forget -q --keep-last 1",
			"prune": "prune -q",
		}},
	}
}

func newResticMachine(t testing.TB, server *testminio.Server) *testuser.Machine {
	env := append(server.Env(), "RESTIC_REPOSITORY=s3:"+server.Endpoint+"/restic", "RESTIC_PASSWORD=bench")
	return testuser.New(t, env...)
}

func (t tool) run(command string) bench.Cost {
	return bench.Run(t.Machine, testuser.Program(t.T, t.name), strings.Fields(t.commands[command])...)
}

// forgetFirst deletes the first of two backups.
func (t tool) forgetFirst() {
	if t.name == "restic" {
		t.run("forget")
		return
	}

	// Forget it explicitly, because the retention policy keeps the snapshot before a large deletion.
	var backups []struct{ ID string }
	must(t.T, json.Unmarshal([]byte(t.Must("coffer", "history", "--json")), &backups))
	t.Must("coffer", "forget", "--yes", backups[len(backups)-1].ID)
}

// verify compares the restored files with the source, and deletes them.
func (t tool) verify(source string) { t.Sh("diff -rq " + source + " " + t.restored + "; rm -r out") }

// repetition runs all steps with both tools against a new server, alternating which tool goes first.
func repetition(t *testing.T, workload string, rep int) {
	source, server := makeSource(t, workload), testminio.Start(t)
	tools := newTools(t, server, source.Home)
	if rep%2 == 1 {
		slices.Reverse(tools)
	}

	step := func(name, command string) {
		for _, o := range tools {
			measure(o, server, workload+"/"+name, command)
			if command == "prune" {
				o.run("restore")
			}
			if command != "backup" {
				o.verify(source.Home)
			}
		}
	}

	step("first", "backup")
	if workload == "big" {
		source.Sh("half=$(($(stat -c %s big) / 2)); { head -c $half; printf !; cat; } <big >new; mv new big")
		step("insert", "backup")
		step("restore", "restore")
		return
	}
	if workload == "database" {
		source.Must("sqlite3", "app.db", "update t set text = hex(randomblob(490)) where id % 5000 = 17")
		step("rows", "backup")
		step("restore", "restore")
		return
	}

	step("unchanged", "backup")
	step("restore", "restore")
	if workload == "large" {
		measurePlain(tools[0], server, "large/restore")
	}
	source.Sh("find -type f | sort | sed -n '2~2p' | xargs -d '\\n' rm")
	for _, o := range tools {
		o.run("backup")
		o.forgetFirst()
	}
	step("prune", "prune")
}

// measure runs one command, and records its cost.
func measure(o tool, server *testminio.Server, step, command string) {
	bench.TouchMemory(o.Machine, int64(2.5**scale*(1<<30)))
	sentBefore, requestsBefore := counters(o.T, server)
	cost := o.run(command)
	sent, requests := counters(o.T, server)
	sent, requests = (sent-sentBefore)/1e6, requests-requestsBefore
	stored := sum(o.Must("find", filepath.Join(server.Dir, o.name), "-type", "f", "-printf", "size %s\n"), "size") / 1e6
	for quantity, value := range map[string]float64{"wall": cost.Wall, "sent": sent, "requests": requests,
		"stored": stored} {
		samples.Add(o.name+" "+step+"/"+quantity, value)
	}
	samples.Add(o.name+" peak", cost.Peak)
	fmt.Printf("%-7s %-16s wall %7.2f s  cpu %7.2f s  peak %4.0f MiB  sent %8.1f MB  requests %6.0f  stored %8.1f MB\n",
		o.name, step, cost.Wall, cost.CPU, cost.Peak, sent, requests, stored)
}

// counters returns how many bytes and S3 requests the server has received.
func counters(t testing.TB, server *testminio.Server) (received, requests float64) {
	resp, err := http.Get(server.Endpoint + "/minio/metrics/v3/api/requests")
	must(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("reading MinIO's metrics: %s, %v", resp.Status, err)
	}
	return sum(string(text), "minio_api_requests_traffic_received_bytes"), sum(string(text), "minio_api_requests_total")
}

// sum adds the numbers at the end of all lines that start with name.
func sum(text, name string) (total float64) {
	for _, line := range regexp.MustCompile(`(?m)^`+name+`.* (\S+)$`).FindAllStringSubmatch(text, -1) {
		value, _ := strconv.ParseFloat(line[1], 64)
		total += value
	}
	return total
}

// report divides coffer's medians by restic's.
func report() {
	for _, step := range slices.Sorted(maps.Keys(limits)) {
		if samples["restic "+step+"/wall"] == nil {
			continue
		}
		ratio := func(quantity string, limit float64) {
			name := step + "/" + quantity
			bench.Want(name, samples.Median("coffer "+name)/samples.Median("restic "+name), "<=", limit)
		}
		ratio("wall", limits[step])
		if strings.HasSuffix(step, "/prune") {
			ratio("requests", 4) // coffer reads the footer of each pack that it deletes, and the copies of its chunks
		} else {
			ratio("requests", 1.7) // coffer asks whether each new pack was stored
		}
		switch step {
		case "tree/first", "tree/prune":
			ratio("sent", 1)
			ratio("stored", 1)
		case "large/restore":
			// These have no limits, because they vary too much with the processor and the cost of fresh memory.
			for _, bound := range []string{"plain", "floor"} {
				bench.Note(step+"/wall-over-"+bound, samples.Median("coffer "+step+"/wall")/samples.Median(bound+" "+step+"/wall"))
			}
		case "big/insert":
			bench.Want(step+"/sent-MB", samples.Median("coffer "+step+"/sent"), "<=", 2)
		}
	}
	if rows := "database/rows/sent"; samples["restic "+rows] != nil {
		bench.Want(rows, samples.Median("coffer "+rows)/samples.Median("restic "+rows), "<=", 0.5)
	}
	bench.Want("coffer/peak-MiB", slices.Max(append(samples["coffer peak"], 0)), "<=", 230)
}
