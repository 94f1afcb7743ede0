// Command daemon measures cofferd with a large tree: its cost while nothing changes, and the time until a saved file is
// at the target. It also measures processor time, which hardly depends on other programs on the machine.
package main

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"coffer/bench"
	"coffer/daemon"
	"coffer/internal/testuser"
	"coffer/service"
)

var (
	scale = flag.Float64("scale", 1, "size of the tree, 1 is 20,000 directories with a million files")
	saves = flag.Int("saves", 9, "files saved, of which the median counts")
	idle  = flag.Duration("idle", time.Minute, "how long nothing happens")
)

func main() { bench.Main("/dev/shm", run) }

func run(t *testing.T) {
	m, dirs := testuser.New(t), max(int(20_000**scale), 10)
	dir := func(i int) string { return fmt.Sprintf("src/top%04d/folder%02d/", i/100, i%100) }
	for i := range 50 * dirs {
		m.Write(fmt.Sprint(dir(i/50), i%50), fmt.Sprint("file ", i))
	}
	m.SetUp(m.Path("target"))

	service, client := m.Start("cofferd"), service.NewClient(m.Path(".local/state/coffer/control.sock"))
	var backup daemon.BackupStatus
	// until waits for a status, and returns the seconds that it has waited.
	until := func(ok func(daemon.FolderStatus) bool) float64 {
		for began := time.Now(); !service.Ended(); time.Sleep(50 * time.Millisecond) {
			if st, err := client.Status(t.Context()); err == nil && len(st.Folders) == 1 {
				if backup = st.Targets[0].Backups[0]; backup.Error != "" {
					break
				} else if ok(st.Folders[0]) {
					return time.Since(began).Seconds()
				}
			}
		}
		t.Fatal("the service has failed: ", backup.Error)
		return 0
	}
	cpu := func(f func()) float64 {
		before := bench.Used(service).CPU
		f()
		return bench.Used(service).CPU - before
	}
	started := until(func(f daemon.FolderStatus) bool { return f.Watch.Directories >= dirs })
	first := until(func(daemon.FolderStatus) bool { return !backup.Saved.IsZero() && backup.State == "idle" })
	fmt.Printf("first  backup of %d directories saved after %.1f s\n", dirs, started+first)
	scan := cpu(func() { m.Must("coffer", "backup") })
	fmt.Printf("scan   of all files: %.2f s of the processor\n", scan)
	core := cpu(func() { time.Sleep(*idle) })/idle.Seconds() + scan/time.Hour.Seconds() // there is one scan every hour
	rss, samples := bench.Used(service).RSS, bench.Samples{}
	until(func(daemon.FolderStatus) bool { return true })
	saving := cpu(func() {
		for i := range *saves {
			before := backup.Snapshot
			m.Write(fmt.Sprint(dir(i*7919%dirs), "saved-", i), "new")
			samples.Add("safe", until(func(daemon.FolderStatus) bool { return backup.Snapshot != before }))
		}
	})
	fmt.Printf("safe   after %.1f s, with a quiet time of 5 s; %.2f s of the processor for each file\n", samples["safe"], saving/float64(*saves))
	bench.Want("daemon-start-seconds", started, "<=", 10)
	bench.Want("daemon-idle-core", core, "<=", 0.01)
	bench.Want("daemon-idle-MiB", rss, "<=", 200)
	bench.Want("daemon-peak-MiB", bench.Used(service).Peak, "<=", 200)
	bench.Want("daemon-safe-p50-seconds", samples.Median("safe"), "<=", 10)
}
