//go:build unix

package backup

import (
	"testing"
	"time"

	"coffer/backup/snapshot"
	"coffer/seal"
)

// afterTheft returns the successor of a stolen machine, and that machine. It has made one backup before the theft, and
// one afterwards.
func afterTheft(t *testing.T) (f *fixture, thief *Repo, honest, forged *snapshot.Snapshot) {
	f = newFixture(t)
	f.write("letter", []byte("dear"))
	honest, _ = f.backup()
	f.age(2 * day)
	f.write("letter", []byte("forged"))
	forged, _ = f.backup()
	thief = f.repo

	f.conf.StateDir = t.TempDir()
	f.conf.CacheDir = t.TempDir()
	must(t, snapshot.BecomeSuccessor(f.conf.StateDir, honest, time.Now().Add(-day)))
	f.reopen()
	f.ownsOnly(honest)
	return f, thief, honest, forged
}

func (f *fixture) ownsOnly(want *snapshot.Snapshot) {
	f.tb.Helper()
	all, err := f.repo.Snapshots(f.tb.Context())
	must(f.tb, err)
	if own := f.repo.Own(all); len(own) != 1 || own[0].First != want.First {
		f.tb.Errorf("the machine owns %d backups, want only %s", len(own), want.ID)
	}
}

func TestTheftAndUndoOfForgedBackup(t *testing.T) {
	f, thief, honest, forged := afterTheft(t)
	must(t, thief.Drop(t.Context(), forged))
	_, err := f.repo.Unforget(t.Context(), []string{forged.ID})
	must(t, err)
	f.ownsOnly(honest)
}

func TestTheftAndVersionWithoutVoucher(t *testing.T) {
	f, thief, honest, _ := afterTheft(t)
	must(t, thief.Drop(t.Context(), honest))
	back, err := f.repo.Unforget(t.Context(), nil)
	must(t, err)

	p, err := thief.NewPublisher(t.Context())
	must(t, err)
	next := *back[0]
	must(t, p.Replace(t.Context(), back[0], &next))
	f.ownsOnly(honest)
}

func TestTheftAndBackupWithoutMachineID(t *testing.T) {
	f, thief, honest, forged := afterTheft(t)
	p, err := thief.NewPublisher(t.Context())
	must(t, err)
	must(t, p.Write(t.Context(), &snapshot.Snapshot{Time: forged.Time, Root: forged.Root}))

	to := f.secondTarget(seal.NewKey())
	to.conf.StateDir = f.conf.StateDir
	to.reopen()
	originals, err := f.repo.Originals(t.Context(), false)
	must(t, err)
	result, err := Import(t.Context(), f.repo.Manager, to.repo.Manager, originals, nil)
	must(t, err)
	if own := to.repo.Own(result.Snapshots); len(own) != 1 || !own[0].Time.Equal(honest.Time) {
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

	to := f.secondTarget(seal.NewKey())
	to.conf.StateDir = f.conf.StateDir
	to.reopen()
	originals, err := f.repo.Originals(t.Context(), false)
	must(t, err)
	result, err := Import(t.Context(), f.repo.Manager, to.repo.Manager, originals, nil)
	must(t, err)
	if own := to.repo.Own(result.Snapshots); len(own) != 1 || result.Existing > 0 {
		t.Errorf("the machine owns %d copies, and %d backups count as copied before", len(own), result.Existing)
	}
}
