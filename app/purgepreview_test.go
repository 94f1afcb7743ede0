package app

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/testfiles"
)

// readTree returns the content of each file below dir, by its path.
func readTree(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := make(map[string]string)
	testfiles.Must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		files[path] = string(content)
		return err
	}))
	return files
}

func TestPurgeDryRunChangesNothing(t *testing.T) {
	c, targetDir, _ := setUp(t)
	testfiles.Write(t, c.home, "docs/old name", "Dear Ben")
	c.saveLetter("Dear Ben")
	testfiles.Must(t, os.Remove(filepath.Join(c.home, "docs", "old name")))
	target, settings := readTree(t, targetDir), readTree(t, filepath.Dir(c.file))

	user := &scriptedUser{t: t}
	a := &App{ConfigFile: c.file, Frontend: user}
	err := a.Purge(t.Context(), c.open(), filepath.Join(c.home, "docs", "letter"), PurgeOptions{DryRun: true, Exclude: true, Yes: true})
	if !errors.Is(err, ErrIncomplete) {
		t.Errorf("the content would remain under another name, but the error is %v", err)
	}
	for _, want := range []string{"~/docs/letter would be removed from 2 backups", "1 earlier version", "would be excluded", "~/docs/old name"} {
		if !strings.Contains(user.transcript(), want) {
			t.Errorf("want %q in\n%s", want, user.transcript())
		}
	}

	if !maps.Equal(target, readTree(t, targetDir)) {
		t.Error("the target has changed")
	}
	if !maps.Equal(settings, readTree(t, filepath.Dir(c.file))) {
		t.Error("the settings have changed")
	}
}
