// Command retention measures what the hourly retention rule costs. It backs up a simulated home folder once an hour
// for 30 days, thins one copy of the repository with the default policy and another with hourly = 0, and compares
// their sizes and the time of several commands with a cold cache.
package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"coffer/machine"
	"coffer/test/bench"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

var (
	scale = flag.Float64("scale", 1, "size of the home folder; 1 means 50,000 files")
	hours = flag.Int("hours", 24, "hours of use per day, each of which gets a snapshot")
	reps  = flag.Int("reps", 3, "repetitions, of which the median counts")

	must = testfiles.Must
)

const days = 30

// policies maps the name of each retention policy to its settings.
var policies = map[string]string{"daily": "\n[keep]\nhourly = 0\n", "hourly": ""}

func main() {
	bench.Main(os.TempDir(), func(t *testing.T) {
		h := newHome(t)
		for day := range days {
			h.simulateDay(day)
		}
		h.Sh("mkdir saved; cp -a target .local .cache coffer.toml src saved")

		samples := bench.Samples{}
		for name, settings := range policies {
			h.Sh("rm -r target .local .cache coffer.toml src; cp -a saved/. .")
			h.Append("coffer.toml", settings)
			h.Must("coffer", "config", "confirm", "--yes")
			h.measure(name, samples)
		}

		ratio := func(name string) float64 { return samples.Median("hourly "+name) / samples.Median("daily "+name) }
		bench.Note("retention/stored", ratio("stored"))
		bench.Want("retention/recover/cpu", ratio("recover"), "<=", 2)

		// These commands must read every version of every directory once, so their cost grows with the history kept.
		for _, command := range []string{"find", "history", "prune"} {
			bench.Note("retention/"+command+"/cpu", ratio(command))
		}
	})
}

// home is a machine whose folder "src" contains documents, photos, mail and a browser profile.
type home struct {
	*testuser.Machine
	random    *rand.ChaCha8
	documents int
	start     time.Time
}

func newHome(t *testing.T) *home {
	h := &home{
		Machine:   testuser.New(t),
		random:    rand.NewChaCha8([32]byte{}),
		documents: int(48_000 * *scale),
		start:     time.Now().Truncate(24*time.Hour).AddDate(0, 0, -days-*reps),
	}
	t.Setenv("HOME", h.Home)
	h.SetUp(h.Path("target"))

	for i := range h.documents {
		h.editDocument(i)
	}
	h.importPhotos("old", int(2000**scale))
	h.Write("src/.browser/prefs", "defaults")
	h.Must("sqlite3", "src/.browser/places.sqlite", "create table visits(url); create index by_url on visits(url)")
	h.browse(int(100_000 * *scale))
	return h
}

func (h *home) bytes(n uint64) []byte {
	data := make([]byte, n)
	h.random.Read(data)
	return data
}

// editDocument writes 1 to 16 KiB of compressible text.
func (h *home) editDocument(i int) {
	text := fmt.Sprintf("%x", h.bytes(512+h.random.Uint64()%(15<<9)))
	h.Write(fmt.Sprintf("src/Documents/%d/%d/file%d.txt", i/600, i/30%20, i), text)
}

func (h *home) importPhotos(album string, count int) {
	for i := range count {
		h.Write(fmt.Sprintf("src/Pictures/%s/%d.jpg", album, i), "\xff\xd8\xff\xe0"+string(h.bytes(500<<10)))
	}
}

func (h *home) browse(visits int) {
	h.Must("sqlite3", "src/.browser/places.sqlite",
		fmt.Sprintf("insert into visits select hex(randomblob(40)) from generate_series(1, %d)", visits))
}

// simulateDay simulates one day, with a backup after each hour of use. The backups run in this process, because the command
// line cannot backdate them.
func (h *home) simulateDay(day int) {
	h.importPhotos(fmt.Sprint("day", day), int(20**scale))
	m, err := machine.Open(h.Path("coffer.toml"), machine.Options{})
	must(h.T, err)

	for hour := range *hours {
		for range 5 {
			h.editDocument(int(h.random.Uint64() % uint64(h.documents)))
		}
		h.Write(fmt.Sprintf("src/.mail/cur/%d-%d", day, hour), fmt.Sprintf("%x", h.bytes(10<<10)))
		h.browse(max(1, int(100**scale)))

		folder := m.Settings.Folders[0]
		o := m.BackupOptions(folder)
		o.Time = h.start.Add(time.Duration(24*day+hour) * time.Hour)
		_, _, err := m.Targets()[0].Backup(h.T.Context(), folder, o)
		must(h.T, err)
	}
}

// measure applies the retention policy, and records the size of the repository and the cost of each command.
func (h *home) measure(policy string, samples bench.Samples) {
	fmt.Printf("%-6s %s", policy, h.Must("coffer", "forget", "--now"))
	stored, err := strconv.ParseFloat(strings.Fields(h.Must("du", "-sb", "target"))[0], 64)
	must(h.T, err)
	samples.Add(policy+" stored", stored)
	fmt.Printf("%-6s stored  %6.1f MB\n", policy, stored/1e6)

	cold := func(m *testuser.Machine, name string, args ...string) {
		must(h.T, os.RemoveAll(m.Path(".cache")))
		cost := bench.Run(m, testuser.Program(h.T, "coffer"), args...)
		samples.Add(policy+" "+name, cost.CPU)
		fmt.Printf("%-6s %-7s wall %6.2f s  cpu %6.2f s  peak %4.0f MiB\n", policy, name, cost.Wall, cost.CPU, cost.Peak)
	}
	for range *reps {
		cold(h.Machine, "find", "find", "file7.txt")
		cold(h.Machine, "history", "history")

		// The new machine gets a copy of the target, so that it does not take over the original.
		next := testuser.New(h.T)
		h.Must("cp", "-a", "target", "saved/copy")
		cold(next, "recover", "recover", "--yes", "--target", h.Path("saved/copy"), "--paper-key", h.Path("key"))
		h.Must("diff", "-rq", "src/Documents", next.Path("src/Documents"))
		h.Must("rm", "-r", "saved/copy", next.Path("src"))
	}

	// Like the service's daily prune, each of these follows a day of backups.
	for rep := range *reps {
		h.simulateDay(days + rep)
		cold(h.Machine, "prune", "forget", "--now")
	}
}
