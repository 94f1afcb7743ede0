//go:build unix

package snapshot_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

// afterSnapshot is a backend that calls a function once it has stored the first snapshot, and so before the writer
// confirms that snapshot.
type afterSnapshot struct {
	upstream.Backend
	do func(id string)
}

func (b *afterSnapshot) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	info, err := b.Backend.Put(ctx, name, body, size, o)
	if id, ok := strings.CutPrefix(name, store.SnapshotDir); ok && b.do != nil {
		b.do(id)
		b.do = nil
	}
	return info, err
}

// otherMachine opens the repository of f without its local state.
func otherMachine(t *testing.T, f *backuptest.Fixture) *backup.Repo {
	t.Helper()
	other, err := backup.Open(backup.Config{Backend: f.Backend, Keys: f.Config.Keys, Format: f.Config.Format})
	must(t, err)
	return other
}

// deleteObjects deletes all objects of f in a folder of the repository.
func deleteObjects(t *testing.T, f *backuptest.Fixture, dir string) {
	t.Helper()
	for name := range f.Objects() {
		if strings.HasPrefix(name, dir) {
			must(t, f.Backend.Delete(t.Context(), name))
		}
	}
}

// Whatever happens to a snapshot or its data before it is confirmed, a backup that succeeds can be restored elsewhere.
func TestPublishConfirms(t *testing.T) {
	for name, interfere := range map[string]func(t *testing.T, f *backuptest.Fixture, id string){
		"the snapshot gets a tombstone": func(t *testing.T, f *backuptest.Fixture, id string) {
			_, err := otherMachine(t, f).Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{id}})
			must(t, err)
		},
		"the snapshot is lost": func(t *testing.T, f *backuptest.Fixture, _ string) {
			deleteObjects(t, f, store.SnapshotDir)
		},
		"its packs are lost": func(t *testing.T, f *backuptest.Fixture, _ string) {
			deleteObjects(t, f, store.PackDir)
		},
		"its packs get a tombstone": func(t *testing.T, f *backuptest.Fixture, _ string) {
			packs, err := f.Repo.Store.ListNames(t.Context(), store.PackDir)
			must(t, err)
			must(t, otherMachine(t, f).WriteTombstone(t.Context(), packs, nil))

			// A prune that has not seen the snapshot would delete these packs, so the backup needs copies.
			t.Cleanup(func() {
				if f.Count(store.PackDir) == len(packs) {
					t.Error("the data is only in removed packs")
				}
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := backuptest.NewFixture(t)
			f.Write("letter", []byte("dear"))
			f.Config.Backend = &afterSnapshot{f.Backend, func(id string) { interfere(t, f, id) }}
			f.Reopen()
			saved, _ := f.Backup()

			other := otherMachine(t, f)
			listed, err := backuptest.WithID(t.Context(), other, saved.ID)
			must(t, err)
			if got := backuptest.ReadAll(t, other, listed, "letter", 0, 4); string(got) != "dear" {
				t.Errorf("the letter is %q", got)
			}
		})
	}
}

// A backup reuses old packs, and the storage goes back to a time before they existed.
func TestPublishAfterRollback(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	f.Backup()
	f.Config.Backend = &afterSnapshot{f.Backend, func(string) {
		deleteObjects(t, f, store.PackDir)
		deleteObjects(t, f, store.IndexDir)
	}}
	f.Reopen()
	saved, _ := f.Backup()

	// The first snapshot stays damaged if its directory differs, as it does when that backup found the letter too new to trust.
	other := otherMachine(t, f)
	listed, err := backuptest.WithID(t.Context(), other, saved.ID)
	must(t, err)
	if got := backuptest.ReadAll(t, other, listed, "letter", 0, 4); string(got) != "dear" {
		t.Errorf("the letter is %q", got)
	}
}

