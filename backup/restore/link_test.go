//go:build unix

package restore

import (
	"maps"
	"os"
	"path/filepath"
	"testing"

	"coffer/test/testmount"
	"coffer/test/testuser"
)

func TestLinkWithoutSupport(t *testing.T) {
	for _, disk := range disks(t) {
		restoreAllNames(t, disk)
	}
}

func TestLinkAcrossDisks(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	to := t.TempDir()
	mountTmpfs(t, filepath.Join(to, "b"))
	restoreAllNames(t, to)
}

// restoreAllNames restores files with names in the folders "a" and "b". Each name must come back, as a copy if need be.
// A second restore must not replace any of them.
func restoreAllNames(t *testing.T, to string) {
	f := newFixture(t)
	f.write(map[string]string{"a/film": "film", "a/empty": ""})
	testuser.Shell(t, f.dir, "mkdir b; ln a/film a/empty b; ln a/film b/third")
	f.backup()
	want := f.files()

	f.dir = to
	for range 2 {
		rep, err := Run(t.Context(), f.st, Snapshot{Root: &f.saved.Root}, Options{To: to, Verify: true})
		must(t, err)
		got := f.files()
		if !maps.Equal(got, want) || len(rep.Failed) > 0 || rep.Files != int64(len(want)) {
			t.Errorf("%s has %q; %d files, failed %v", to, got, rep.Files, rep.Failed)
		}
	}
}

// A symlink can have several names, too.
func TestCopyOfLinkedSymlink(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	f := newFixture(t)
	testuser.Shell(t, f.dir, "mkdir a b; ln -s film a/link; ln -P a/link b/link")
	f.backup()

	to := t.TempDir()
	mountTmpfs(t, filepath.Join(to, "b"))
	rep, err := Run(t.Context(), f.st, Snapshot{Root: &f.saved.Root}, Options{To: to})
	must(t, err)
	got, err := os.Readlink(filepath.Join(to, "b/link"))
	if got != "film" || len(rep.Failed) > 0 || len(rep.Warnings) != 1 {
		t.Errorf("got %q, %v; failed %v, warnings %v", got, err, rep.Failed, rep.Warnings)
	}
}

func mountTmpfs(t *testing.T, dir string) {
	t.Helper()
	must(t, os.Mkdir(dir, 0o755))
	must(t, testmount.Mount("tmpfs", dir, "tmpfs", 0, ""))
	t.Cleanup(func() { must(t, testmount.Unmount(dir, testmount.Detach)) })
}
