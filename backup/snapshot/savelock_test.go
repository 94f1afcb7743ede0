//go:build unix

package snapshot_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/internal/flock"
	"coffer/upstream"
)

// newLockingFixture returns a fixture with a save lock and one file. Each backup runs a check as soon as it has written its
// snapshot, and so before it could repair or withdraw that snapshot.
func newLockingFixture(t *testing.T) *backuptest.Fixture {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	f.Config.SaveLock = filepath.Join(t.TempDir(), "lock")
	f.Config.Backend = &hookedBackend{Backend: f.Backend, prefix: store.SnapshotDir, after: func(int) {
		rep, err := otherMachine(t, f).Check(t.Context(), maintenance.CheckOptions{})
		if err != nil || len(rep.Problems) > 0 {
			t.Errorf("a check of the unconfirmed snapshot: %+v, %v", rep.Problems, err)
		}
	}}
	f.Reopen()
	return f
}

// An immediate prune deletes everything that a running backup has uploaded.
func TestOvertakenBackupPublishesNoDamage(t *testing.T) {
	f := newLockingFixture(t)
	pruner := f.Repo
	f.Config.Backend = &hookedBackend{Backend: f.Config.Backend, prefix: store.IndexDir, after: func(n int) {
		if n > 1 {
			return
		}
		if rep, err := pruner.Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); err != nil || rep.Removed == 0 {
			t.Errorf("the prune has deleted %d packs: %v", rep.Removed, err)
		}
	}}
	f.Reopen()
	f.Backup()

	f.LoseCache()
	f.VerifyRestore(f.Src)
}

// A checkpoint inherits the directories that its run has not reached, whose packs a prune may have marked before the run began.
func TestCheckpointIsWalkedBeforeItIsWritten(t *testing.T) {
	f := newLockingFixture(t)
	parent, _ := f.Backup()
	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{parent.ID}})
	must(t, err)
	f.Age(25 * time.Hour)
	if rep := f.Prune(); rep.Marked == 0 {
		t.Fatalf("the prune has marked nothing: %+v", rep)
	}

	snapshots := &hookedBackend{Backend: f.Config.Backend, prefix: store.SnapshotDir}
	f.Config.Backend = snapshots
	publisher, err := f.Reopen().NewPublisher(t.Context())
	must(t, err)
	checkpoint := &snapshot.Snapshot{Host: parent.Host, Source: parent.Source, Path: parent.Path, Root: parent.Root, Incomplete: true}
	checkpoint.Time = publisher.Start(time.Now())
	checkpoint.End = checkpoint.Time
	must(t, publisher.Save(t.Context(), checkpoint))
	if n := snapshots.writes.Load(); n != 1 {
		t.Errorf("the checkpoint was written %d times, so its first version lacked data", n)
	}

	f.Prune(backuptest.PruneNow)
	f.LoseCache()
	f.VerifyRestore(f.Src)
}

// A prune marks the packs of a backup just after that has read the tombstones. The next pass has to wait for the snapshot.
func TestPruneWaitsForSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newLockingFixture(t)
		checked := f.Config.Backend
		marking, writing, waiting := make(chan struct{}), make(chan struct{}), make(chan struct{})
		release := sync.OnceFunc(func() { close(waiting) })

		f.Config.Backend = &hookedBackend{Backend: f.Backend, prefix: store.TombstoneDir, before: func(n int) error {
			if n == 1 {
				close(marking)
				<-writing
			}
			return nil
		}}
		pruner := f.Reopen()

		var group sync.WaitGroup
		overtaken := &hookedBackend{Backend: checked, prefix: store.IndexDir, after: func(n int) {
			if n > 1 {
				return
			}
			group.Go(func() {
				defer release()
				o := maintenance.PruneOptions{Immediate: true, Waiting: func() func() {
					release()
					return func() {}
				}}
				if rep, err := pruner.Prune(t.Context(), o); err != nil || rep.Removed == 0 || len(rep.Lost) > 0 {
					t.Errorf("prune: %+v, %v", rep, err)
				}
			})
			<-marking
		}}
		f.Config.Backend = &hookedBackend{Backend: overtaken, prefix: store.SnapshotDir, before: func(n int) error {
			if n == 1 {
				close(writing)
				<-waiting
			}
			return nil
		}}
		f.Reopen()
		f.Backup()
		group.Wait()

		f.LoseCache()
		f.VerifyRestore(f.Src)
	})
}

