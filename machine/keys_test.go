package machine_test

import (
	"errors"
	"testing"
	"time"

	"coffer/backup"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/seal"
	"coffer/test/clitest"
	"coffer/upstream"
)

// Backups stay with the old key until the new one has a backup. A recovered machine does not know which key was
// in use, and must choose the newest, because an attacker may have deleted the backups with it.
func TestWhichKeyIsActive(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.BackUpAt(time.Now())
	m := p.Open()
	target := m.Targets()[0]
	keys := target.BackupKeys()
	next, err := m.Ring.Next()
	p.Check(errors.Join(err, m.Ring.UseNext(next, "laptop"), keys.Sync(t.Context())))
	if !keys.Rotating() {
		t.Error("the new key is in use before it has a backup")
	}

	p.Check(target.Update(func(s *machine.State) { s.ActiveRepo = seal.ID{} }))
	p.Check(keys.Sync(t.Context()))
	if !keys.UsesNewest() {
		t.Error("a recovered machine uses the old key")
	}
}

// A rotation waits while the target is too full for it, and ends with the first complete backup with the new key.
func TestRotationNeedsSpaceAndBackup(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.BackUpAt(time.Now())
	m := p.Open()
	next, err := m.Ring.Next()
	p.Check(errors.Join(err, m.Ring.UseNext(next, "laptop")))
	folder, target := m.Settings.Folders[0], m.Targets()[0]
	wantDone := func(when string, want bool) {
		t.Helper()
		if got, err := target.BackupKeys().HasBackupWithNewest(t.Context()); err != nil || got != want {
			t.Errorf("%s: the target has a backup with the new key: %t, %v", when, got, err)
		}
	}

	full := p.Open().Targets()[0]
	machine.Fill(full)
	_, _, err = full.BackupWithNewKey(t.Context(), folder, m.BackupOptions(folder))
	if !errors.Is(err, upstream.ErrFull) || full.BackupKeys().Rotating() {
		t.Errorf("on a full target: got %v, and the rotation goes on: %t", err, full.BackupKeys().Rotating())
	}

	other := config.Folder{Name: "other", Path: t.TempDir()}
	_, _, err = target.BackupWithNewKey(t.Context(), other, m.BackupOptions(other))
	p.Check(err)
	wantDone("after a backup of another folder", false)

	_, _, err = target.BackupWithNewKey(t.Context(), folder, m.BackupOptions(folder))
	p.Check(err)
	wantDone("after a backup of the folder", true)

	// Restores distrust a later snapshot with the old key, so it has to be superseded even if no file has changed.
	repos, err := target.Repositories().All(t.Context())
	p.Check(err)
	late, _, err := repos[1].Backup(t.Context(), backup.BackupOptions{Input: m.BackupInput(folder), SkipUnchanged: true})
	p.Check(err)
	s, _, err := target.Backup(t.Context(), folder, m.BackupOptions(folder))
	if err != nil || !s.Time.After(late.Time) {
		t.Errorf("the snapshot with the old key is still the latest: %v", err)
	}
}