// An unreadable tombstone could list any pack or snapshot.
func TestUnreadableTombstone(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	f.Backup()
	f.Backup()
	f.Put(store.TombstoneDir+strings.Repeat("ab", len(snapshot.Tombstone{}.Name)), backuptest.Random(1, 5000))

	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	if !errors.Is(err, snapshot.ErrBadTombstone) {
		t.Errorf("Forget: got %v, want ErrBadTombstone", err)
	}
	_, err = f.Repo.Prune(t.Context(), maintenance.PruneOptions{})
	if !errors.Is(err, snapshot.ErrBadTombstone) {
		t.Errorf("Prune: got %v, want ErrBadTombstone", err)
	}
	_, _, err = f.Repo.Backup(t.Context(), backup.BackupOptions{Source: "src", Path: f.Src})
	if !errors.Is(err, snapshot.ErrUnconfirmed) {
		t.Errorf("Backup: got %v, want ErrUnconfirmed", err)
	}
}

// The retention policy never takes the newest snapshot of a source, nor touches another source than the one named.
func TestForgetKeepsEachSource(t *testing.T) {
	f := backuptest.NewFixture(t)
	var all []string
	for _, source := range []string{"photos", "photos", "letters", "letters"} {
		s, _ := f.Backup(func(o *backup.BackupOptions) { o.Source = source })
		all = append(all, s.ID)
	}

	for source, want := range map[string][]string{"": {all[0], all[2]}, "letters": {all[2]}} {
		o := snapshot.ForgetOptions{Keep: snapshot.Retention{Within: 1}, Source: source, DryRun: true}
		rep, err := f.Repo.Forget(t.Context(), o)
		must(t, err)
		if !slices.EqualFunc(rep.Removed, want, func(s *snapshot.Snapshot, id string) bool { return s.ID == id }) {
			t.Errorf("source %q: removed %v, want %v", source, rep.Removed, want)
		}
	}
}

// Once a check or a restore has recorded damage, backups store the data again, even though the pack has its full size.
func TestRecordedDamageIsNotReused(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	f.Backup()
	for name, b := range f.Objects() {
		if strings.HasPrefix(name, store.PackDir) {
			f.Put(name, make([]byte, len(b)))
			f.Repo.RecordDamage([]string{name}, nil)
		}
	}
	f.Repo.RecordDamage(nil, []string{store.IndexDir})

	f.Reopen()
	s, _ := f.Backup()
	if got := backuptest.ReadAll(t, otherMachine(t, f), s, "letter", 0, 4); string(got) != "dear" {
		t.Errorf("the letter is %q", got)
	}
}

// Whatever has deleted a snapshot may have deleted packs too, even if this process has verified them before.
func TestMissingSnapshotMakesPacksSuspect(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	f.Backup()
	deleteObjects(t, f, store.SnapshotDir)
	deleteObjects(t, f, store.PackDir)

	p, err := f.Repo.NewPublisher(t.Context())
	must(t, err)
	if p.LostPacks == 0 || !errors.Is(p.ListErr, snapshot.ErrRollback) {
		t.Errorf("got %d lost packs and %v, want some and ErrRollback", p.LostPacks, p.ListErr)
	}
}

// forgetful is a backend that acknowledges snapshots, but answers every Head request for one with err.
type forgetful struct {
	upstream.Backend
	err error
}

func (b forgetful) Head(ctx context.Context, name string) (upstream.Info, error) {
	if snapshot.IsObject(name) {
		return upstream.Info{}, b.err
	}
	return b.Backend.Head(ctx, name)
}

func TestBackupFailsUnlessSnapshotIsFound(t *testing.T) {
	for _, answer := range []error{upstream.ErrNotExist, upstream.ErrDamaged, upstream.ErrUnavailable} {
		f := backuptest.NewFixture(t)
		saved, _ := f.Backup()
		f.Config.Backend = forgetful{f.Backend, answer}
		p, err := f.Reopen().NewPublisher(t.Context())
		must(t, err)
		if p.IsSaved(t.Context(), saved) || p.Save(t.Context(), &snapshot.Snapshot{Root: saved.Root}) == nil {
			t.Errorf("a snapshot counts as saved after %v", answer)
		}
	}
}
