package app

import (
	"context"
	"path/filepath"
	"testing"

	"coffer/internal/ask"
	"coffer/test/testfiles"
)

// The settings of a setup are not written yet, but they decide whether the terminal may put the key into a file.
func TestNoPaperInBackups(t *testing.T) {
	c := newTestMachine(t)
	testfiles.Write(t, c.home, "docs/letter", "")
	docs := filepath.Join(c.home, "docs")
	checking := func(next answer) answer {
		return func(s ask.Screen) (ask.Answer, error) {
			for dir, want := range map[string]bool{docs: false, t.TempDir(): true} {
				if got := s.MayHoldPaper(filepath.Join(dir, "coffer")); got != want {
					t.Errorf("%q, in %s: got %v, want %v", s.Title, dir, got, want)
				}
			}
			return next(s)
		}
	}

	answers := map[string]answer{"Make your recovery sheet": checking(pickChoice("Print it")), "Print the sheet": checking(cancelFlow)}
	c.run(context.Canceled, answers, func(a *App, ctx context.Context) error {
		_, err := a.Setup(ctx, SetupOptions{Target: t.TempDir(), Folders: []string{docs}})
		return err
	})
}
