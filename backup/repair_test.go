//go:build unix

package backup

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testbackend"
	"coffer/test/testmount"
	"coffer/test/testuser"
	"coffer/upstream"
)

// secondTarget returns a second target of the same backup key, with a machine that saves the same source.
func (f *fixture) secondTarget(key seal.Key) *fixture {
	dir := f.tb.TempDir()
	g := &fixture{tb: f.tb, src: f.src, backend: testbackend.New(), conf: f.conf}
	g.conf.Backend, g.conf.Keys = g.backend, key.Keys(seal.NewID())
	g.conf.CacheDir, g.conf.StateDir = filepath.Join(dir, "cache"), filepath.Join(dir, "state")
	g.reopen()
	return g
}

// Repair copies lost chunks from another target. If no target has a chunk, its file can be given up.
func TestRepairFromAnotherTarget(t *testing.T) {
	f := newFixture(t)
	key := seal.NewKey()
	f.conf.Keys = key.Keys(seal.NewID())
	f.reopen()
	f.fill()
	f.settle()
	f.backup()
	other := f.secondTarget(key)
	other.backup()
	f.write("only", random(9, 5000)) // never saved to the other target
	f.settle()
	s, _ := f.backup()
	for name := range f.all() {
		if folderOf(name) == "packs" {
			must(t, f.backend.Delete(t.Context(), name))
		}
	}
	f.loseCache()
	rep, err := f.repo.Repair(t.Context(), maintenance.RepairOptions{Others: []*snapshot.Manager{other.reopen().Manager}})
	if err != nil || rep.RecoveredChunks == 0 || rep.LostChunks == 0 || len(rep.Salvaged) > 0 {
		t.Fatalf("%+v, %v", rep, err)
	}
	if _, err := f.repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); err == nil {
		t.Error("a prune succeeded although a directory is lost")
	}
	rep, err = f.repo.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
	if err != nil || len(rep.Salvaged) != 1 || rep.Salvaged[0].First != s.First {
		t.Fatalf("%+v, %v", rep, err)
	}
	f.prune(pruneNow)
	if c, err := f.repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true}); err != nil || len(c.Problems) > 0 || c.Snapshots != 2 {
		t.Errorf("after a repair: %+v, %v", c, err)
	}
	must(t, os.Remove(filepath.Join(f.src, "only")))
	first, err := f.repo.Snapshots(t.Context())
	must(t, err)
	out := filepath.Join(t.TempDir(), "out")
	got, err := f.repo.Restore(t.Context(), first[0], restore.Options{To: out})
	if err != nil || len(got.Failed) > 0 {
		t.Errorf("%+v, %v", got.Failed, err)
	}
	f.verifyContent(out, "restored after a repair")
	if n := len(describe(t, out)); n < 60 {
		t.Errorf("only %d files and folders were restored", n)
	}
}

// noPacks is a target that cannot read packs now.
type noPacks struct{ upstream.Backend }

func (b noPacks) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if folderOf(name) == "packs" {
		return nil, upstream.Info{}, upstream.ErrUnavailable
	}
	return b.Backend.Get(ctx, name, off, n)
}

// A repair must not give up files as long as another target may have their data, but does not answer.
func TestGiveUpNothingWhileOffline(t *testing.T) {
	f := newFixture(t)
	key := seal.NewKey()
	f.conf.Keys = key.Keys(seal.NewID())
	f.reopen()
	f.fill()
	f.settle()
	f.backup()
	other := f.secondTarget(key)
	other.backup()
	for name := range f.all() {
		if folderOf(name) == "packs" {
			must(t, f.backend.Delete(t.Context(), name))
		}
	}
	f.reopen()
	other.conf.Backend = noPacks{other.backend}
	rep, err := f.repo.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true, Others: []*snapshot.Manager{other.reopen().Manager}})
	if !errors.Is(err, upstream.ErrUnavailable) || len(rep.Salvaged) > 0 {
		t.Errorf("%d snapshots were given up, %v", len(rep.Salvaged), err)
	}
	other.conf.Backend = other.backend
	rep, err = f.repo.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true, Others: []*snapshot.Manager{other.reopen().Manager}})
	if err != nil || len(rep.Salvaged) > 0 || rep.LostChunks > 0 {
		t.Errorf("%+v, %v", rep, err)
	}
	f.verifyRestore(f.src)
}

// Directories that the backend has lost come back from the cache, so that only lost files are given up.
func TestRepairLostDirectories(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.settle()
	s, _ := f.backup()
	for name := range f.all() {
		if folderOf(name) == "packs" {
			must(t, f.backend.Delete(t.Context(), name))
		}
	}
	f.reopen()
	rep, err := f.repo.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
	if err != nil || rep.RecoveredChunks == 0 || len(rep.Salvaged) != 1 || rep.Salvaged[0].First != s.First {
		t.Fatalf("%+v, %v", rep, err)
	}
	if c, err := f.repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true}); err != nil || len(c.Problems) > 0 {
		t.Errorf("after a repair: %+v, %v", c, err)
	}
	list, err := f.repo.Snapshots(t.Context())
	must(t, err)
	if got, err := f.repo.Restore(t.Context(), list[0], restore.Options{To: filepath.Join(t.TempDir(), "out")}); err != nil || got.Dirs < 2 {
		t.Errorf("%+v, %v", got, err)
	}
}

