package maintenance_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// staleListing omits the objects whose names end with hidden, like a share that has cached a listing.
type staleListing struct {
	upstream.Backend
	hidden  string
	expires time.Time // zero: never
}

func (b staleListing) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	return b.Backend.List(ctx, prefix, after, func(info upstream.Info) error {
		isCached := b.expires.IsZero() || time.Now().Before(b.expires)
		if isCached && strings.HasSuffix(info.Name, b.hidden) {
			return nil
		}
		return fn(info)
	})
}

func onShare(t *testing.T) *backuptest.Fixture {
	f := backuptest.NewFixture(t)
	f.Config.OnShare = func() bool { return true }
	f.Reopen()
	return f
}

func otherMachineOn(f *backuptest.Fixture) *backuptest.Fixture {
	other := backuptest.NewFixture(f.TB)
	other.Backend = f.Backend
	other.Config.Backend = f.Backend
	other.Config.Keys = f.Config.Keys
	other.Reopen()
	return other
}

func forgetNewBackup(t *testing.T, f *backuptest.Fixture) {
	f.Write("file", backuptest.Random(1, 20<<10))
	s, _ := f.Backup()
	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{s.ID}})
	testfiles.Must(t, err)
}

func TestShareKeepsUnlistedBackupOfOtherMachine(t *testing.T) {
	f := onShare(t)
	other := otherMachineOn(f)
	other.Write("letter", []byte("draft"))
	other.Backup()
	other.Write("photo", backuptest.Random(2, 20<<10))
	finished, _ := other.Backup()

	f.Config.Backend = staleListing{Backend: f.Backend, hidden: finished.ID}
	if _, err := f.Reopen().Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); !errors.Is(err, maintenance.ErrListsLate) {
		t.Errorf("the immediate prune gives %v", err)
	}
	if bytes, err := f.Reopen().Reclaimable(t.Context()); bytes != 0 || err != nil {
		t.Errorf("%d bytes are said to be reclaimable at once: %v", bytes, err)
	}
	f.Prune()

	checked, err := other.Reopen().Check(t.Context(), maintenance.CheckOptions{ReadData: true})
	if err != nil || len(checked.Problems) > 0 {
		t.Errorf("the other machine's backup has %v: %v", checked.Problems, err)
	}
}

func TestShareWaitsByOwnClock(t *testing.T) {
	f := onShare(t)
	otherMachineOn(f).Backup()
	forgetNewBackup(t, f)
	f.Age(72 * time.Hour) // the clock of the server was wrong
	f.Reopen()
	f.Prune()
	if n := f.Count(store.SnapshotDir); n != 2 {
		t.Errorf("%d snapshots are left", n)
	}
}

func TestShareKeepsUnlistedFirstBackupOfOtherMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := onShare(t)
		other := otherMachineOn(f)
		other.Write("photo", backuptest.Random(2, 20<<10))
		first, _ := other.Backup()

		f.Config.Backend = staleListing{Backend: f.Backend, hidden: first.ID, expires: time.Now().Add(time.Minute)}
		if _, err := f.Reopen().Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); !errors.Is(err, maintenance.ErrListsLate) {
			t.Errorf("the immediate prune gives %v", err)
		}

		// The packs are still marked, and the service's prunes must rescue their data.
		for range 4 {
			time.Sleep(snapshot.GracePeriod)
			f.Prune()
		}
		checked, err := other.Reopen().Check(t.Context(), maintenance.CheckOptions{ReadData: true})
		if err != nil || len(checked.Problems) > 0 {
			t.Errorf("the other machine's backup has %v: %v", checked.Problems, err)
		}
	})
}

func TestShareOfOneMachineFreesSpaceAfterShortDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := onShare(t)
		forgetNewBackup(t, f)
		started := time.Now()
		if pruned := f.Prune(backuptest.PruneNow); pruned.Removed == 0 || time.Since(started) != maintenance.ShareDelay {
			t.Errorf("got %+v after %v", pruned, time.Since(started))
		}

		started = time.Now()
		f.Prune(backuptest.PruneNow)
		if waited := time.Since(started); waited > 0 {
			t.Errorf("a prune that has nothing to delete waits for %v", waited)
		}
	})
}
