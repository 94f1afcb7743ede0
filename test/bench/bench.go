// Package bench measures the wall time, CPU time and memory use of processes. The benchmarks in its subdirectories
// compare coffer with other tools, alternating between them so that background load affects them all.
package bench

import (
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"coffer/test/testuser"
)

// Main parses the flags, runs a benchmark as a test so that it can use the test harness, and exits. tmp is the
// default folder for its files.
func Main(tmp string, run func(t *testing.T)) {
	flag.StringVar(&tmp, "tmp", tmp, "folder for all files of the benchmark")
	flag.Parse()
	os.Setenv("TMPDIR", tmp)
	testuser.Timeout = time.Hour
	signal.Notify(make(chan os.Signal, 1), os.Interrupt) // Ctrl-C ends the other programs; then the test fails, and cleans up
	testing.Main(regexp.MatchString, []testing.InternalTest{{Name: "Benchmark", F: func(t *testing.T) {
		t.Run("run", run)
		// Fail only now, because a failing subtest would print the logs of all programs.
		if missed != nil {
			t.Errorf("beyond the limit: %s", missed)
		}
	}}}, nil, nil)
}

var missed []string

// Want prints a result for scripts, and fails the benchmark if it is beyond its limit. sign is "<=" or ">=".
// A result that mostly depends on the machine's speed must be a ratio to another one from the same run, or else use [Note].
func Want(what string, value float64, sign string, limit float64) {
	fmt.Printf("ratio %s %.3f want %s %g\n", what, value, sign, limit)
	met := (sign == "<=" && value <= limit) || (sign == ">=" && value >= limit)
	if !met {
		missed = append(missed, what)
	}
}

// Note prints a result that has no limit.
func Note(what string, value float64) { fmt.Printf("ratio %s %.3f\n", what, value) }

// Samples contains repeated measurements, by name.
type Samples map[string][]float64

// Add records a measurement.
func (s Samples) Add(name string, value float64) { s[name] = append(s[name], value) }

// Median returns the median of the measurements with this name.
func (s Samples) Median(name string) float64 {
	return slices.Sorted(slices.Values(s[name]))[len(s[name])/2]
}

// Cost is the resource usage of a process.
type Cost struct {
	Wall, CPU float64 // seconds; CPU is user and system time
	RSS, Peak float64 // MiB of resident memory: now, and at most
	Written   float64 // MB written to files; only from Used
}

// Run runs a program that must succeed, and returns its cost.
func Run(m *testuser.Machine, name string, args ...string) (c Cost) {
	cmd := m.Command(name, args...)
	began, p := time.Now(), testuser.StartProcess(m.T, cmd)
	peak := make(chan float64, 1)
	go func() { // getrusage(2) would return too much, because the process starts as a copy of the benchmark
		var most float64
		for ; !p.Exited(); time.Sleep(5 * time.Millisecond) {
			most = max(most, field(p, "status", "VmHWM:", 0)/1024)
		}
		peak <- most
	}()
	if p.Wait() != 0 {
		m.T.Fatalf("%s has failed", cmd)
	}
	c.Wall = time.Since(began).Seconds()
	c.Peak = <-peak
	c.CPU = (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds()
	return c
}

// Used returns the resource usage of a running process, or zeros once it has exited.
func Used(p *testuser.Process) Cost {
	const utime, stime, ticks = 11, 12, 100
	return Cost{
		CPU: (field(p, "stat", ")", utime) + field(p, "stat", ")", stime)) / ticks,
		RSS: field(p, "status", "VmRSS:", 0) / 1024, Peak: field(p, "status", "VmHWM:", 0) / 1024,
		Written: field(p, "io", "write_bytes:", 0) / 1e6,
	}
}

// ExactCPU returns a process's CPU time in seconds without the rounding of [Used]. It misses threads that have
// exited, which is rare in Go programs.
func ExactCPU(p *testuser.Process) (seconds float64) {
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", p.Cmd.Process.Pid))
	for _, thread := range threads {
		seconds += field(p, "task/"+thread.Name()+"/schedstat", "", 0) / 1e9
	}
	return seconds
}

// field returns the nth number after a text in one of the files that proc(5) describes.
func field(p *testuser.Process, file, after string, n int) (value float64) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.Cmd.Process.Pid, file))
	if _, rest, ok := strings.Cut(string(text), after); ok {
		value, _ = strconv.ParseFloat(strings.Fields(rest)[n], 64)
	}
	return value
}

// TouchMemory writes and deletes a file of size bytes to fault memory in before a measurement. A virtual machine
// returns free memory to its host, and the first program would otherwise pay for getting it back.
func TouchMemory(m *testuser.Machine, size int64) {
	m.Sh(fmt.Sprintf("head -c %d /dev/zero >memory; rm memory", size))
}
