package recovery_test

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine/catalog"
	"coffer/machine/recovery"
	"coffer/test/clitest"
)

// An attacker with an old key may have added a later backup, or deleted those with the new key. Only the user can tell.
func TestRecoveryAsksBeforeUsingOldKey(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.BackUpAt(time.Now())
	m := p.Open()
	folder, target := m.Settings.Folders[0], m.Targets()[0]
	next, err := m.Ring.Next()
	p.Check(errors.Join(err, m.Ring.UseNext(next, "laptop"), target.BackupKeys().Sync(t.Context())))

	errRefused := errors.New("refused")
	open := func(trust bool) (*recovery.Plan, error) {
		dir := t.TempDir()
		settings := &config.Settings{StateDir: dir, Targets: []config.Target{{Name: "target", Path: p.Path("target")}}}
		search, err := recovery.Find(t.Context(), filepath.Join(dir, "coffer.toml"), settings, m.Ring.State().Own, time.Time{})
		p.Check(err)
		answers := recovery.Answers{Prefers: func(*snapshot.Snapshot) bool { return trust }, OldKeyErr: errRefused}
		defer func() {
			if len(keyring.At(dir).State().All()) > 0 {
				t.Error("a read-only session has stored the key")
			}
		}()
		return search.OpenReadOnly(t.Context(), search.Machines[0], answers, dir)
	}
	if _, err := open(false); !errors.Is(err, errRefused) {
		t.Errorf("with only the old key's backups: got %v", err)
	}

	genuine, _, err := target.BackupWithNewKey(t.Context(), folder, m.BackupOptions(folder))
	p.Check(err)
	repos, err := target.Repositories().All(t.Context())
	p.Check(err)
	p.Write("files/notes", "forged")
	_, _, err = repos[1].Backup(t.Context(), backup.BackupOptions{Input: m.BackupInput(folder), SkipUnchanged: true})
	p.Check(err)
	for _, trust := range []bool{false, true} {
		plan, err := open(trust)
		p.Check(err)
		session := plan.Machine
		cat, err := catalog.Open(t.Context(), session, catalog.Query{})
		p.Check(err)
		if usesLater := cat.Current(time.Time{})[0].ID != genuine.ID; usesLater != trust {
			t.Errorf("the user trusts the later backup: %t, and it is used: %t", trust, usesLater)
		}
		if err := session.Targets()[0].Backend().Delete(t.Context(), keyring.TargetName); err == nil {
			t.Fatal("a read-only session can change the target")
		}
	}
}
