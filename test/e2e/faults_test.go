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
func (o *changingMachine) edit() {
	for range 1 + o.rng.IntN(6) {
		p := o.Path("src", fmt.Sprintf("d%d", o.rng.IntN(3)), fmt.Sprintf("f%d", o.rng.IntN(8)))
		os.MkdirAll(filepath.Dir(p), 0o755)
		switch o.rng.IntN(6) {
		case 0:
			os.Remove(p)
		case 1:
			os.Rename(p, p+"-moved")
		case 2:
			os.Truncate(p, int64(o.rng.IntN(1<<20)))
		case 3: // many small files
			for i := range 50 {
				os.WriteFile(fmt.Sprintf("%s-%d", p, i), fmt.Appendf(nil, "%d %d", i, o.rng.Uint64()), 0o600)
			}
		default:
			data := make([]byte, o.rng.IntN(3<<20))
			rand.NewChaCha8([32]byte(fmt.Appendf(nil, "%032d", o.rng.IntN(40)))).Read(data)
			os.WriteFile(p, data, 0o644)
		}
	}
}

// runAndKill runs a command of coffer, and kills it at a random moment.
func (o *changingMachine) runAndKill(args ...string) {
	o.T.Helper()
	began, p := time.Now(), o.Start("coffer", args...)
	if usual, ran := o.took[args[0]]; ran { // the first command of each kind is not killed, to measure its time
		defer time.AfterFunc(time.Duration(o.rng.Int64N(int64(usual+usual/8))), p.Kill).Stop()
	}
	switch p.Wait() {
	case 0:
		o.took[args[0]] = time.Since(began)
	case -1:
		o.kills[args[0]]++
	default:
		o.T.Fatalf("seed %d, turn %d: coffer %s: %s", *seed, o.turns, strings.Join(args, " "), p.Log())
	}
}

// ids lists the snapshots at the target.
func (o *changingMachine) ids() []string {
	o.T.Helper()
	var list []struct{ ID string }
	must(o.T, json.Unmarshal([]byte(o.Must("coffer", "history", "--json")), &list))
	var ids []string
	for _, s := range list {
		ids = append(ids, s.ID)
	}
	return ids
}

// checkRestore compares a restored backup with the original files.
func (o *changingMachine) checkRestore(id string) {
	o.T.Helper()
	defer os.RemoveAll(o.Path("out"))
	o.Must("coffer", "restore", o.Path("src"), "--at", id, "--to", o.Path("out"))
	if testfiles.WantEqual(o.T, describeTree(o.T, o.Path("out/src")), o.known[id]); o.T.Failed() {
		o.T.Fatalf("seed %d, turn %d: snapshot %.8s was restored as something else", *seed, o.turns, id)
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
func (o *changingMachine) verify(forgetting bool) {
	o.T.Helper()
	o.Must("coffer", "check")
	here := o.ids()
	for _, id := range here {
		if o.known[id] == nil {
			o.known[id] = describeTree(o.T, o.Path("src"))
		}
	}
	if lost := len(o.known) - len(here); lost > 0 && !forgetting {
		o.T.Fatalf("seed %d, turn %d: %d acknowledged snapshots are gone", *seed, o.turns, lost)
	}
	if forgetting && len(here) < min(2, len(o.known)) {
		o.T.Fatalf("seed %d, turn %d: %d of %d snapshots are left, 2 were to be kept", *seed, o.turns, len(here), len(o.known))
	}
	maps.DeleteFunc(o.known, func(id string, _ map[string]string) bool { return !slices.Contains(here, id) })
	if len(here) > 0 {
		o.checkRestore(here[o.rng.IntN(len(here))])
	}
}

// killDaemonDuringBackup kills the daemon while it backs up for a client.
func (o *changingMachine) killDaemonDuringBackup() {
	d := o.Start("cofferd")
	o.waitForService()
	time.AfterFunc(time.Duration(o.rng.Int64N(int64(o.took["backup"])+1)), d.Kill)
	o.Run("coffer", "backup") // may fail, because the daemon is killed
	d.Wait()
	o.kills["daemon"]++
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
func (o *changingMachine) backUp() {
	o.T.Helper()
	o.edit()
	now := describeTree(o.T, o.Path("src"))

	// The edits may delete most files, and a second owner never had those of the first.
	out, errOut, code := o.Run("coffer", "backup", "--json")
	o.turns++
	if code != 0 {
		if !strings.Contains(errOut, "overtaken") {
			o.T.Errorf("seed %d: coffer backup: exit status %d\n%s%s", *seed, code, out, errOut)
		}
		return
	}
	var done struct{ Backups []struct{ Backup string } }
	if err := json.Unmarshal([]byte(out), &done); err != nil || len(done.Backups) != 1 {
		o.T.Errorf("%v: %s", err, out)
		return
	}
	o.known[done.Backups[0].Backup] = now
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
