//go:build linux

package main

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"coffer/test/bench"
)

// roundTrip is the distance between the provider and everything else.
const roundTrip = 20 * time.Millisecond

// step is a workload at a distance, with coffer's goals as multiples of the speed of another target. 0 means no goal.
type step struct {
	workload
	overMinIO, overRclone float64
}

// warmUp opens the connections, which a gateway has lost with its restart, whereas those of MinIO's clients stay open.
var warmUp = workload{method: "PUT", prefix: "warm-up/", clients: maxClients, count: 2 * maxClients, size: 4 << 10}

// phases returns the steps before and after the gateways are restarted without their caches.
func phases(rep int) (warm, cold []step) {
	small := func(name, method string, clients, each int) workload {
		return workload{
			name: fmt.Sprint(name, "-", clients), method: method, prefix: fmt.Sprintf("%d-%d/", rep, clients),
			clients: clients, count: clients * max(int(float64(each)**scale), 1), size: 4 << 10,
		}
	}

	// rclone needs two round trips for a PUT, so with few clients no gateway can be much more than twice as fast.
	for _, goals := range []struct {
		clients, each              int
		put, overRclone, cachedGet float64
	}{{1, 40, 0.92, 1.9, 15}, {16, 30, 0.9, 1.9, 0}, {maxClients, 15, 0.6, 2.3, 2.3}} {
		put := step{small("put", "PUT", goals.clients, goals.each), goals.put, goals.overRclone}
		get := step{workload: small("cached-get", "GET", goals.clients, goals.each), overMinIO: goals.cachedGet}
		warm = append(warm, put, get)
		if goals.clients == 1 {
			warm = append(warm, step{workload: small("overwrite", "PUT", 1, goals.each)})
		}
		cold = append(cold, step{workload: small("uncached-get", "GET", goals.clients, goals.each)})
	}

	// Filling the cache costs most for objects of about this size.
	put, get := small("put-1MiB", "PUT", 1, 20), small("uncached-get-1MiB", "GET", 1, 20)
	put.size, put.prefix = 1<<20, fmt.Sprint(rep, "-large/")
	get.size, get.prefix = put.size, put.prefix
	return append(warm, step{workload: put}), append(cold, step{workload: get})
}

// distant measures objects of 4 KiB with few and many clients, and counts the requests that reach the provider.
func distant(t *testing.T) {
	server, targets := startTargets(t, roundTrip, "minio", "coffer", "rclone", "rclone-vfs")
	samples := bench.Samples{}
	measure := func(o *target, steps []step) {
		must(t, warmUp.run(o))
		sent := o.settle(warmUp)
		for _, s := range steps {
			before := sent
			others := bench.ExactCPU(server.Process) + bench.OwnCPU()
			wall, cpu := s.measure(o)
			others = bench.ExactCPU(server.Process) + bench.OwnCPU() - others
			sent = o.settle(s.workload)
			name, count := s.name+" "+o.name, float64(s.count)
			samples.Add(name, count/wall)
			samples.Add(name+" cpu", cpu*1e6/count)
			samples.Add(name+" others", others*1e6/count)
			samples.Add(name+" requests", float64(sent-before)/count)
		}
	}

	for rep := range *reps {
		warm, cold := phases(rep)
		for i := range targets {
			o := targets[(i+rep)%len(targets)]
			measure(o, warm)
			o.emptyCache()
			measure(o, cold)
		}
	}

	warm, cold := phases(0)
	steps := append(warm, cold...)
	printTable(steps, targets, samples)
	for _, s := range steps {
		s.report(samples)
	}
	bench.Want("20ms/overwrite-1/speed-over-put", samples.Median("overwrite-1 coffer")/samples.Median("put-1 coffer"), ">=", 0.95)
}

func printTable(steps []step, targets []*target, samples bench.Samples) {
	fmt.Println("\nObjects a second at 20 ms, of 4 KiB unless stated, by number of clients (requests to the provider and µs of CPU for each):")
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 3, ' ', 0)
	for _, o := range targets {
		fmt.Fprint(table, "\t", o.name)
	}
	for _, s := range steps {
		fmt.Fprint(table, "\n", s.name)
		for _, o := range targets {
			name := s.name + " " + o.name
			fmt.Fprintf(table, "\t%.0f (%.2f, %.0f)", samples.Median(name), samples.Median(name+" requests"), samples.Median(name+" cpu"))
		}
	}
	fmt.Fprintln(table)
	table.Flush()
	fmt.Print("rclone-vfs has --vfs-cache-mode full, with which it acknowledges writes before they are stored.\n\n")
}

func (s step) report(samples bench.Samples) {
	speedOver := func(other string, goal float64) {
		ratio := samples.Median(s.name+" coffer") / samples.Median(s.name+" "+other)
		figure("20ms/"+s.name+"/speed-over-"+other, ratio, ">=", goal)
	}
	speedOver("minio", s.overMinIO)
	speedOver("rclone", s.overRclone)
	speedOver("rclone-vfs", 0)

	// With many clients, the processors are the limit, so the CPU time of MinIO and the clients bounds what any gateway can reach.
	if s.clients == maxClients {
		bench.Note("20ms/"+s.name+"/other-cpu-us-without-coffer", samples.Median(s.name+" minio others"))
		bench.Note("20ms/"+s.name+"/other-cpu-us-with-coffer", samples.Median(s.name+" coffer others"))
	}
	if *base != "" {
		speedOver("base", minSpeedOverBase)
	}

	// The remainder allows for the renewal of the claim and for the replica.
	limit := 1.1
	switch {
	case strings.HasPrefix(s.name, "cached"):
		limit = 0.1
	case strings.HasPrefix(s.name, "overwrite"):
		limit = 2.1
	}
	bench.Want("20ms/"+s.name+"/requests", samples.Median(s.name+" coffer requests"), "<=", limit)
}
