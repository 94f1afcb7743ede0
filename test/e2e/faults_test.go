package e2e

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// "make chaos-backup" sets these; "make test-full" runs the short forms.
var (
	seed     = flag.Uint64("seed", 1, "for the random choices of tests that kill programs")
	kills    = flag.Int("kills", 20, "how often programs are killed in the middle of their work")
	duration = flag.Duration("duration", 5*time.Second, "for how long two machines back up while a third prunes")
)

// changingMachine is a machine with changing files. It remembers the content of each completed backup.
type changingMachine struct {
	*machine
	rng   *rand.Rand
	known map[string]map[string]string // by snapshot: the files that it must contain
	took  map[string]time.Duration     // by command: how long it usually takes
	kills map[string]int               // by command
	turns int
}

func newChangingMachine(t *testing.T, rng *rand.Rand, env ...string) *changingMachine {
	t.Helper()
	o := &changingMachine{machine: newMachine(t, env...), rng: rng, known: make(map[string]map[string]string),
		took: make(map[string]time.Duration), kills: make(map[string]int)}
	must(t, os.Mkdir(o.Path("src"), 0o755))
	return o
}

// edit creates, changes, moves and deletes some files.
func (m *changingMachine) edit() {
	for range 1 + m.rng.IntN(6) {
		p := m.Path("src", fmt.Sprintf("d%d", m.rng.IntN(3)), fmt.Sprintf("f%d", m.rng.IntN(8)))
		os.MkdirAll(filepath.Dir(p), 0o755)
		switch m.rng.IntN(6) {
		case 0:
			os.Remove(p)
		case 1:
			os.Rename(p, p+"-moved")
		case 2:
			os.Truncate(p, int64(m.rng.IntN(1<<20)))
		case 3: // many small files
			for i := range 50 {
				os.WriteFile(fmt.Sprintf("%s-%d", p, i), fmt.Appendf(nil, "%d %d", i, m.rng.Uint64()), 0o600)
			}
		default:
			data := make([]byte, m.rng.IntN(3<<20))
			rand.NewChaCha8([32]byte(fmt.Appendf(nil, "%032d", m.rng.IntN(40)))).Read(data)
			os.WriteFile(p, data, 0o644)
		}
	}
}

// runAndKill runs a command of coffer, and kills it at a random moment.
func (m *changingMachine) runAndKill(args ...string) {
	m.T.Helper()
	began, p := time.Now(), m.Start("coffer", args...)
	if usual, ran := m.took[args[0]]; ran { // the first command of each kind is not killed, to measure its time
		defer time.AfterFunc(time.Duration(m.rng.Int64N(int64(usual+usual/8))), p.Kill).Stop()
	}
	switch p.Wait() {
	case 0:
		m.took[args[0]] = time.Since(began)
	case -1:
		m.kills[args[0]]++
	default:
		m.T.Fatalf("seed %d, turn %d: coffer %s: %s", *seed, m.turns, strings.Join(args, " "), p.Log())
	}
}

// ids lists the snapshots at the target.
func (m *changingMachine) ids() []string {
	m.T.Helper()
	var list []struct{ ID string }
	must(m.T, json.Unmarshal([]byte(m.Must("coffer", "history", "--json")), &list))
	var ids []string
	for _, s := range list {
		ids = append(ids, s.ID)
	}
	return ids
}

// checkRestore compares a restored backup with the original files.
func (m *changingMachine) checkRestore(id string) {
	m.T.Helper()
	defer os.RemoveAll(m.Path("out"))
	m.Must("coffer", "restore", m.Path("src"), "--at", id, "--to", m.Path("out"))
	if testfiles.WantEqual(m.T, describeTree(m.T, m.Path("out/src")), m.known[id]); m.T.Failed() {
		m.T.Fatalf("seed %d, turn %d: snapshot %.8s was restored as something else", *seed, m.turns, id)
	}
}

// describeTree returns the type, mode, time and content of each file below dir.
func describeTree(t testing.TB, dir string) map[string]string {
	all := testfiles.Describe(t, dir, "")
	for path, text := range all { // a restore may turn zeros into holes
		all[path] = strings.Replace(text, "sparse true", "sparse false", 1)
	}
	return all
}

// verify checks the repository after a kill. All data must be intact, all completed backups must exist,
// and one of them must restore correctly.
func (m *changingMachine) verify(forgetting bool) {
	m.T.Helper()
	m.Must("coffer", "check")
	here := m.ids()
	for _, id := range here {
		if m.known[id] == nil {
			m.known[id] = describeTree(m.T, m.Path("src"))
		}
	}
	if lost := len(m.known) - len(here); lost > 0 && !forgetting {
		m.T.Fatalf("seed %d, turn %d: %d acknowledged snapshots are gone", *seed, m.turns, lost)
	}
	if forgetting && len(here) < min(2, len(m.known)) {
		m.T.Fatalf("seed %d, turn %d: %d of %d snapshots are left, 2 were to be kept", *seed, m.turns, len(here), len(m.known))
	}
	maps.DeleteFunc(m.known, func(id string, _ map[string]string) bool { return !slices.Contains(here, id) })
	if len(here) > 0 {
		m.checkRestore(here[m.rng.IntN(len(here))])
	}
}

