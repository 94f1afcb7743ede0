// Command s3 compares coffer's S3 gateway with "rclone serve s3" over a crypt remote. Both store their objects on the
// same MinIO server. It also measures this server without a gateway, which shows the best possible ratio.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"regexp"
	"testing"
	"time"

	"coffer/test/bench"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

var (
	scale = flag.Float64("scale", 1, "size of the workloads; 1 is the full size")
	reps  = flag.Int("reps", 3, "repetitions, of which the median counts")
	only  = flag.String("only", "", "regular expression for the workloads to run; a GET needs the PUT before it")

	must = testfiles.Must
)

// target is one S3 gateway. Each has the bucket "bench".
type target struct {
	name    string
	URL     string `json:"endpoint"`
	Access  string `json:"access_key"`
	Secret  string `json:"secret_key"`
	process *testuser.Process
	idle    float64 // MiB before the first workload
}

func main() { bench.Main("/dev/shm", run) }

func run(t *testing.T) {
	server := testminio.Start(t)
	m := testuser.New(t, server.Env()...)
	minio := &target{name: "minio", URL: server.Endpoint, Access: server.Access, Secret: server.Secret,
		process: server.Process}
	must(t, minio.request("PUT", "rclone", nil, ""))
	coffer, rclone := startCoffer(m, server), startRclone(m, server)
	targets := []*target{minio, coffer, rclone}
	for _, o := range targets {
		o.process.WaitUntil(o.name, func() bool { return o.request("PUT", "bench", nil, "") == nil })
		o.idle = bench.Used(o.process).RSS
	}

	objects := 0
	for _, w := range workloads(*scale) {
		if !regexp.MustCompile(*only).MatchString(w.name) {
			continue
		}
		samples, gib := bench.Samples{}, float64(w.size)*float64(w.count)/(1<<30)
		for i := range *reps * len(targets) {
			o := targets[(i+i/len(targets))%len(targets)] // in each repetition, another target starts
			emptyTrash(m, server)
			bench.TouchMemory(m, w.size*int64(w.count))
			began, before := time.Now(), bench.Used(o.process).CPU
			must(t, w.run(o))
			wall, used := time.Since(began).Seconds(), bench.Used(o.process)
			samples.Add(o.name, wall)
			samples.Add(o.name+" cpu", (used.CPU-before)/gib)
			fmt.Printf("%-7s %-10s wall %6.2f s  cpu %6.2f s  rss %.0f MiB\n", o.name, w.name, wall, used.CPU-before,
				used.RSS)
		}
		w.report(samples)
		if w.method == "PUT" {
			objects += w.count
		}
	}

	bench.Want("coffer/peak-MiB-over-idle", bench.Used(coffer.process).Peak-coffer.idle, "<=", 64)
	bench.Note("rclone/peak-MiB-over-idle", bench.Used(rclone.process).Peak-rclone.idle)

	// Without its index, the gateway builds a new one before it answers.
	coffer.process.Kill()
	m.Must("rm", "-r", ".local/state/coffer/s3/index")
	began := time.Now()
	m.Start("cofferd").WaitUntil("a listing", func() bool {
		return coffer.request("GET", "bench?list-type=2", nil, "") == nil
	})
	bench.Note("rebuild/ms-per-1000-objects", time.Since(began).Seconds()*1e6/float64(objects))
}

// emptyTrash deletes the objects that a workload has replaced. MinIO keeps them for minutes, and they would fill the
// disk in memory.
func emptyTrash(m *testuser.Machine, server *testminio.Server) {
	m.Must("bash", "-c", `rm -rf -- "$1"/.minio.sys/tmp/.trash/*`, "-", server.Dir)
}

// report prints the results of a workload, and checks those that have a limit.
func (w workload) report(samples bench.Samples) {
	figure := func(name string, value float64, sign string, limit float64) {
		if limit == 0 {
			bench.Note(w.name+"/"+name, value)
			return
		}
		bench.Want(w.name+"/"+name, value, sign, limit)
	}

	figure("speed-over-rclone", samples.Median("rclone")/samples.Median("coffer"), ">=", w.minSpeed)
	figure("cpu-over-rclone", samples.Median("coffer cpu")/samples.Median("rclone cpu"), "<=", w.maxCPU)
	bench.Note(w.name+"/cpu-s-per-GiB", samples.Median("coffer cpu"))
	bench.Note(w.name+"/speed-over-rclone-ceiling", samples.Median("rclone")/samples.Median("minio"))
	bench.Note(w.name+"/speed-over-minio", samples.Median("minio")/samples.Median("coffer"))
}

func startCoffer(m *testuser.Machine, server *testminio.Server) *target {
	m.SetUp(server.Bucket(m.T, "coffer"))
	m.Append("coffer.toml", "\n[s3]\nno_backup = ['*']\n") // the other servers make no backups either
	o := &target{name: "coffer", process: m.Start("cofferd")}
	m.WaitForOutput(0, "The S3 gateway is on", "coffer", "s3", "on", "--listen", testuser.FreeAddress(m.T))
	must(m.T, json.Unmarshal([]byte(m.Must("coffer", "s3", "env", "--json")), o))
	return o
}

func startRclone(m *testuser.Machine, server *testminio.Server) *target {
	program, address := testuser.Program(m.T, "rclone"), testuser.FreeAddress(m.T)
	m.Write("rclone.conf", fmt.Sprintf(
		"[minio]\ntype = s3\nprovider = Minio\nenv_auth = true\nendpoint = %s\n\n[crypt]\ntype = crypt\n"+
			"remote = minio:rclone\npassword = %s",
		server.Endpoint, m.Must(program, "obscure", "bench")))
	p := m.Start(program, "--config", "rclone.conf", "serve", "s3", "crypt:", "--addr", address, "--auth-key",
		"bench,benchsecret")
	return &target{name: "rclone", URL: "http://" + address, Access: "bench", Secret: "benchsecret", process: p}
}
