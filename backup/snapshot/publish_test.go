//go:build unix

package snapshot_test

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/test/need"
	"coffer/upstream"
)

// If the backend fails at any request while a snapshot is replaced by another version, it is still listed exactly once.
func TestReplaceSnapshot(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Settle()
	first, _ := f.Backup()
	mem := f.Backend
	for n := int64(1); ; n++ {
		d := &backuptest.CrashingBackend{Backend: mem, Late: n%2 == 0}
		f.Config.Backend = d
		d.Left.Store(1)
		f.Reopen()
		d.Left.Store(n)
		p, err := f.Repo.NewPublisher(t.Context())
		if err == nil {
			old := slices.MaxFunc(p.Snapshots, func(a, b *snapshot.Snapshot) int { return cmp.Compare(a.Generation, b.Generation) })
			next := *old
			next.Partial = true
			err = p.Replace(t.Context(), old, &next)
		}
		f.Config.Backend = mem
		f.Reopen()
		all, lerr := f.Repo.Snapshots(t.Context())
		if lerr != nil || len(all) != 1 || all[0].Root.Subtree != first.Root.Subtree || !all[0].Time.Equal(first.Time) {
			t.Fatalf("after %d calls: %d snapshots, %v", n, len(all), lerr)
		}
		if err == nil && all[0].Partial && all[0].ID != first.ID {
			break
		}
		if n > 100 {
			t.Fatal(err)
		}
	}
	if rep, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{}); err != nil || len(rep.Problems)+len(rep.Rollbacks) > 0 {
		t.Errorf("check: %+v, %v", rep, err)
	}
}

// A backup relies on old packs that nobody needs. A prune removes them just before the backup writes its
// snapshot. Whether the packs are only named or already deleted, the backup has all its data.
func TestPruneDuringBackup(t *testing.T) {
	need.Slow(t)
	for _, deleted := range []bool{false, true} {
		f := backuptest.NewFixture(t)
		f.WriteFiles()
		f.Settle()
		old, _ := f.Backup()
		f.Age(25 * time.Hour)
		pruner := f.Reopen()
		f.Config.Backend = &backuptest.OnPut{Backend: f.Backend, Prefix: store.SnapshotDir, Do: func() {
			_, err := pruner.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{old.ID}})
			must(t, err)
			rep, err := pruner.Prune(t.Context(), maintenance.PruneOptions{Immediate: deleted})
			must(t, err)
			if rep.Marked == 0 || deleted != (rep.Removed > 0) {
				t.Errorf("%+v", rep)
			}
		}}
		f.Reopen()
		f.Backup()
		for range 2 {
			f.Age(25 * time.Hour)
			_, err := pruner.Prune(t.Context(), maintenance.PruneOptions{})
			must(t, err)
		}
		f.VerifyRestore(f.Src)
	}
}

// An immediate prune deletes the new packs of a running backup, whose second attempt finds other content.
func TestSnapshotWithPrunedDataIsForgotten(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	pruner := f.Reopen()
	f.Config.Backend = &backuptest.OnPut{Backend: f.Backend, Prefix: store.SnapshotDir, Do: func() {
		_, err := pruner.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})
		must(t, err)
		f.Write("letter", []byte("dear Paul"))
	}}
	f.Reopen()
	f.Backup()
	f.Prune(backuptest.PruneNow)
	f.VerifyRestore(f.Src)
}

// hookedBackend is a Backend that calls functions around each write below a prefix. They get the number of that write,
// starting at 1, and may be nil. An error from before fails the write.
type hookedBackend struct {
	upstream.Backend
	prefix string
	before func(n int) error
	after  func(n int)

	writes atomic.Int32
}

func (b *hookedBackend) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if !strings.HasPrefix(name, b.prefix) {
		return b.Backend.Put(ctx, name, body, size, o)
	}

	n := int(b.writes.Add(1))
	if b.before != nil {
		if err := b.before(n); err != nil {
			return upstream.Info{}, err
		}
	}
	if b.after != nil {
		defer b.after(n)
	}
	return b.Backend.Put(ctx, name, body, size, o)
}

