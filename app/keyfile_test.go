package app

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"coffer/internal/ask"
	"coffer/machine/sheet"
	"coffer/test/testfiles"
)

// patientUser is a [scriptedUser] who notes a refused answer and goes on.
type patientUser struct {
	*scriptedUser
	mistakes []string
}

func (p *patientUser) Ask(ctx context.Context, s ask.Screen) (ask.Answer, error) {
	if s.Mistake != nil {
		p.mistakes = append(p.mistakes, s.Mistake.Error())
		s.Mistake = nil
	}
	return p.scriptedUser.Ask(ctx, s)
}

func TestSetupSavesKeyInFile(t *testing.T) {
	c, targetDir, stick := newTestMachine(t), t.TempDir(), t.TempDir()
	testfiles.Write(t, c.home, "docs/letter", "")
	docs := filepath.Join(c.home, "docs")

	folders := []string{"back", docs, targetDir, filepath.Join(stick, "missing"), stick}
	user := &patientUser{scriptedUser: &scriptedUser{t: t, answers: map[string]answer{
		"Make your recovery sheet": pickChoice("in a file"),
		"Where should the key": func(s ask.Screen) (ask.Answer, error) {
			next := folders[0]
			folders = folders[1:]
			if next == "back" && s.Back {
				return nil, ask.ErrBack
			}
			return ask.Answer{next}, nil
		},
	}}}
	a := &App{ConfigFile: c.file, Frontend: user, Interactive: true}
	_, err := a.Setup(t.Context(), SetupOptions{Target: targetDir, Folders: []string{docs}})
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
	if err != nil || len(files) != 1 || !strings.Contains(user.transcript(), files[0]) {
		t.Fatalf("the key is in %q (%v), after\n%s", files, err, user.transcript())
	}
	info, err := os.Stat(files[0])
	testfiles.Must(t, err)
	if runtime.GOOS != "windows" && info.Mode().Perm() != 0o600 {
		t.Errorf("the mode is %v", info.Mode())
	}
	if found := sheet.Problems(c.open()); len(found) > 0 {
		t.Errorf("the status says %v", found)
	}

	c.saveLetter("Dear Anna")
	c = newTestMachine(t)
	_, err = c.unattended().Recover(t.Context(), RecoverOptions{Target: targetDir, PaperKey: files[0], Yes: true})
	testfiles.Must(t, err)
	c.checkLetter("Dear Anna")
}
