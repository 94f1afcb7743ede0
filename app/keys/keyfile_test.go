package keys_test

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"coffer/app/apptest"
	"coffer/app/install"
	"coffer/app/op"
	"coffer/internal/ask"
	"coffer/machine/sheet"
	"coffer/test/testfiles"
)

// patientUser is a [apptest.User] who notes a refused answer and goes on.
type patientUser struct {
	*apptest.User
	mistakes []string
}

func (p *patientUser) Ask(ctx context.Context, s ask.Screen) (ask.Answer, error) {
	if s.Mistake != nil {
		p.mistakes = append(p.mistakes, s.Mistake.Error())
		s.Mistake = nil
	}
	return p.User.Ask(ctx, s)
}

func TestSetupSavesKeyInFile(t *testing.T) {
	c, targetDir, stick := apptest.NewMachine(t), t.TempDir(), t.TempDir()
	testfiles.Write(t, c.Home, "docs/letter", "")
	docs := filepath.Join(c.Home, "docs")

	folders := []string{"back", docs, targetDir, filepath.Join(stick, "missing"), stick}
	user := &patientUser{User: &apptest.User{T: t, Answers: apptest.Answers{
		"Make your recovery sheet": apptest.Pick("in a file"),
		"Where should the key": func(screen ask.Screen) (ask.Answer, error) {
			next := folders[0]
			folders = folders[1:]
			if next == "back" && screen.Back {
				return nil, ask.ErrBack
			}
			return ask.Answer{next}, nil
		},
	}}}
	s := &op.Session{ConfigFile: c.File, Frontend: user, Interactive: true}
	_, err := install.Setup(t.Context(), s, install.SetupOptions{Target: targetDir, Folders: []string{docs}})
	testfiles.Must(t, err)

	wants := []string{"must not be in a backup", "could then read your backups", "does not exist"}
	if len(user.mistakes) != len(wants) {
		t.Fatalf("the mistakes are %q", user.mistakes)
	}
	for i, want := range wants {
		if !strings.Contains(user.mistakes[i], want) {
			t.Errorf("got %q, want %q", user.mistakes[i], want)
		}
	}

	files, err := filepath.Glob(filepath.Join(filepath.Dir(stick), "*", "coffer-key-*.txt"))
	if err != nil || len(files) != 1 || !strings.Contains(user.Transcript(), files[0]) {
		t.Fatalf("the key is in %q (%v), after\n%s", files, err, user.Transcript())
	}
	info, err := os.Stat(files[0])
	testfiles.Must(t, err)
	if runtime.GOOS != "windows" && info.Mode().Perm() != 0o600 {
		t.Errorf("the mode is %v", info.Mode())
	}
	if found := sheet.Problems(c.Open()); len(found) > 0 {
		t.Errorf("the status says %v", found)
	}

	c.SaveLetter("Dear Anna")
	c = apptest.NewMachine(t)
	_, err = install.Recover(t.Context(), c.Unattended(), install.RecoverOptions{Target: targetDir, PaperKey: files[0], Yes: true})
	testfiles.Must(t, err)
	c.CheckLetter("Dear Anna")
}