// A very large file has lists of its chunks. If the backend has lost such a list, a repair gives up only this file.
func TestRepairLostList(t *testing.T) {
	f := newFixture(t)
	f.conf.Format.Chunk = chunk.Params{Min: 64, Normal: 64, Max: 80, Candidate: 1}
	f.reopen()
	f.write("large", random(1, 700_000))
	f.settle()
	f.backup()
	old := f.all()
	f.write("small", []byte("small"))
	f.settle()
	f.backup()
	for name := range old {
		if folderOf(name) == "packs" {
			must(t, f.backend.Delete(t.Context(), name))
		}
	}
	f.loseCache()
	rep, err := f.repo.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
	if err != nil || len(rep.Salvaged) != 2 {
		t.Fatalf("%+v, %v", rep, err)
	}
	last, err := latest(t.Context(), f.repo, "")
	must(t, err)
	if got := readAll(t, f.repo, last, "small", 0, -1); string(got) != "small" {
		t.Errorf("%q", got)
	}
}

// Each of two targets contains everything that its own snapshots need, even if it was offline for a month while the
// other target was pruned.
func TestTargetsStandAlone(t *testing.T) {
	need.Slow(t)
	f := newFixture(t)
	key := seal.NewKey()
	f.conf.Keys = key.Keys(seal.NewID())
	f.reopen()
	f.fill()
	f.settle()
	f.backup()
	disk := f.secondTarget(key)
	disk.backup()
	old := filepath.Join(t.TempDir(), "old")
	must(t, os.CopyFS(old, os.DirFS(f.src)))
	must(t, copyTimes(old, f.src))
	for day := range 30 { // the disk is not plugged in
		f.write("large", random(uint64(day), 30<<10))
		f.backup()
		_, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 2}})
		must(t, err)
		f.age(24 * time.Hour)
		f.prune()
	}
	disk.age(30 * 24 * time.Hour)
	f.verifyRestore(f.src)
	disk.verifyRestore(old)
	disk.backup()
	disk.prune()
	disk.verifyRestore(f.src)
}

// An attacker has stolen the key and removed all snapshots. The owner copies them to a repository with a new key.
func TestCopyIntoAfterTheft(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.settle()
	s, _ := f.backup()
	thief := f.conf
	thief.CacheDir, thief.StateDir = t.TempDir(), t.TempDir()
	r, err := Open(thief)
	must(t, err)
	_, err = r.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{s.ID}})
	must(t, err)
	to := f.secondTarget(seal.NewKey())
	to.conf.StateDir = f.conf.StateDir
	to.reopen()
	if originals, err := f.repo.Originals(t.Context(), false); err != nil || len(originals) != 0 {
		t.Errorf("%+v, %v", originals, err)
	}

	originals, err := f.repo.Originals(t.Context(), true)
	must(t, err)
	rep, err := Import(t.Context(), f.repo.Manager, to.repo.Manager, originals, nil)
	if err != nil || len(rep.Snapshots) != 1 || rep.Files != 63 {
		t.Fatalf("%+v, %v", rep, err)
	}
	if again, err := Import(t.Context(), f.repo.Manager, to.repo.Manager, originals, nil); err != nil || again.Existing != 1 || again.Uploaded != 0 {
		t.Errorf("a second copy did not skip the existing snapshots: %+v, %v", again, err)
	}
	to.verifyRestore(f.src)
	if own := to.repo.Own(rep.Snapshots); len(own) != 1 {
		t.Error("the copies do not belong to this machine")
	}
}

// A snapshot that was forgotten and brought back still belongs to this machine. It does not get a new machine ID.
func TestUnforgetKeepsMachineID(t *testing.T) {
	f := newFixture(t)
	f.write("file", []byte("one"))
	first, _ := f.backup()
	_, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{first.ID}})
	must(t, err)
	_, err = f.repo.Unforget(t.Context(), []string{first.ID})
	must(t, err)
	for i := range 2 {
		f.write("file", []byte{byte(i)})
		if s, _ := f.backup(); s.MachineID != first.MachineID {
			t.Error("the machine got a new machine ID, as a clone does")
		}
	}
}

