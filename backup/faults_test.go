//go:build unix

package backup_test

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/test/exhaustive"
	"coffer/test/need"
	"coffer/test/testbackend"
	"coffer/upstream"
)

var (
	rounds     = flag.Int("rounds", exhaustive.Rounds(16, 400), "number of rounds with faulty storage")
	roundsSeed = flag.Uint64("rounds-seed", 1, "seed of the faults")
)

// flakyBackend is a Backend with random faults. Calls fail or time out, answers are lost, lists are out of date,
// and bodies are cut, changed, or belong to another object.
type flakyBackend struct {
	*testbackend.Memory
	mu    sync.Mutex
	rng   *rand.Rand
	rate  int // faults in 1,000 calls
	old   []upstream.Info
	wrong map[string]int // number of faults by kind
}

func (f *flakyBackend) fault(kinds ...string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.rng.IntN(1000) >= f.rate {
		return ""
	}
	kind := kinds[f.rng.IntN(len(kinds))]
	f.wrong[kind]++
	return kind
}

func (f *flakyBackend) change(kind string, do func() error) error {
	switch kind {
	case "fails":
		return fmt.Errorf("refused: %w", upstream.ErrUnavailable)
	case "hangs":
		return fmt.Errorf("no answer: %w: %w", upstream.ErrUnavailable, context.DeadlineExceeded)
	}
	err := do()
	if err == nil && kind == "answer lost" {
		err = fmt.Errorf("connection reset: %w", upstream.ErrUnavailable)
	}
	return err
}

func (f *flakyBackend) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (i upstream.Info, err error) {
	err = f.change(f.fault("fails", "hangs", "answer lost"), func() error { i, err = f.Memory.Put(ctx, name, body, size, o); return err })
	return i, err
}

func (f *flakyBackend) Delete(ctx context.Context, name string) error {
	return f.change(f.fault("fails", "hangs", "answer lost"), func() error { return f.Memory.Delete(ctx, name) })
}

func (f *flakyBackend) Head(ctx context.Context, name string) (i upstream.Info, err error) {
	err = f.change(f.fault("fails", "hangs"), func() error { i, err = f.Memory.Head(ctx, name); return err })
	return i, err
}

func (f *flakyBackend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	kind := f.fault("fails", "list stale")
	if kind != "list stale" {
		return f.change(kind, func() error { return f.Memory.List(ctx, prefix, after, fn) })
	}
	f.mu.Lock()
	old := f.old
	f.mu.Unlock()
	for _, i := range old {
		if strings.HasPrefix(i.Name, prefix) && i.Name > after {
			if err := fn(i); err != nil {
				return err
			}
		}
	}
	return nil
}

func (f *flakyBackend) Get(ctx context.Context, name string, off, n int64) (rc io.ReadCloser, i upstream.Info, err error) {
	kind := f.fault("fails", "hangs", "cut", "shorter", "flipped", "swapped")
	asked := name
	if kind == "swapped" {
		f.mu.Lock()
		if len(f.old) > 0 {
			name = f.old[f.rng.IntN(len(f.old))].Name
		}
		f.mu.Unlock()
	}
	err = f.change(kind, func() error { rc, i, err = f.Memory.Get(ctx, name, off, n); return err })
	if err != nil {
		return nil, upstream.Info{}, err
	}
	i.Name = asked
	b, err := io.ReadAll(rc)
	if err != nil {
		return nil, i, err
	}
	var end io.Reader = strings.NewReader("")
	switch b = bytes.Clone(b); {
	case len(b) == 0:
	case kind == "flipped":
		b[len(b)/2] ^= 4
	case kind == "cut":
		b = b[:len(b)/2]
		end = brokenBody{}
	case kind == "shorter":
		b = b[:len(b)/2]
	}
	return io.NopCloser(io.MultiReader(bytes.NewReader(b), end)), i, nil
}

// brokenBody is the body of a connection that breaks.
type brokenBody struct{}

func (brokenBody) Read([]byte) (int, error) {
	return 0, fmt.Errorf("reading: %w: %w", upstream.ErrUnavailable, io.ErrUnexpectedEOF)
}

// remember keeps the current objects for later faults.
func (f *flakyBackend) remember() {
	var now []upstream.Info
	f.Memory.List(context.Background(), "", "", func(i upstream.Info) error { now = append(now, i); return nil })
	f.mu.Lock()
	f.old = now
	f.mu.Unlock()
}

