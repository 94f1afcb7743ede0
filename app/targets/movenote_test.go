package targets_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/app/apptest"
	"coffer/app/install"
	"coffer/app/targets"
	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testfiles"
)

func newFolder(t *testing.T, name string) string {
	dir := filepath.Join(t.TempDir(), name)
	testfiles.Must(t, os.Mkdir(dir, 0o700))
	return dir
}

// gapsAt returns the gaps that a new machine finds in the backups.
func gapsAt(t *testing.T, o install.RecoverOptions) []report.Gap {
	t.Helper()
	m, err := install.StartReadOnly(t.Context(), apptest.NewMachine(t).Unattended(), action.Restore, o)
	testfiles.Must(t, err)
	testfiles.Must(t, install.EndReadOnly(m))
	return m.ReadOnly.Gaps
}

func namesPlace(gaps []report.Gap, place string) bool {
	return slices.ContainsFunc(gaps, func(g report.Gap) bool { return strings.Contains(g.Text, place) })
}

func TestRecoveryFromReplacedTargetNamesNewPlace(t *testing.T) {
	need.Slow(t)
	for _, copier := range []string{"coffer", "user"} {
		t.Run(copier, func(t *testing.T) {
			old, bigger := t.TempDir(), newFolder(t, "bigger")
			m, key := setUpAt(t, old)
			if copier == "user" {
				testfiles.Must(t, os.CopyFS(bigger, os.DirFS(old)))
			}
			mustMoveTo(m, bigger)
			m.SaveLetter("final")

			if gaps := gapsAt(t, install.RecoverOptions{Target: bigger, PaperKey: key}); len(gaps) > 0 {
				t.Errorf("the new target has the gaps %v", gaps)
			}
			stolen := time.Now().Format("2006-01-02")
			if gaps := gapsAt(t, install.RecoverOptions{Target: old, PaperKey: key, AsOf: stolen}); namesPlace(gaps, bigger) {
				t.Errorf("the note counts after a theft: %v", gaps)
			}

			// The new place is reachable, but only the note names it.
			m = apptest.NewMachine(t)
			result, err := install.Recover(t.Context(), m.Unattended(), install.RecoverOptions{Yes: true, Target: old, PaperKey: key})
			if result == nil || result.OK || !namesPlace(result.Gaps, bigger) {
				t.Fatalf("got %+v, %v", result, err)
			}
			m.CheckLetter("draft")
		})
	}
}

func TestContainerRefusesReplacedTarget(t *testing.T) {
	need.Slow(t)
	old, bigger := newFolder(t, "old"), newFolder(t, "bigger")
	m := apptest.NewMachine(t)
	m.Write("letter", "")
	t.Setenv("COFFER_FOLDERS", m.Doc(""))
	key := keyring.PaperText(seal.NewKey())
	settingsFor := func(m *apptest.Machine, target string) *install.ContainerSettings {
		t.Setenv(install.TargetsVariable, target)
		t.Setenv("COFFER_PAPER_KEY", key)
		c, err := install.ReadContainerSettings(m.Unattended(), targets.Login{})
		testfiles.Must(t, err)
		return &c
	}
	start := func(m *apptest.Machine, target string) error {
		_, err := install.ApplyContainerSettings(t.Context(), m.Unattended(), settingsFor(m, target))
		return err
	}

	testfiles.Must(t, install.ConfirmEmpty(t.Context(), m.Unattended(), *settingsFor(m, old), []string{old}))
	testfiles.Must(t, start(m, old))
	m.SaveLetter("draft")
	mustMoveTo(m, bigger)
	m.SaveLetter("final")

	// The refusal leaves nothing behind that keeps the same volume from starting at the new place.
	next := apptest.NewMachine(t)
	if err := start(next, old); err == nil || !strings.Contains(err.Error(), "have moved") {
		t.Errorf("at the old place, the start ends with %v", err)
	}
	testfiles.Must(t, start(next, bigger))
}

func TestMoveNoteLapsesAfterReturn(t *testing.T) {
	need.Slow(t)
	old := t.TempDir()
	m, key := setUpAt(t, old)
	mustMoveTo(m, t.TempDir())
	mustMoveTo(m, old)
	if gaps := gapsAt(t, install.RecoverOptions{Target: old, PaperKey: key}); len(gaps) > 0 {
		t.Errorf("got %v", gaps)
	}
}
