package service

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/backup/maintenance"
	"coffer/daemon/daemontest"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/checkup"
)

func TestRegularCheckRepairsDisk(t *testing.T) {
	c := newTestMachine(t)
	c.Write("docs/letter", "dear")
	m, err := machine.Open(c.Path("coffer.toml"), machine.Options{Service: true})
	must(t, err)
	target, folder := m.Targets()[0], m.Settings.Folders[0]
	files := func(pattern string) []string {
		found, err := filepath.Glob(c.Path("upstream/repo/*/" + pattern))
		must(t, err)
		return found
	}

	_, _, err = target.Backup(t.Context(), folder, m.BackupOptions(folder))
	must(t, err)
	if len(files("parity/*")) > 0 {
		t.Error("a small backup of the service has written parity")
	}

	// The daily task finds the objects even if the service has restarted meanwhile.
	m, err = machine.Open(c.Path("coffer.toml"), machine.Options{Service: true})
	must(t, err)
	_, err = daemontest.RunTask(t.Context(), m, "prune", "disk", maintenance.Subset{})
	must(t, err)
	if found := new(checkup.Monitor).Problems(m); len(found) > 0 {
		t.Errorf("a healthy disk: %v", found)
	}

	pack := files("packs/*/*")[0]
	intact, err := os.ReadFile(pack)
	must(t, err)
	must(t, os.WriteFile(pack, slices.Concat([]byte("rot"), intact[3:]), 0o600))
	_, err = daemontest.RunTask(t.Context(), m, "check", "disk", maintenance.Subset{Width: maintenance.FullWidth - 1})
	must(t, err)
	if healed, err := os.ReadFile(pack); err != nil || !bytes.Equal(healed, intact) {
		t.Errorf("the pack is not repaired: %v", err)
	}

	next, err := daemontest.RunTask(t.Context(), m, "check", "disk", maintenance.Subset{})
	if err != nil || next.Subset.Width != maintenance.FullWidth/4 {
		t.Errorf("the next check must read a quarter of the disk: %+v, %v", next.Subset, err)
	}

	found := new(checkup.Monitor).Problems(m)
	if len(found) != 1 {
		t.Fatalf("after the repair: %v", found)
	}
	if p := found[0]; !p.Urgent || p.Severity != problem.Warning || !strings.Contains(p.Anonymized, "should be replaced") {
		t.Errorf("the owner must be notified at once, with only a warning: %+v", p)
	}
}
