//go:build linux

package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testtoken"
	"coffer/vault/client"
)

// triesLeft makes a wrong guess.
func (u *testUser) triesLeft() int {
	u.t.Helper()
	err := u.tryPassword("wrong")
	wrong, ok := errors.AsType[*client.WrongPasswordError](err)
	if !ok {
		u.t.Fatalf("a wrong password: %v", err)
	}
	return wrong.TriesLeft
}

func (m *machine) importArchive(archive string) (output string, status int) {
	out, errOut, status := m.Pipe(archive, "coffer-vault", "import", "--dir", m.dir)
	return errOut + out, status
}

// moveServer exports old, imports it on a new machine with the same address, and erases the old copy.
func moveServer(t *testing.T, old *machine) {
	t.Helper()
	archive, errOut, status := old.Run("coffer-vault", "export", "--dir", old.dir)
	if status != 0 {
		t.Fatal(errOut)
	}
	old.Wait()
	old.wantOutput(1, "! this server was exported…\n  repeat the export…", "up", "--foreground")
	if _, err := os.Stat(filepath.Join(old.dir, "ledger")); err == nil {
		t.Error("an older release would still start the exported server")
	}

	next := prepareMachine(t, "Anna")
	next.flags = nil
	if output, status := next.importArchive(archive[:len(archive)-4]); status != 1 {
		t.Fatalf("a truncated archive: %s", output)
	}
	if output, status := next.importArchive(archive); status != 0 {
		t.Fatal(output)
	}
	if output, status := next.importArchive(archive); status != 1 || !strings.Contains(output, "already holds a server") {
		t.Fatalf("an import over a server: %s", output)
	}

	old.wantOutput(0, "✓ …", "down", "--yes")
	if left, err := os.ReadDir(old.dir); len(left) > 0 || err != nil {
		t.Errorf("the old machine still has %v: %v", left, err)
	}
	next.start()
}

func TestMoveCarriesLedger(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	for _, kind := range []testtoken.Kind{testtoken.Default, testtoken.SoftHSM} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			old, _ := machineWith(t, kind)
			anna := old.registerOnSingleServer()
			anna.triesLeft()

			moveServer(t, old)
			if left := anna.triesLeft(); left != 8 {
				t.Errorf("%d tries are left after one guess on each machine", left)
			}
			anna.wantRecovers()
		})
	}
}

func TestTPMCannotMove(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m, _ := machineWith(t, testtoken.TPM)
	anna := m.registerOnSingleServer()
	m.wantOutput(1, "! this server's keys are in its TPM and cannot leave this computer\n  keep this server…", "export")
	anna.wantRecovers()
}
