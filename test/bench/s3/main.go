//go:build linux

// Command s3 compares coffer's S3 gateway with "rclone serve s3" over a crypt remote. Both store their objects on the
// same MinIO server. It also measures this server without a gateway, and optionally another build of coffer.
//
// One part runs on the loopback interface, where the processors are the limit, and the other at the distance of a provider.
package main

import (
	"flag"
	"fmt"
	"regexp"
	"strings"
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
	parts = flag.String("parts", "loopback,distant", "which parts to run")
	only  = flag.String("only", "", "regular expression for the workloads to run on loopback; a GET needs the PUT before it")
	base  = flag.String("base", "", "folder with the coffer and cofferd of another build, which this one must not be slower than")
	cache = flag.Bool("cache", true, "keep coffer's cache on, as it is by default; without it, the goals for cached reads fail")

	must = testfiles.Must
)

// minSpeedOverBase allows for the noise between two runs of one program.
const minSpeedOverBase = 0.95

func main() { bench.Main("/dev/shm", run) }

func run(t *testing.T) {
	known := map[string]func(*testing.T){"loopback": loopback, "distant": distant}
	for name := range strings.SplitSeq(*parts, ",") {
		if known[name] == nil {
			t.Fatalf("there is no part %q", name)
		}
		t.Run(name, known[name])
	}
}

// loopback measures objects of all sizes. No GET finds its object in coffer's cache.
func loopback(t *testing.T) {
	server, targets := startTargets(t, 0, "minio", "coffer", "rclone")
	coffer, rclone := targets[1], targets[2]
	m := coffer.machine

	objects := 0
	for _, w := range workloads(*scale) {
		if !regexp.MustCompile(*only).MatchString(w.name) {
			continue
		}
		samples, gib := bench.Samples{}, float64(w.size)*float64(w.count)/(1<<30)
		for i := range *reps * len(targets) {
			o := targets[(i+i/len(targets))%len(targets)] // in each repetition, another target starts
			if w.method == "GET" && o.hasCachedObjects() {
				o.emptyCache()
			}
			emptyTrash(m, server)
			bench.TouchMemory(m, w.size*int64(w.count))
			wall, cpu := w.measure(o)
			samples.Add(o.name, wall)
			samples.Add(o.name+" cpu", cpu/gib)
			fmt.Printf("%-7s %-10s wall %6.2f s  cpu %6.2f s  rss %.0f MiB\n", o.name, w.name, wall, cpu, bench.Used(o.process).RSS)
		}
		w.report(samples)
		if w.method == "PUT" {
			objects += w.count
		}
	}

	bench.Want("coffer/peak-MiB-over-idle", coffer.peak-coffer.idle, "<=", 64)
	bench.Note("rclone/peak-MiB-over-idle", rclone.peak-rclone.idle)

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

// figure prints a result, and checks it unless limit is 0.
func figure(name string, value float64, sign string, limit float64) {
	if limit == 0 {
		bench.Note(name, value)
		return
	}
	bench.Want(name, value, sign, limit)
}

// report prints the results of a workload, and checks those that have a limit.
func (w workload) report(samples bench.Samples) {
	figure(w.name+"/speed-over-rclone", samples.Median("rclone")/samples.Median("coffer"), ">=", w.minSpeed)
	figure(w.name+"/cpu-over-rclone", samples.Median("coffer cpu")/samples.Median("rclone cpu"), "<=", w.maxCPU)
	bench.Note(w.name+"/cpu-s-per-GiB", samples.Median("coffer cpu"))
	bench.Note(w.name+"/speed-over-rclone-ceiling", samples.Median("rclone")/samples.Median("minio"))
	bench.Note(w.name+"/speed-over-minio", samples.Median("minio")/samples.Median("coffer"))
	if *base != "" {
		bench.Want(w.name+"/speed-over-base", samples.Median("base")/samples.Median("coffer"), ">=", minSpeedOverBase)
		bench.Note(w.name+"/cpu-over-base", samples.Median("coffer cpu")/samples.Median("base cpu"))
	}
}