// The service prunes a full target while it backs up another folder. The prune can delete a pack before its upload is
// acknowledged, so that the backup never sees it as valid.
func TestPackPrunedDuringItsUpload(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	f.Config.Backend = &hookedBackend{Backend: f.Backend, prefix: store.PackDir, after: func(n int) {
		if n > 1 {
			return
		}
		if rep, err := f.Repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); err != nil || rep.Removed == 0 {
			t.Errorf("prune: %+v, %v", rep, err)
		}
	}}
	f.Reopen()
	f.Backup()
	f.VerifyRestore(f.Src)
}

// Prunes keep marking the packs of a running backup, until the target has no room to store their chunks again. Such a prune
// may delete the packs without ever seeing the snapshot, so no version of it may stay. Another process that lists it at
// the last moment must not blame its deletion on someone else.
func TestSnapshotWithUnrescuedDataIsForgotten(t *testing.T) {
	for _, versions := range []int{1, 2} {
		f := backuptest.NewFixture(t)
		f.Write("letter", []byte("dear"))
		pruner := f.Reopen()

		var full error
		disk := &hookedBackend{Backend: f.Backend, prefix: store.PackDir, before: func(int) error { return full }}
		observed := &hookedBackend{Backend: disk, prefix: store.TombstoneDir, before: func(int) error {
			_, err := pruner.Snapshots(t.Context())
			return err
		}}
		f.Config.Backend = &hookedBackend{Backend: observed, prefix: store.SnapshotDir, after: func(n int) {
			packs, err := pruner.Store.ListNames(t.Context(), store.PackDir)
			must(t, err)
			must(t, pruner.WriteTombstone(t.Context(), packs, nil))
			if n == versions {
				full = upstream.ErrFull
			}
		}}

		_, _, err := f.Reopen().Backup(t.Context(), backup.BackupOptions{Source: "src", Path: f.Src})
		if !errors.Is(err, upstream.ErrFull) {
			t.Errorf("%d versions: got %v, want ErrFull", versions, err)
		}
		if all, err := pruner.Snapshots(t.Context()); err != nil || len(all) > 0 {
			t.Errorf("%d versions: got %d snapshots and %v, want none", versions, len(all), err)
		}
		if ids, _ := pruner.DeletedByOthers(); len(ids) > 0 {
			t.Errorf("%d versions: another machine is said to have deleted %v", versions, ids)
		}
	}
}

// If a copy whose data was pruned stayed at the destination, the next attempt would skip it as done.
func TestCopyWithPrunedDataIsRepeated(t *testing.T) {
	from := backuptest.NewFixture(t)
	from.Write("letter", []byte("dear"))
	original, _ := from.Backup()
	to := from.SecondTarget(seal.NewKey())
	pruner := to.Reopen()
	to.Config.Backend = &backuptest.OnPut{Backend: to.Backend, Prefix: store.SnapshotDir, Do: func() {
		_, err := pruner.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})
		must(t, err)
	}}
	to.Reopen()

	for _, want := range []error{snapshot.ErrConcurrentPrune, nil} {
		_, err := backup.Import(t.Context(), from.Repo.Manager, to.Repo.Manager, []*snapshot.Snapshot{original}, nil)
		if !errors.Is(err, want) {
			t.Fatalf("got %v, want %v", err, want)
		}
	}
	to.VerifyRestore(from.Src)
}

