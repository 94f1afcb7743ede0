package machine_test

import (
	"context"
	"errors"
	"os"
	"testing"

	"coffer/app/cli"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/test/clitest"
)

func TestMaintenanceLockExcludesOthers(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	m := p.Open()
	lock, err := m.TryLockMaintenance("an import")
	p.Check(err)

	if _, err := p.Open().TryLockMaintenance("a purge"); !errors.Is(err, machine.ErrMaintenanceBusy) {
		t.Errorf("while it is held: %v", err)
	}
	if holder, known := p.Open().MaintenanceHolder(); !known || holder.What != "an import" || holder.PID != os.Getpid() {
		t.Errorf("the holder is %+v, %v", holder, known)
	}

	ctx, interrupt := context.WithCancel(t.Context())
	if _, err := p.Open().LockMaintenance(ctx, "a purge", interrupt); !errors.Is(err, context.Canceled) {
		t.Errorf("an interrupted wait returns %v", err)
	}

	next, err := p.Open().LockMaintenance(t.Context(), "a purge", lock.Release)
	p.Check(err)
	next.Release()
	if holder, known := m.MaintenanceHolder(); known {
		t.Errorf("after the release, the holder is %+v", holder)
	}
}

func TestKilledHolderIsForgotten(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.Write(".local/state/coffer/upkeep.json", `{"what": "an import", "pid": 1, "since": "2020-01-01T00:00:00Z"}`)
	if holder, known := p.Open().MaintenanceHolder(); known {
		t.Errorf("the holder is %+v", holder)
	}
}

// The operation that held the lock may have changed the targets.
func TestLockRereadsSettings(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	m := p.Open()
	lock, err := m.LockMaintenance(t.Context(), "a purge", nil)
	p.Check(err)
	if lock.Machine() != m {
		t.Error("the machine was opened again, although nothing has changed")
	}
	lock.Release()

	p.AddSecondTarget()
	p.Check(config.Remove(m.File, "target", "target"))
	lock, err = m.LockMaintenance(t.Context(), "a purge", nil)
	p.Check(err)
	defer lock.Release()
	if targets := lock.Machine().Targets(); len(targets) != 1 || targets[0].Name != "second" {
		t.Errorf("the targets are %v", targets)
	}
	if _, err := lock.Target(m.Targets()[0]); err == nil {
		t.Error("the removed target can still be used")
	}
}

func TestNothingIsDeletedWithoutLock(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	const file = ".local/state/coffer/upkeep.lock"
	if _, err := os.Stat(p.Path(file)); err != nil {
		t.Errorf("a full disk would prevent taking the lock: %v", err)
	}

	p.Coffer(cli.ExitOK, "backup")
	p.Check(errors.Join(os.Remove(p.Path(file)), os.Mkdir(p.Path(file), 0o700)))
	p.WantOutput("taking the maintenance lock", cli.ExitFailed, "forget", "--yes", p.BackupIDs("target")[0])
	p.Coffer(cli.ExitOK, "backup")
	if ids := p.BackupIDs("target"); len(ids) != 1 {
		t.Errorf("the backups are %q", ids)
	}
}
