package keys_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/apptest"
	"coffer/app/install"
	"coffer/app/op"
	"coffer/internal/ask"
	"coffer/test/testfiles"
)

// The settings of a setup are not written yet, but they decide whether the terminal may put the key into a file.
func TestNoPaperInBackups(t *testing.T) {
	c := apptest.NewMachine(t)
	testfiles.Write(t, c.Home, "docs/letter", "")
	docs := filepath.Join(c.Home, "docs")
	checking := func(next apptest.Answer) apptest.Answer {
		return func(screen ask.Screen) (ask.Answer, error) {
			for dir, want := range map[string]bool{docs: false, t.TempDir(): true} {
				if got := screen.MayHoldPaper(filepath.Join(dir, "coffer")); got != want {
					t.Errorf("%q, in %s: got %v, want %v", screen.Title, dir, got, want)
				}
			}
			return next(screen)
		}
	}

	answers := apptest.Answers{"Make your recovery sheet": checking(apptest.Pick("Print it")), "Print the sheet": checking(apptest.Cancel)}
	c.Run(context.Canceled, answers, func(ctx context.Context, s *op.Session) error {
		_, err := install.Setup(ctx, s, install.SetupOptions{Target: t.TempDir(), Folders: []string{docs}})
		return err
	})
}

// The storage is not trusted, so a key that is stored there would open the backups to whoever has it.
func TestNoPaperKeyOnTarget(t *testing.T) {
	c, target := apptest.NewMachine(t), t.TempDir()
	testfiles.Write(t, c.Home, "docs/letter", "")
	file := filepath.Join(target, "key.txt")

	options := install.SetupOptions{Target: target, Folders: []string{filepath.Join(c.Home, "docs")}, PaperKey: file, Yes: true}
	_, err := install.Setup(t.Context(), c.Unattended(), options)
	if err == nil || !strings.Contains(err.Error(), "could then read your backups") {
		t.Errorf("the setup ends with %v", err)
	}
	if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the key may be on the target: %v", err)
	}
}
