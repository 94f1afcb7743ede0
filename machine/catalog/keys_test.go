package catalog_test

import (
	"errors"
	"os"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/change"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/test/clitest"
)

func replaceKey(p *clitest.User) {
	ring := p.Open().Ring
	next, err := ring.Next()
	p.Check(errors.Join(err, ring.UseNext(next, "laptop")))
}

// backUpWithNewKey backs up the folder "files", which completes the rotation of the first target.
func backUpWithNewKey(p *clitest.User) *snapshot.Snapshot {
	m := p.Open()
	f := m.Settings.Folders[0]
	s, _, err := m.Targets()[0].BackupWithNewKey(p.T.Context(), f, m.BackupOptions(f))
	p.Check(err)
	return s
}

// A snapshot with an old key may be deleted only once the new key has its folder, and unless something holds it.
func TestWhichOldKeySnapshotsAreReplaced(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	plain := backUp(p, nil)
	m := p.Open()
	for _, f := range []config.Folder{m.Settings.Folders[0], {Name: "removed", Path: t.TempDir()}} {
		p.Write("files/notes", "changed")
		o := m.BackupOptions(f)
		if f.Name != "removed" {
			o.Tags = []string{"named"}
		}
		_, _, err := m.Targets()[0].Backup(t.Context(), f, o)
		p.Check(err)
	}
	want := func(when, host string, replaced int) {
		t.Helper()
		old, err := catalog.FindOldKeySnapshots(t.Context(), p.Open().Targets()[0], host)
		p.Check(err)
		if len(old.Replaced) != replaced || (replaced > 0 && old.Replaced[0].ID != plain.ID) {
			t.Errorf("%s: %d snapshots may be deleted, want %d", when, len(old.Replaced), replaced)
		}
	}

	replaceKey(p)
	want("while the old key is in use", plain.Host, 0)
	backUpWithNewKey(p)
	want("after a backup with the new key", "", 1)
	want("for another machine", "other", 0)

	p.Check(m.Journal().Inherit(plain, &change.Alert{Source: plain.Source}))
	want("during an alert", "", 0)
	p.Check(os.RemoveAll(m.Journal().Dir))

	p.MakeLastCheckpoint("target")
	want("with only a checkpoint", "", 0)
}

// An attacker with the old key writes a later snapshot. It is neither restored nor copied, which would make it trusted.
func TestLaterSnapshotWithOldKeyIsNotUsed(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	backUp(p, nil)
	replaceKey(p)
	backUpWithNewKey(p)
	p.AddSecondTarget()
	m := p.Open()
	repos, err := m.Targets()[0].Repositories().All(t.Context())
	p.Check(err)
	p.Write("files/notes", "forged")
	forged, _, err := repos[1].Backup(t.Context(), backup.BackupOptions{Input: m.BackupInput(m.Settings.Folders[0]), SkipUnchanged: true})
	p.Check(err)

	lock := clitest.LockMaintenance(t, m)
	transfer, err := catalog.OpenTargetCopy(t.Context(), m.Targets()[0], m.Targets()[1])
	p.Check(err)
	copied, err := transfer.Run(t.Context(), lock, nil)
	if err != nil || copied.Untrusted != 1 || !copied.Finished {
		t.Errorf("the copy has the result %+v, %v", copied, err)
	}
	mustRestore(p, "", catalog.RestoreOptions{Path: p.Path("files")})
	p.WantFile("files/notes", "one")

	// Nor can the attacker cause a permanent warning.
	_, err = backuptest.WriteNewer(t.Context(), repos[1].Repo, forged, backuptest.ReadVersion)
	p.Check(err)
	if done := mustRestore(p, "", catalog.RestoreOptions{Path: p.Path("files")}); hasGap(done.Gaps, report.NewerFormat) {
		t.Errorf("the gaps are %v", done.Gaps)
	}

	// But the original must not be dropped while it has snapshots that could not be copied.
	if copied, err = transfer.Run(t.Context(), lock, nil); err == nil || copied.Finished {
		t.Errorf("with a newer format, the copy has the result %+v, %v", copied, err)
	}
}

// After a theft, the attacker may have backdated a forgery on any target but the one that the user has chosen.
func TestUnchosenTargetIsNotUsedAfterTheft(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.AddSecondTarget()
	last := backUp(p, nil)
	p.Write("files/notes", "forged")
	m := p.Open()
	_, _, err := m.Targets()[1].Backup(t.Context(), m.Settings.Folders[0], m.BackupOptions(m.Settings.Folders[0]))
	p.Check(errors.Join(err, snapshot.ForgetMachine(m.Settings.StateDir)))
	p.Check(snapshot.BecomeSuccessor(m.Settings.StateDir, last, time.Now().Add(time.Hour)))

	for _, chosen := range []bool{false, true} {
		p.Check(m.Targets()[0].Update(func(s *machine.State) { s.RecoverySource = chosen }))
		cat := openCatalog(p, catalog.Query{})
		if usesLast := cat.Current(time.Time{})[0].ID == last.ID; usesLast != chosen || (len(cat.Untrusted) == 1) != chosen {
			t.Errorf("chosen %t: that target's snapshot is used: %t, %d are untrusted", chosen, usesLast, len(cat.Untrusted))
		}
	}
}
