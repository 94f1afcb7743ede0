//go:build unix

package snapshot_test

import (
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/snapshot"
	"coffer/seal"
)

const day = 24 * time.Hour

// afterTheft returns the successor of a stolen machine, and that machine. It has made one backup before the theft, and
// one afterwards.
func afterTheft(t *testing.T) (f *backuptest.Fixture, thief *backup.Repo, honest, forged *snapshot.Snapshot) {
	f = backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	honest, _ = f.Backup()
	f.Age(2 * day)
	f.Write("letter", []byte("forged"))
	forged, _ = f.Backup()
	thief = f.Repo

	f.Config.StateDir = t.TempDir()
	f.Config.CacheDir = t.TempDir()
	must(t, snapshot.BecomeSuccessor(f.Config.StateDir, honest, time.Now().Add(-day)))
	f.Reopen()
	ownsOnly(f, honest)
	return f, thief, honest, forged
}

func ownsOnly(f *backuptest.Fixture, want *snapshot.Snapshot) {
	f.TB.Helper()
	all, err := f.Repo.Snapshots(f.TB.Context())
	must(f.TB, err)
	if own := f.Repo.Own(all); len(own) != 1 || own[0].First != want.First {
		f.TB.Errorf("the machine owns %d backups, want only %s", len(own), want.ID)
	}
}

func TestTheftAndUndoOfForgedBackup(t *testing.T) {
	f, thief, honest, forged := afterTheft(t)
	must(t, thief.Drop(t.Context(), forged))
	_, err := f.Repo.Unforget(t.Context(), []string{forged.ID})
	must(t, err)
	ownsOnly(f, honest)
}

func TestTheftAndEditOfForgedBackup(t *testing.T) {
	f, _, honest, forged := afterTheft(t)
	p, err := f.Repo.NewPublisher(t.Context())
	must(t, err)
	edited := *forged
	edited.Root = honest.Root
	must(t, p.Replace(t.Context(), forged, &edited))
	ownsOnly(f, honest)
}

func TestSnapshotsAsOfTheft(t *testing.T) {
	f, thief, honest, _ := afterTheft(t)
	must(t, thief.Drop(t.Context(), honest))
	all, err := f.Repo.SnapshotsAsOf(t.Context(), time.Now().Add(-day))
	if err != nil || len(all) != 1 || all[0].ID != honest.ID {
		t.Errorf("got %d snapshots, want only the honest one: %v", len(all), err)
	}
}

func TestTheftAndVersionWithoutVoucher(t *testing.T) {
	f, thief, honest, _ := afterTheft(t)
	must(t, thief.Drop(t.Context(), honest))
	back, err := f.Repo.Unforget(t.Context(), nil)
	must(t, err)

	p, err := thief.NewPublisher(t.Context())
	must(t, err)
	next := *back[0]
	must(t, p.Replace(t.Context(), back[0], &next))
	ownsOnly(f, honest)
}

func TestTheftAndBackupWithoutMachineID(t *testing.T) {
	f, thief, honest, forged := afterTheft(t)
	p, err := thief.NewPublisher(t.Context())
	must(t, err)
	must(t, p.Write(t.Context(), &snapshot.Snapshot{Time: forged.Time, Root: forged.Root}))

	to := f.SecondTarget(seal.NewKey())
	to.Config.StateDir = f.Config.StateDir
	to.Reopen()
	originals, err := f.Repo.Originals(t.Context(), false)
	must(t, err)
	result, err := backup.Import(t.Context(), f.Repo.Manager, to.Repo.Manager, originals, nil)
	must(t, err)
	if own := to.Repo.Own(result.Snapshots); len(own) != 1 || !own[0].Time.Equal(honest.Time) {
		t.Errorf("the machine owns %d copies, want only the honest one", len(own))
	}
}

// The attacker adds an older backup of another machine, which claims to be a copy of the honest one.
func TestTheftAndForgedOrigin(t *testing.T) {
	f, thief, honest, forged := afterTheft(t)
	p, err := thief.NewPublisher(t.Context())
	must(t, err)
	decoy := &snapshot.Snapshot{Time: honest.Time.Add(-day), Root: forged.Root, Origin: honest.Export().Origin}
	must(t, p.Write(t.Context(), decoy))

	to := f.SecondTarget(seal.NewKey())
	to.Config.StateDir = f.Config.StateDir
	to.Reopen()
	originals, err := f.Repo.Originals(t.Context(), false)
	must(t, err)
	result, err := backup.Import(t.Context(), f.Repo.Manager, to.Repo.Manager, originals, nil)
	must(t, err)
	if own := to.Repo.Own(result.Snapshots); len(own) != 1 || result.Existing > 0 {
		t.Errorf("the machine owns %d copies, and %d backups count as copied before", len(own), result.Existing)
	}
}

// An attacker has stolen the key and removed all snapshots. The owner copies them to a repository with a new key.
func TestCopyIntoAfterTheft(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Settle()
	s, _ := f.Backup()
	thief := f.Config
	thief.CacheDir, thief.StateDir = t.TempDir(), t.TempDir()
	r, err := backup.Open(thief)
	must(t, err)
	_, err = r.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{s.ID}})
	must(t, err)
	to := f.SecondTarget(seal.NewKey())
	to.Config.StateDir = f.Config.StateDir
	to.Reopen()
	if originals, err := f.Repo.Originals(t.Context(), false); err != nil || len(originals) != 0 {
		t.Errorf("%+v, %v", originals, err)
	}

	originals, err := f.Repo.Originals(t.Context(), true)
	must(t, err)
	rep, err := backup.Import(t.Context(), f.Repo.Manager, to.Repo.Manager, originals, nil)
	if err != nil || len(rep.Snapshots) != 1 || rep.Files != 63 {
		t.Fatalf("%+v, %v", rep, err)
	}
	if again, err := backup.Import(t.Context(), f.Repo.Manager, to.Repo.Manager, originals, nil); err != nil || again.Existing != 1 || again.Uploaded != 0 {
		t.Errorf("a second copy did not skip the existing snapshots: %+v, %v", again, err)
	}
	to.VerifyRestore(f.Src)
	if own := to.Repo.Own(rep.Snapshots); len(own) != 1 {
		t.Error("the copies do not belong to this machine")
	}
}