// A whole prune must not fit between a backup's last look at the tombstones and its snapshot.
func TestSaveLockCoversListing(t *testing.T) {
	f := newLockingFixture(t)
	pruner := f.Repo
	var uploaded atomic.Bool
	listed := &onList{Backend: f.Config.Backend, do: func(prefix string) {
		if prefix == store.TombstoneDir && uploaded.Load() && !pruner.Saving() {
			t.Error("the backup reads the tombstones without the lock")
		}
	}}
	f.Config.Backend = &hookedBackend{Backend: listed, prefix: store.IndexDir, after: func(int) { uploaded.Store(true) }}
	f.Reopen()
	f.Backup()
}

// onList is a backend that calls a function before each listing.
type onList struct {
	upstream.Backend
	do func(prefix string)
}

func (b *onList) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	b.do(prefix)
	return b.Backend.List(ctx, prefix, after, fn)
}

// A prune moves the data that a running backup has reused to another pack. The target may have no room for a second copy.
func TestRepackedDataIsNotStoredAgain(t *testing.T) {
	f := newLockingFixture(t)
	pruner := f.Repo
	data := backuptest.Random(1, 1000)
	f.Write("kept", data)
	f.Write("deleted", backuptest.Random(2, 20000))
	first, _ := f.Backup()
	f.Write("deleted", nil)
	f.Backup()
	_, err := pruner.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{first.ID}})
	must(t, err)
	f.Age(25 * time.Hour)

	body := io.MultiReader(bytes.NewReader(data), atEnd(func() {
		if rep, err := pruner.Prune(t.Context(), maintenance.PruneOptions{}); err != nil || rep.Rewritten == 0 {
			t.Errorf("the prune has rewritten %d packs: %v", rep.Rewritten, err)
		}
	}))
	packs := &hookedBackend{Backend: f.Config.Backend, prefix: store.PackDir}
	f.Config.Backend = packs
	_, _, err = f.Reopen().BackupStream(t.Context(), backup.BackupOptions{Source: "dump"}, body)
	must(t, err)
	if n := packs.writes.Load(); n != 1 {
		t.Errorf("the backup has uploaded %d packs, want only that of its directory", n)
	}
}

// atEnd is an empty reader that calls itself when it is read.
type atEnd func()

func (do atEnd) Read([]byte) (int, error) {
	do()
	return 0, io.EOF
}

// The clean-up of a full target cannot say that it waits. Once it has made copies, it still has to outlast a slow backup.
func TestPruneFinishesBesideSlowBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newLockingFixture(t)
		first, _ := f.Backup()
		_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{first.ID}})
		must(t, err)

		f.Config.Backend = &backuptest.OnPut{Backend: f.Backend, Prefix: store.TombstoneDir, Do: func() {
			unlock, err := flock.LockShared(f.Config.SaveLock)
			must(t, err)
			time.AfterFunc(30*time.Second, unlock)
		}}
		f.Reopen()
		started := time.Now()
		if rep := f.Prune(backuptest.PruneNow); rep.Removed == 0 || time.Since(started) < 30*time.Second {
			t.Errorf("the prune has deleted %d packs after %v", rep.Removed, time.Since(started))
		}
	})
}

// A backup that is suspended while it saves its snapshot holds up only those prunes that delete at once and can say so.
func TestPruneBesideSuspendedBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newLockingFixture(t)
		pruner := f.Repo
		f.Config.Backend = &backuptest.OnPut{Backend: f.Config.Backend, Prefix: store.SnapshotDir, Do: func() {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			interrupt := func() (done func()) {
				cancel()
				return func() {}
			}

			for _, c := range []struct {
				options maintenance.PruneOptions
				want    error
			}{
				{maintenance.PruneOptions{}, nil},
				{maintenance.PruneOptions{Immediate: true}, maintenance.ErrSaving},
				{maintenance.PruneOptions{Immediate: true, Waiting: interrupt}, context.Canceled},
			} {
				if _, err := pruner.Prune(ctx, c.options); !errors.Is(err, c.want) {
					t.Errorf("got %v, want %v", err, c.want)
				}
			}
		}}
		f.Reopen()
		f.Backup()
	})
}

// A full or unusable state folder must stop neither backups nor the freeing of space.
func TestUnusableSaveLock(t *testing.T) {
	f := newLockingFixture(t)
	f.Config.SaveLock = filepath.Join(f.Config.SaveLock, "missing", "lock")
	f.Reopen()
	f.Backup()
	f.Prune(backuptest.PruneNow)
	f.VerifyRestore(f.Src)
}
