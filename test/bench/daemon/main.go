// Command daemon benchmarks cofferd on a large tree. It measures the idle cost, and how long a saved file takes to
// reach the target while a log and a database are being written. It also compares the CPU time of that backup, which
// is largely independent of other load, with the same backup in a small tree.
package main

import (
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/test/bench"
	"coffer/test/testsqlite"
	"coffer/test/testuser"
)

var (
	scale = flag.Float64("scale", 1, "size of the tree, 1 is 20,000 directories with a million files")
	saves = flag.Int("saves", 15, "files saved, of which the median counts")
	idle  = flag.Duration("idle", time.Minute, "how long nothing happens")
)

const (
	filesPerDir = 50
	smallDirs   = 10_000 / filesPerDir
)

func main() { bench.Main("/dev/shm", run) }

func run(t *testing.T) {
	small := start(t, smallDirs)
	smallSaves := small.saveLetters()
	small.service.Stop()

	large := start(t, max(int(20_000**scale), 10))
	scan := large.cpu(func() { large.Must("coffer", "backup") })
	fmt.Printf("scan   of all files: %.2f s of the processor\n", scan)

	// There is one scan every hour.
	core := large.cpu(func() { time.Sleep(*idle) })/idle.Seconds() + scan/time.Hour.Seconds()
	rss := bench.Used(large.service).RSS
	largeSaves := large.saveLetters()

	find := bench.Run(large.Machine, "find", "src", "-name", "none").Wall
	bench.Want("daemon-start-to-find", large.started/find, "<=", 4)
	bench.Want("daemon-idle-core", core, "<=", 0.05) // loose enough for any machine, unless the service spins
	bench.Want("daemon-idle-MiB", rss, "<=", 200)
	bench.Want("daemon-peak-MiB", bench.Used(large.service).Peak, "<=", 200)
	bench.Want("daemon-safe-p50-seconds", largeSaves.Median("safe"), "<=", 10)
	bench.Want("daemon-safe-max-seconds", slices.Max(largeSaves["safe"]), "<=", 10)
	bench.Want("daemon-save-cpu-large-to-small", largeSaves.Median("cpu")/smallSaves.Median("cpu"), "<=", 2)
}

// machine runs the service for one tree.
type machine struct {
	*testuser.Machine
	t       *testing.T
	dirs    int
	service *testuser.Process
	client  *service.Client
	started float64 // seconds until all directories were watched
}

func dir(i int) string { return fmt.Sprintf("src/top%04d/folder%02d/", i/100, i%100) }

// start creates a tree, starts the service, and waits for the first backup.
func start(t *testing.T, dirs int) *machine {
	m := &machine{Machine: testuser.New(t), t: t, dirs: dirs}
	for i := range filesPerDir * dirs {
		m.Write(fmt.Sprint(dir(i/filesPerDir), i%filesPerDir), fmt.Sprint("file ", i))
	}
	m.SetUp(m.Path("target"))

	m.service = m.Start("cofferd")
	m.client = service.NewClient(m.Path(".local/state/coffer/control.sock"))
	m.started = m.until(func(f daemon.FolderStatus, _ daemon.BackupStatus) bool { return f.Watch.Directories >= dirs })
	first := m.until(func(_ daemon.FolderStatus, b daemon.BackupStatus) bool {
		return !b.Saved.IsZero() && b.State == "idle"
	})
	fmt.Printf("first  backup of %d files saved after %.1f s\n", filesPerDir*dirs, m.started+first)
	return m
}

// until waits for a status, and returns the seconds that it has waited.
func (m *machine) until(ok func(daemon.FolderStatus, daemon.BackupStatus) bool) float64 {
	for began := time.Now(); !m.service.Exited(); time.Sleep(50 * time.Millisecond) {
		st, err := m.client.Status(m.t.Context())
		if err != nil || len(st.Folders) != 1 {
			continue
		}

		backup := st.Targets[0].Backups[0]
		if backup.Error != "" {
			m.t.Fatal("the backup has failed: ", backup.Error)
		}
		if ok(st.Folders[0], backup) {
			return time.Since(began).Seconds()
		}
	}
	m.t.Fatal("the service has ended")
	return 0
}

// cpu returns the seconds of CPU time that the service uses during do.
func (m *machine) cpu(do func()) float64 {
	before := bench.ExactCPU(m.service)
	do()
	return bench.ExactCPU(m.service) - before
}

// saveLetters saves small files while a log and a database change four times a second. For each file, it records the
// seconds until it reaches the target ("safe") and the service's CPU time ("cpu").
func (m *machine) saveLetters() bench.Samples {
	database := testsqlite.Open(m.t, m.Path("src/app.db"), "pragma journal_mode=wal; create table visits(data);")
	defer database.Close()
	samples := bench.Samples{}

	for i := range *saves {
		letter := fmt.Sprint(dir(i*7919%m.dirs), "letter-", i)
		before := m.snapshots()
		samples.Add("cpu", m.cpu(func() {
			m.Write(letter, letter)
			began := time.Now()

			// Requests for the status would cost more than the backup.
			for m.snapshots() == before {
				if time.Since(began) > 10*time.Minute {
					m.t.Fatal("no backup has saved ", letter)
				}
				m.Sh("date >>src/app.log")
				database.Do("insert into visits values(randomblob(1000));")
				time.Sleep(250 * time.Millisecond)
			}
			samples.Add("safe", time.Since(began).Seconds())
			time.Sleep(time.Second)
		}))

		if got := m.Must("coffer", "restore", m.Path(letter), "--to", "-"); !strings.Contains(got, letter) {
			m.t.Fatalf("the backup has %q in %s", got, letter)
		}
	}

	fmt.Printf("safe   after %.1f s, with a quiet time of 5 s\n", samples["safe"])
	fmt.Printf("cpu    for each letter: %.3f s\n", samples["cpu"])
	return samples
}

// snapshots counts the snapshots at the target.
func (m *machine) snapshots() int {
	files, err := filepath.Glob(m.Path("target/repo/*/snapshots/[0-9a-f]*"))
	if err != nil || len(files) == 0 {
		m.t.Fatal("the target has no snapshots: ", err)
	}
	return len(files)
}
