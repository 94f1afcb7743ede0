//go:build unix

package maintenance_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

// lockingBackend records which objects are asked for. upstream/s3/lock_test.go tests real servers.
type lockingBackend struct {
	upstream.Backend
	needed func(name string) bool
}

func (b *lockingBackend) Locker() upstream.Locker { return b }

func (b *lockingBackend) Renew(_ context.Context, _ string, needed func(string) bool) (time.Time, error) {
	b.needed = needed
	return time.Now(), nil
}

func TestRenewLocks(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Settle()
	f.Backup()
	b := &lockingBackend{Backend: f.Backend}
	f.Config.Backend = b
	f.Reopen()

	// locked returns the objects below dir that a renewal locks.
	locked := func(dir string) (names []string) {
		t.Helper()
		_, err := f.Repo.RenewLocks(t.Context())
		must(t, err)
		must(t, f.Backend.List(t.Context(), dir, "", func(o upstream.Info) error {
			if b.needed(o.Name) {
				names = append(names, o.Name)
			}
			return nil
		}))
		return names
	}
	if got, want := len(locked("")), f.Count(""); got != want {
		t.Errorf("%d of %d objects are locked", got, want)
	}
	if b.needed(store.PackDir + "00/" + strings.Repeat("0", 32)) {
		t.Error("a pack that was deleted long ago is locked")
	}

	// Packs that are marked for deletion must expire, but their tombstones must not.
	f.Write("large", backuptest.Random(77, 100))
	f.Settle()
	f.Backup()
	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	must(t, err)
	f.Age(25 * time.Hour)
	marked := f.Prune().Marked
	packs := locked(store.PackDir)
	if want := f.Count(store.PackDir) - marked; marked == 0 || len(packs) != want {
		t.Fatalf("%d packs are locked and %d marked, want %d locked", len(packs), marked, want)
	}
	if got := locked(store.TombstoneDir); len(got) != 2 {
		t.Errorf("the locked tombstones are %q", got)
	}

	// An attacker hides a pack, and adds unreadable objects.
	must(t, f.Backend.Delete(t.Context(), packs[0]))
	for _, dir := range []string{store.TombstoneDir, store.IndexDir} {
		f.Put(dir+"0123456789abcdef0123456789abcdef", []byte("from an attacker"))
	}
	if got := locked(store.PackDir); len(got) != len(packs)-1 || !b.needed(packs[0]) {
		t.Errorf("after the attack, %d visible packs are locked, and the hidden one: %t", len(got), b.needed(packs[0]))
	}
}

// An attacker hides a snapshot, perhaps with everything that it needs. No date can then be confirmed.
func TestRenewLocksOfHiddenSnapshot(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	f.Backup()
	b := &lockingBackend{Backend: f.Backend}
	f.Config.Backend = b
	all, err := f.Reopen().Snapshots(t.Context())
	must(t, err)

	hidden := store.SnapshotDir + all[0].Name.String()
	must(t, f.Backend.Delete(t.Context(), hidden))
	until, err := f.Repo.RenewLocks(t.Context())
	if !errors.Is(err, snapshot.ErrRollback) || !until.IsZero() {
		t.Errorf("the renewal returns %v, %v", until, err)
	}
	if !b.needed(hidden) {
		t.Error("the hidden snapshot is not locked")
	}
}
