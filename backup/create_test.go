//go:build unix

package backup_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/change"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/seal"
)

func skipUnchanged(o *backup.BackupOptions) { o.SkipUnchanged = true }

func allowEmpty(o *backup.BackupOptions) { o.AllowUnmounted = true }

// sharedDetector returns an option that compares each backup with the last one at any of the targets.
func sharedDetector(t *testing.T, targets ...*backuptest.Fixture) func(*backup.BackupOptions) {
	config := &change.DetectorConfig{Journal: change.Journal{Dir: t.TempDir()}}
	config.Others = func() (all []*snapshot.Manager) {
		for _, f := range targets {
			all = append(all, f.Repo.Manager)
		}
		return all
	}
	return func(o *backup.BackupOptions) { o.Detector = config }
}

// secondTarget returns another target of the same machine.
func secondTarget(f *backuptest.Fixture) *backuptest.Fixture {
	second := f.SecondTarget(seal.NewKey())
	second.Config.StateDir = f.Config.StateDir
	second.Reopen()
	return second
}

// An empty source is probably the mount point of a missing disk, even for a target that has never seen its files.
func TestEmptiedSourceIsRefused(t *testing.T) {
	f := backuptest.NewFixture(t)
	second := secondTarget(f)
	detect := sharedDetector(t, f, second)
	f.Write("letter", []byte("dear"))
	f.Backup(detect)
	must(t, os.Remove(filepath.Join(f.Src, "letter")))

	o := backup.BackupOptions{Source: "src", Path: f.Src}
	if _, _, err := f.Repo.Backup(t.Context(), o); !errors.Is(err, report.ErrUnmounted) {
		t.Errorf("got %v, want ErrUnmounted", err)
	}
	detect(&o)
	_, _, err := second.Repo.Backup(t.Context(), o)
	if !errors.Is(err, report.ErrUnmounted) || second.Count(store.SnapshotDir) > 0 {
		t.Errorf("at a new target: got %v, want ErrUnmounted and no snapshot", err)
	}
	f.Backup(allowEmpty)
}

// A restore takes the newest snapshot at any target, so a backup that undoes a change must not be skipped.
func TestUnchangedIsSavedIfOtherTargetDiffers(t *testing.T) {
	f := backuptest.NewFixture(t)
	second := secondTarget(f)
	detect := sharedDetector(t, f, second)
	first, _ := f.Backup(detect)
	f.Write("draft", []byte("deleted on purpose"))
	second.Backup(detect)
	must(t, os.Remove(filepath.Join(f.Src, "draft")))

	if s, _ := f.Backup(detect, skipUnchanged, allowEmpty); s.ID == first.ID {
		t.Error("no snapshot was made")
	}
}

func TestUnchangedIsSavedIfParentIsForgottenMeanwhile(t *testing.T) {
	f := backuptest.NewFixture(t)
	first, _ := f.Backup()
	s, _ := f.Backup(skipUnchanged, func(o *backup.BackupOptions) {
		o.Omitted = func(*report.Report) []string {
			must(t, f.Repo.Drop(t.Context(), first))
			return nil
		}
	})
	if _, err := backuptest.WithID(t.Context(), f.Repo, s.ID); err != nil {
		t.Errorf("the backup has returned a snapshot that is gone: %v", err)
	}
}

func TestNewExceptionIsSaved(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Backup()
	s, _ := f.Backup(skipUnchanged, func(o *backup.BackupOptions) {
		o.Omitted = func(*report.Report) []string { return []string{"/link"} }
	})
	if u, _ := s.UnreadAt("/link"); u.Reason != snapshot.Omitted || !u.Missing {
		t.Errorf("got %+v, want the link as omitted", s.Unread)
	}
}

func TestBackupWithoutRoomIsIncomplete(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	f.Write("video", make([]byte, 2000))
	o := backup.BackupOptions{Source: "src", Path: f.Src, SkipUnchanged: true, FreeSpace: new(int64(10_000))}
	for range 2 {
		s, rep, err := f.Repo.Backup(t.Context(), o)
		if !errors.Is(err, backup.ErrOmitted) || len(rep.Failed) != 1 {
			t.Fatalf("got %v and the failures %v, want ErrOmitted and the video", err, rep.Failed)
		}
		if u, _ := s.UnreadAt("/video"); !s.Incomplete || s.IsCheckpoint() || u.Reason != snapshot.NoRoom {
			t.Errorf("the snapshot does not say that it lacks the video: %+v", s)
		}
	}
}

// The snapshot of the first attempt would look complete although its data is gone.
func TestSnapshotThatLosesItsDataIsDropped(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	pruner := *f
	f.Config.Backend = &backuptest.OnPut{Backend: f.Backend, Prefix: store.SnapshotDir, Do: func() {
		pruner.Prune(backuptest.PruneNow)
		f.Write("letter", []byte("dear Paul"))
	}}
	f.Reopen()
	f.Backup()
	f.VerifyRestore(f.Src)
}

// Files that look unchanged are taken from the parent, so another machine's snapshot must not become one.
func TestParentIsOwnSnapshotOfSameSource(t *testing.T) {
	f := backuptest.NewFixture(t)
	first, _ := f.Backup()
	f.Backup(func(o *backup.BackupOptions) { o.Source = "other" })
	f.Backup(func(o *backup.BackupOptions) { o.Path = t.TempDir() })
	stranger := *f
	stranger.Config.StateDir = t.TempDir()
	stranger.Reopen()
	if s, _ := stranger.Backup(skipUnchanged); s.ID == first.ID || s.Parent != "" {
		t.Error("another machine relies on this machine's snapshot")
	}
	if s, _ := f.Backup(); s.Parent != first.ID {
		t.Errorf("the parent is %q, want %s", s.Parent, first.ID)
	}
}

func TestSourceIsBackedUpOnceAtATime(t *testing.T) {
	f := backuptest.NewFixture(t)
	other := f.Repo
	var err error
	f.Config.Backend = &backuptest.OnPut{Backend: f.Backend, Prefix: store.SnapshotDir, Do: func() {
		_, _, err = other.Backup(t.Context(), backup.BackupOptions{Source: "src", Path: f.Src})
	}}
	f.Reopen()
	f.Backup()
	if !errors.Is(err, backup.ErrBusy) {
		t.Errorf("got %v, want ErrBusy", err)
	}
}

// The record makes the status report the damage, and the next backup store the data again.
func TestRestoreRecordsDamage(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", backuptest.Random(1, 900))
	s, _ := f.Backup()
	damaged := damagePacks(f)
	rep, _ := f.Reopen().Restore(t.Context(), s, restore.Options{To: t.TempDir()})
	if got := f.Repo.Damage().Objects; len(rep.Failed) != 1 || !slices.Equal(got, damaged) {
		t.Errorf("%d files failed, and the damage is %q, want %q", len(rep.Failed), got, damaged)
	}

	// A chunk that the index does not list has no pack to blame.
	s = backuptest.DamagedSnapshot(t, f.Reopen(), f.Src)
	_, _ = f.Repo.Restore(t.Context(), s, restore.Options{To: t.TempDir()})
	if got := f.Repo.Damage().Objects; !slices.Contains(got, store.IndexDir) {
		t.Errorf("the damage is %q, want the index too", got)
	}
}
