package keys_test

import (
	"context"
	"path/filepath"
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