// A clone of a machine gets its own machine ID. Neither machine removes snapshots of the other. If a machine replaces
// another machine, it inherits the snapshots of that machine.
func TestMachineIDs(t *testing.T) {
	f := newFixture(t)
	f.write("file", []byte("one"))
	first, _ := f.backup()
	clone := f.conf
	clone.CacheDir, clone.StateDir = t.TempDir(), t.TempDir()
	must(t, os.CopyFS(clone.StateDir, os.DirFS(f.conf.StateDir)))
	f.write("file", []byte("two"))
	second, _ := f.backup()
	r, err := Open(clone)
	must(t, err)
	o := BackupOptions{Source: "src", Path: f.src, Host: "host"}
	third, _, err := r.Backup(t.Context(), o)
	must(t, err)
	if first.MachineID != second.MachineID || third.MachineID == second.MachineID {
		t.Errorf("machine IDs %s, %s, clone %s", first.MachineID, second.MachineID, third.MachineID)
	}
	_, err = r.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	must(t, err)
	if _, err := withID(t.Context(), f.repo, second.ID); err != nil {
		t.Errorf("the clone removed the newest backup of the original: %v", err)
	}
	if fourth, _ := f.backup(); fourth.MachineID != first.MachineID {
		t.Error("the original machine also got a new machine ID")
	}
	for _, repo := range []*Repo{r, f.repo} {
		_, err := repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
		must(t, err)
	}
	all, err := f.repo.Snapshots(t.Context())
	must(t, err)
	if !slices.ContainsFunc(all, func(s *snapshot.Snapshot) bool { return s.ID == third.ID }) || len(all) < 2 {
		t.Errorf("%d snapshots are left, but the clone's is missing", len(all))
	}
	heir := f.conf
	heir.CacheDir, heir.StateDir = t.TempDir(), t.TempDir()
	r, err = Open(heir)
	must(t, err)
	must(t, snapshot.BecomeSuccessor(heir.StateDir, third, time.Time{}))
	if own := r.Own(all); len(own) != 1 || own[0].ID != third.ID {
		t.Errorf("the new machine has %d snapshots", len(own))
	}
}

// Backups also work without a cache and a state folder, or if the disk that contains them is full.
func TestFullHome(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	f := newFixture(t)
	f.write("file", []byte("one"))
	first, _ := f.backup()
	home := t.TempDir()
	must(t, testmount.Mount("tmpfs", home, "tmpfs", 0, "size=1m"))
	defer func() { must(t, testmount.Unmount(home, testmount.Detach)) }()
	must(t, os.CopyFS(filepath.Join(home, "state"), os.DirFS(f.conf.StateDir)))
	junk, err := os.Create(filepath.Join(home, "junk"))
	must(t, err)
	for err == nil {
		_, err = junk.Write(make([]byte, 4<<10))
	}
	f.conf.CacheDir, f.conf.StateDir = filepath.Join(home, "cache"), filepath.Join(home, "state")
	for i := range 3 { // each is a new process
		f.write("file", []byte{byte(i)})
		f.reopen()
		if s, _ := f.backup(); s.MachineID != first.MachineID {
			t.Error("a machine with a full disk got another machine ID")
		}
	}
	f.verifyRestore(f.src)
}

// Snapshots and tombstones that are damaged are written again by a machine that has read them.
func TestRepairFromCache(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.settle()
	old, _ := f.backup()
	f.write("more", []byte("more"))
	f.backup()
	_, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{old.ID}})
	must(t, err)
	_, err = f.repo.Snapshots(t.Context())
	must(t, err)
	damaged := 0
	for name, b := range f.all() {
		switch folder := folderOf(name); {
		case folder == "tombstones":
			f.put(name, b[:len(b)/2])
			damaged++
		case folder == "snapshots" && !strings.HasSuffix(name, old.ID):
			b = slices.Clone(b)
			b[8]++ // the version of the format
			f.put(name, b)
			damaged++
		}
	}
	strange := f.conf
	strange.CacheDir, strange.StateDir = "", ""
	r, err := Open(strange)
	must(t, err)
	if _, _, err := r.Backup(t.Context(), BackupOptions{Source: "other", Path: f.src, Host: "x"}); !errors.Is(err, snapshot.ErrUnconfirmed) {
		t.Errorf("a backup despite a damaged tombstone: got %v, want snapshot.ErrUnconfirmed", err)
	}
	rep, err := f.reopen().Repair(t.Context(), maintenance.RepairOptions{})
	if err != nil || len(rep.FromCache) != damaged || len(rep.Lost) > 0 {
		t.Errorf("%+v, %v; %d were damaged", rep, err, damaged)
	}
	f.verifyRestore(f.src)
	if n := f.count(store.TombstoneDir); n != 1 {
		t.Errorf("%d tombstones", n)
	}
}

// If a snapshot does not open, every prune refuses to run until the snapshot is given up.
func TestGiveUpForeignSnapshot(t *testing.T) {
	f, other := newFixture(t), newFixture(t)
	f.fill()
	f.backup()
	other.fill()
	s, _ := other.backup()
	name := store.SnapshotDir + s.ID
	f.put(name, other.all()[name])
	if _, err := f.repo.Prune(t.Context(), maintenance.PruneOptions{}); !errors.Is(err, snapshot.ErrBadSnapshot) {
		t.Errorf("prune: %v", err)
	}
	rep, err := f.repo.Repair(t.Context(), maintenance.RepairOptions{})
	if err != nil || len(rep.Lost) != 1 || rep.Lost[0].Object != name {
		t.Errorf("%+v, %v", rep, err)
	}
	for range 2 {
		if rep, err = f.repo.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true}); err != nil || len(rep.Lost)+len(rep.Salvaged) > 0 {
			t.Errorf("%+v, %v", rep, err)
		}
	}
	f.prune(pruneNow)
	f.verifyRestore(f.src)
}
