package space_test

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/apptest"
	"coffer/app/op"
	"coffer/app/space"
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
	c, targetDir, _ := apptest.SetUp(t)
	testfiles.Write(t, c.Home, "docs/old name", "Dear Ben")
	c.SaveLetter("Dear Ben")
	testfiles.Must(t, os.Remove(filepath.Join(c.Home, "docs", "old name")))
	target, settings := readTree(t, targetDir), readTree(t, filepath.Dir(c.File))

	user := &apptest.User{T: t}
	s := &op.Session{ConfigFile: c.File, Frontend: user}
	err := space.Purge(t.Context(), s, c.Open(), filepath.Join(c.Home, "docs", "letter"), space.PurgeOptions{DryRun: true, Exclude: true, Yes: true})
	if !errors.Is(err, op.ErrIncomplete) {
		t.Errorf("the content would remain under another name, but the error is %v", err)
	}
	for _, want := range []string{"~/docs/letter would be removed from 2 backups", "1 earlier version", "would be excluded", "~/docs/old name"} {
		if !strings.Contains(user.Transcript(), want) {
			t.Errorf("want %q in\n%s", want, user.Transcript())
		}
	}

	if !maps.Equal(target, readTree(t, targetDir)) {
		t.Error("the target has changed")
	}
	if !maps.Equal(settings, readTree(t, filepath.Dir(c.File))) {
		t.Error("the settings have changed")
	}
}
