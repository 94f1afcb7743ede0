package targets_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/apptest"
	"coffer/app/install"
	"coffer/app/targets"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/internal/env"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/testfiles"
)

// withNTFS is a system on which the folders that are called "windows" use NTFS. test/kernel has a real one.
type withNTFS struct{ system }

func (withNTFS) IsFragile(path string) bool { return strings.Contains(path+"/", "/windows/") }

func machineWithNTFS(t *testing.T) *apptest.Machine {
	m := apptest.NewMachine(t)
	bare, _ := env.As[system]()
	env.Set(withNTFS{bare})
	return m
}

func wantRefusedNTFS(t *testing.T, err error, dir, override string) {
	t.Helper()
	wantError(t, err, "exFAT")
	wantError(t, err, override)
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("the refused disk has %v: %v", entries, err)
	}
}

func TestNTFSNeedsFlag(t *testing.T) {
	m, first, second := machineWithNTFS(t), newFolder(t, "windows"), newFolder(t, "windows")
	m.Write("letter", "")
	o := install.SetupOptions{Yes: true, Folders: []string{m.Doc("")}, Target: first, PaperKey: filepath.Join(t.TempDir(), "key")}
	_, err := install.Setup(t.Context(), m.Unattended(), o)
	wantRefusedNTFS(t, err, first, "--allow-ntfs")
	o.AllowNTFS = true
	_, err = install.Setup(t.Context(), m.Unattended(), o)
	testfiles.Must(t, err)
	m.SaveLetter("dear")

	m = machineWithNTFS(t)
	_, err = install.Recover(t.Context(), m.Unattended(), install.RecoverOptions{Yes: true, Target: first, PaperKey: o.PaperKey})
	testfiles.Must(t, err)
	m.CheckLetter("dear")

	wantRefusedNTFS(t, targets.Add(t.Context(), m.Unattended(), m.Open(), targets.AddOptions{Location: second}), second, "--allow-ntfs")
	_, err = moveTo(m, second)
	wantRefusedNTFS(t, err, second, "--allow-ntfs")
	testfiles.Must(t, targets.Add(t.Context(), m.Unattended(), m.Open(), targets.AddOptions{Location: second, AllowNTFS: true}))
}

func TestNTFSQuestion(t *testing.T) {
	m, windows := apptest.SetUpWithDocs(t), newFolder(t, "windows")
	bare, _ := env.As[system]()
	env.Set(withNTFS{bare})

	// Declining leads back to the choice of a place.
	replies := []apptest.Answer{apptest.Pick("No"), apptest.Pick("Yes"), apptest.Cancel}
	answers := apptest.Answers{
		apptest.TitleTarget: apptest.Pick("A folder"), "A folder": apptest.Enter(windows), "sheet": apptest.Pick("Not now"),
		"NTFS": func(s ask.Screen) (ask.Answer, error) {
			apptest.WantText(t, s.Text, "exFAT")
			if len(m.Open().Targets()) != 1 {
				return nil, context.Canceled
			}
			reply := replies[0]
			replies = replies[1:]
			return reply(s)
		},
	}
	apptest.CheckHeadline(t, m.Press(nil, answers, action.AddTarget), `Backups now also go to "windows".`)
	if len(replies) != 1 {
		t.Errorf("%d replies are left", len(replies))
	}
}

func TestNTFSInContainer(t *testing.T) {
	m, windows := machineWithNTFS(t), newFolder(t, "windows")
	t.Setenv(install.TargetsVariable, windows)
	t.Setenv("COFFER_FOLDERS", t.TempDir())
	t.Setenv("COFFER_PAPER_KEY", keyring.PaperText(seal.NewKey()))
	c, err := install.ReadContainerSettings(m.Unattended(), targets.Login{})
	testfiles.Must(t, err)

	wantRefusedNTFS(t, install.ConfirmEmpty(t.Context(), m.Unattended(), c, []string{windows}), windows, "COFFER_ALLOW_NTFS=true")
	t.Setenv("COFFER_ALLOW_NTFS", "true")
	testfiles.Must(t, install.ConfirmEmpty(t.Context(), m.Unattended(), c, []string{windows}))
}