// isExpectedError reports whether a fault of the backend may cause err.
func isExpectedError(err error) bool {
	return err == nil || errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, report.ErrCorrupt) || errors.Is(err, report.ErrNotExist) ||
		errors.Is(err, report.ErrVersion) || errors.Is(err, snapshot.ErrConcurrentPrune) || strings.Contains(err.Error(), "another backup key")
}

// While the backend has faults, backups and prunes continue. No saved snapshot is lost or damaged, and check
// finds no problem after the faults have ended. Lists may be as old as the waiting period.
func TestUnreliableBackend(t *testing.T) {
	need.Slow(t)
	f := backuptest.NewFixture(t)
	u := &flakyBackend{Memory: f.Backend.(*testbackend.Memory), rng: rand.New(rand.NewPCG(*roundsSeed, 4)), wrong: make(map[string]int)}
	f.Config.Backend = u
	f.WriteFiles()
	f.Settle()
	known := make(map[string]map[string]string)
	acknowledged, failed := 0, 0
	for round := range *rounds {
		u.remember()
		u.rate = 50
		if round%6 == 5 {
			u.rate = 0 // without faults, so that one backup succeeds
		}
		f.Write(fmt.Sprintf("turn%d", round%9), backuptest.Random(uint64(round), 30<<10))
		f.Write("same", backuptest.Random(uint64(round%3), 60<<10))
		os.Remove(filepath.Join(f.Src, fmt.Sprintf("turn%d", (round+3)%9)))
		f.Settle()
		if round%4 == 0 {
			f.Config.CacheDir = t.TempDir()
		}
		r, err := backup.Open(f.Config)
		if err == nil {
			switch round % 3 {
			case 0, 1:
				var s *snapshot.Snapshot
				s, _, err = r.Backup(t.Context(), backup.BackupOptions{Source: "src", Path: f.Src, Host: "host"})
				if err == nil {
					acknowledged++
					known[s.ID] = backuptest.Describe(t, f.Src)
				}
			case 2:
				var rep snapshot.ForgetReport
				rep, err = r.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 4}})
				for _, s := range rep.Removed {
					delete(known, s.ID)
				}
				if err == nil {
					_, err = r.Prune(t.Context(), maintenance.PruneOptions{Immediate: round%2 == 0})
				}
			}
		}
		if !isExpectedError(err) {
			t.Fatalf("seed %d, round %d: %v", *roundsSeed, round, err)
		}
		if err != nil {
			failed++
		}
		u.rate = 0
		intact(f, t, known, fmt.Sprintf("seed %d, round %d (%v)", *roundsSeed, round, err))
	}
	if acknowledged < *rounds/8 || failed < *rounds/5 || len(u.wrong) < min(6, *rounds/5) {
		t.Errorf("%d acknowledged, %d failed, faults %v: too few to prove anything", acknowledged, failed, u.wrong)
	}
	t.Logf("%d acknowledged, %d failed, faults %v, %d packs", acknowledged, failed, u.wrong, f.Count(store.PackDir))
}

// intact verifies all data, and compares the restored files of each known snapshot with the original ones.
func intact(f *backuptest.Fixture, t *testing.T, known map[string]map[string]string, when string) {
	t.Helper()
	conf := f.Config
	conf.CacheDir = ""
	r, err := backup.Open(conf)
	must(t, err)
	rep, err := r.Check(t.Context(), maintenance.CheckOptions{ReadData: true})
	if err != nil || len(rep.Problems)+len(rep.Rollbacks) > 0 {
		t.Fatalf("%s: check: %+v %v, %v", when, rep.Problems, rep.Rollbacks, err)
	}
	newest := ""
	for id := range known {
		s, err := backuptest.WithID(t.Context(), r, id)
		if err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		newest = s.ID
	}
	if newest == "" {
		return
	}
	s, err := backuptest.WithID(t.Context(), r, newest)
	must(t, err)
	to := filepath.Join(t.TempDir(), "out")
	got, err := r.Restore(t.Context(), s, restore.Options{To: to})
	if err != nil || len(got.Failed) > 0 {
		t.Fatalf("%s: restore: %v, %v", when, got.Failed, err)
	}
	if a := backuptest.Describe(t, to); lines(a) != lines(known[newest]) {
		t.Fatalf("%s: restored\n%s\nwant\n%s", when, lines(a), lines(known[newest]))
	}
	os.RemoveAll(to)
}