// killDaemonDuringBackup kills the daemon while it backs up for a client.
func (m *changingMachine) killDaemonDuringBackup() {
	d := m.Start("cofferd")
	m.waitForService()
	time.AfterFunc(time.Duration(m.rng.Int64N(int64(m.took["backup"])+1)), d.Kill)
	m.Run("coffer", "backup") // may fail, because the daemon is killed
	d.Wait()
	m.kills["daemon"]++
}

// Programs are killed at random moments. No completed backup may be lost or damaged, and the next run
// must continue.
func TestKilledAtRandom(t *testing.T) {
	need.Slow(t)
	forEachBackend(t, func(t *testing.T, up testBackend) {
		o := newChangingMachine(t, rand.New(rand.NewPCG(*seed, uint64(len(up.env)))), up.env...)
		o.edit()
		o.SetUp(up.target)
		for sum := 0; sum < *kills/2; o.turns++ {
			forgetting := false
			switch n := o.rng.IntN(22); {
			case n < 10 || o.turns == 0:
				o.edit()
				o.runAndKill("backup", "--json")
			case n < 11:
				o.edit()
				o.killDaemonDuringBackup()
			default:
				forgetting = true
				args := []string{"forget", "--yes", "--now"}
				if all := o.ids(); len(all) > 2 {
					args = append(args, all[2:]...) // the newest come first
				}
				o.runAndKill(args...)
			}
			o.verify(forgetting)
			sum = 0
			for _, n := range o.kills {
				sum += n
			}
		}
		o.edit()
		o.Must("coffer", "backup")
		o.verify(false)
		for _, id := range o.ids() {
			o.checkRestore(id)
		}
		t.Logf("%d turns, killed: %v; %d snapshots", o.turns, o.kills, len(o.known))
		if *kills >= 200 && len(o.kills) < len([]string{"backup", "daemon", "forget"}) {
			t.Errorf("not everything was killed: %v", o.kills)
		}
	})
}

// backUp backs up and remembers the result. A run may give up if prunes overtake it too often.
func (m *changingMachine) backUp() {
	m.T.Helper()
	m.edit()
	now := describeTree(m.T, m.Path("src"))

	// The edits may delete most files, and a second owner never had those of the first.
	out, errOut, code := m.Run("coffer", "backup", "--json")
	m.turns++
	if code != 0 {
		if !strings.Contains(errOut, "overtaken") {
			m.T.Errorf("seed %d: coffer backup: exit status %d\n%s%s", *seed, code, out, errOut)
		}
		return
	}
	var done struct{ Backups []struct{ Backup string } }
	if err := json.Unmarshal([]byte(out), &done); err != nil || len(done.Backups) != 1 {
		m.T.Errorf("%v: %s", err, out)
		return
	}
	m.known[done.Backups[0].Backup] = now
}

// Two machines back up to one target while a third one deletes backups and frees the space
// without a pause. No backup that was acknowledged and not deleted is damaged.
func TestTwoWritersAndPruner(t *testing.T) {
	need.Slow(t)
	forEachBackend(t, func(t *testing.T, up testBackend) {
		writers := make([]*changingMachine, 2)
		for i := range writers {
			o := newChangingMachine(t, rand.New(rand.NewPCG(*seed, uint64(i))), up.env...)
			writers[i] = o
			if i == 0 {
				o.SetUp(up.target)
				o.backUp()
				continue
			}
			o.Must("coffer", "recover", "--yes", "--no-files", "--target", up.target, "--paper-key", writers[0].Path("key")) // both machines use the same backup key
		}
		pruner := newMachine(t, up.env...)
		pruner.Must("coffer", "recover", "--yes", "--no-files", "--target", up.target, "--paper-key", writers[0].Path("key"))
		end := time.Now().Add(*duration)
		var wg sync.WaitGroup
		var stop atomic.Bool
		defer stop.Store(true)
		for _, o := range writers {
			wg.Go(func() {
				for !stop.Load() {
					o.backUp()
				}
			})
		}
		removed, prunes := int64(0), 0
		for !stop.Load() {
			stop.Store(t.Failed() || time.Now().After(end) && removed > 0 || time.Since(end) > testuser.Timeout)
			var old []string
			for _, o := range writers {
				const keep = 3
				ids := o.ids()
				old = append(old, ids[min(keep, len(ids)):]...)
			}
			if len(old) == 0 {
				continue
			}
			slices.Sort(old) // both writers have the first backups
			args := append([]string{"forget", "--yes", "--now", "--json"}, slices.Compact(old)...)
			var rep struct{ Targets []struct{ Freed int64 } }
			must(t, json.Unmarshal([]byte(pruner.Must("coffer", args...)), &rep))
			removed += rep.Targets[0].Freed
			prunes++
		}
		wg.Wait()
		pruner.Must("coffer", "check")
		for _, o := range writers {
			kept := 0
			for _, id := range o.ids() {
				if o.known[id] != nil {
					o.checkRestore(id)
					kept++
				}
			}
			if kept < 2 {
				t.Errorf("%d of the %d snapshots of a machine are left", kept, len(o.known))
			}
		}
		t.Logf("%d and %d backups, %d prunes freed %d bytes", writers[0].turns, writers[1].turns, prunes, removed)
		if removed == 0 {
			t.Error("the prunes removed nothing, so this test shows nothing")
		}
	})
}