// A prune marks the pack with the new directories of two purged snapshots. Rescuing those of the first does not save the
// second, which the next prune would leave without its directory.
func TestEachSnapshotIsWalkedAfterLoss(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("secret", []byte("secret"))
	var found []maintenance.Occurrence
	for _, text := range []string{"dear", "dear Paul"} {
		f.Write("letter", []byte(text))
		s, _ := f.Backup()
		found = append(found, maintenance.Occurrence{Snapshot: s, Name: "/secret"})
	}

	// The first two writes are versions of the first snapshot.
	pruner := f.Reopen()
	f.Config.Backend = &hookedBackend{Backend: f.Backend, prefix: store.SnapshotDir, before: func(n int) error {
		if n != 1 && n != 3 {
			return nil
		}
		f.Age(25 * time.Hour)
		_, err := pruner.Prune(t.Context(), maintenance.PruneOptions{})
		return err
	}}
	_, err := f.Reopen().Purge(t.Context(), found)
	must(t, err)

	f.LoseCache()
	rep, err := f.Reopen().Check(t.Context(), maintenance.CheckOptions{})
	if err != nil || len(rep.Problems) > 0 {
		t.Errorf("check: %+v, %v", rep, err)
	}
}

// If the connection is lost before a backup is confirmed, the backup has failed, and is repeated.
func TestConnectionLostBeforeConfirming(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	away := &offlineBackend{Backend: f.Backend}
	f.Config.Backend = &backuptest.OnPut{Backend: away, Prefix: store.SnapshotDir, Do: func() { away.now.Store(true) }}
	o := backup.BackupOptions{Source: "src", Path: f.Src, SkipUnchanged: true}
	if _, _, err := f.Reopen().Backup(t.Context(), o); !errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, snapshot.ErrUnconfirmed) {
		t.Errorf("got %v", err)
	}
	away.now.Store(false)
	_, _, err := f.Repo.Backup(t.Context(), o)
	must(t, err)
	f.VerifyRestore(f.Src)
}

// offlineBackend is a Backend whose lists fail.
type offlineBackend struct {
	upstream.Backend
	now atomic.Bool
}

func (b *offlineBackend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	if b.now.Load() {
		return upstream.ErrUnavailable
	}
	return b.Backend.List(ctx, prefix, after, fn)
}

// Neither a checkpoint nor a copy has stored all its chunks itself, so they must be confirmed even if no pack was lost.
func TestSnapshotWithoutDataReplacesNothing(t *testing.T) {
	f := backuptest.NewFixture(t)
	saved, _ := f.Backup()
	p, err := f.Repo.NewPublisher(t.Context())
	must(t, err)
	next := *saved
	next.Root.Subtree[0]++

	err = p.Save(t.Context(), &snapshot.Snapshot{Root: next.Root, Incomplete: true})
	if !errors.Is(err, snapshot.ErrConcurrentPrune) {
		t.Errorf("a checkpoint: got %v, want ErrConcurrentPrune", err)
	}
	if err := p.Replace(t.Context(), saved, &next); !errors.Is(err, snapshot.ErrConcurrentPrune) {
		t.Errorf("a copy: got %v, want ErrConcurrentPrune", err)
	}
	if _, err := backuptest.WithID(t.Context(), f.Repo, saved.ID); err != nil {
		t.Errorf("the original is gone: %v", err)
	}
}

// A checkpoint may be the only backup of its source, or of its machine.
func TestOnlyOwnCheckpointsOfSameSourceAreReleased(t *testing.T) {
	f := backuptest.NewFixture(t)
	first, _ := f.Backup()
	checkpoint := func(repo *backup.Repo, source string) *snapshot.Snapshot {
		p, err := repo.NewPublisher(t.Context())
		must(t, err)
		s := &snapshot.Snapshot{Time: p.Start(time.Time{}), Source: source, Path: first.Path, Root: first.Root, Incomplete: true}
		must(t, p.Save(t.Context(), s))
		return s
	}
	checkpoint(f.Repo, "other")
	checkpoint(otherMachine(t, f), "src")
	own := checkpoint(f.Repo, "src")

	f.Backup()
	if last, _ := f.Backup(); len(last.Replaces) != 1 || last.Replaces[0] != own.Name {
		t.Errorf("the backup releases %v, want only %v", last.Replaces, own.Name)
	}
}