const day = 24 * time.Hour

// A machine backs up and applies its rules while its clock jumps. A second machine with the key deletes and forges its
// backups, and a program saves files during restores. Nothing is lost without a report.
func TestHostileMachine(t *testing.T) {
	need.Slow(t)
	f, rnd, ctx := backuptest.NewFixture(t), rand.New(rand.NewPCG(*roundsSeed, 2)), t.Context()
	other := f.Config
	other.CacheDir, other.StateDir = "", ""
	thief, err := backup.Open(other)
	must(t, err)
	clock, did := time.Now().Add(-400*day), make(map[string]int)
	var mine []*snapshot.Snapshot // in the order of writing
	for round := range *rounds * 2 {
		jump := []time.Duration{time.Minute, time.Hour, day}[rnd.IntN(3)] * time.Duration(rnd.IntN(9)-3)
		clock = clock.Add(jump).In(time.FixedZone("", (rnd.IntN(25)-12)*3600))
		for i := range 4 {
			f.Write(fmt.Sprint("file", i), fmt.Append(nil, round, i))
		}
		last, _ := f.Backup(func(o *backup.BackupOptions) { o.Time = clock })
		mine = append(mine, last)
		all, err := f.Reopen().Snapshots(ctx)
		if own := f.Repo.Own(all); err != nil || own[len(own)-1].ID != last.ID {
			t.Fatalf("round %d: the last backup is not the newest: %v", round, err)
		}
		victim := mine[rnd.IntN(len(mine))]
		action := []string{"keep", "keep", "forge", "delete", "restore"}[rnd.IntN(5)]
		switch did[action]++; action {
		case "keep":
			keep := snapshot.Retention{Daily: 1 + rnd.IntN(4)}
			expired := keep.Expired(slices.DeleteFunc(slices.Clone(mine), func(s *snapshot.Snapshot) bool { return s.MachineID != last.MachineID }), nil)
			rep, err := f.Repo.Forget(ctx, snapshot.ForgetOptions{Keep: keep})
			if err != nil || !slices.EqualFunc(rep.Removed, expired, func(a, b *snapshot.Snapshot) bool { return a.ID == b.ID }) {
				t.Fatalf("round %d: the rules removed %d backups, and %d without the attacker: %v", round, len(rep.Removed), len(expired), err)
			}
			mine = slices.DeleteFunc(mine, func(s *snapshot.Snapshot) bool { return slices.Contains(expired, s) })
			f.Prune(backuptest.PruneNow)
		case "forge":
			forged := *victim
			forged.Time, forged.Unrecorded = clock.Add(time.Duration(rnd.IntN(200)-100)*day+1), rnd.IntN(4) > 0 // or the owner gets a new machine ID
			p, err := thief.NewPublisher(ctx)
			must(t, err)
			must(t, p.Rewrite(ctx, &forged))
		case "delete":
			_, err := thief.Forget(ctx, snapshot.ForgetOptions{IDs: []string{victim.ID}})
			must(t, err)
			back, err := f.Repo.Unforget(ctx, nil) // only what it would report
			if len(back) != 1 || err != nil {
				t.Fatalf("round %d: %d backups came back: %v", round, len(back), err)
			}
			mine = slices.Replace(mine, slices.Index(mine, victim), slices.Index(mine, victim)+1, back...)
		case "restore":
			edit, saved := fmt.Sprint("edit ", round), make(chan error)
			file, pause := filepath.Join(f.Src, fmt.Sprint("file", rnd.IntN(4))), time.Duration(rnd.IntN(20000))*time.Microsecond
			go func() { time.Sleep(pause); saved <- os.WriteFile(file, []byte(edit), 0o600) }()
			_, err := f.Repo.Restore(ctx, victim, restore.Options{To: f.Src})
			must(t, errors.Join(err, <-saved))
			if exec.Command("grep", "-rqx", edit, f.Src).Run() != nil {
				t.Fatalf("round %d: the restore lost an edit", round)
			}
			must(t, os.RemoveAll(filepath.Join(f.Src, "Replaced")))
		}
		if ids, _ := f.Repo.DeletedByOthers(); len(ids) > 0 {
			t.Fatalf("round %d: false report of %d deleted backups", round, len(ids))
		}
	}
	for _, s := range mine {
		backuptest.ReadAll(t, f.Repo, s, "file0", 0, -1)
	}
	t.Logf("%d rounds: %v", *rounds*2, did)
}
