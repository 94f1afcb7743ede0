//go:build unix

package restore_test

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/test/testmount"
	"coffer/test/testuser"
)

// A restore with Exact only deletes files that the snapshot could contain. It does not delete
// mounted disks, excluded files, files that are too large, and files that the caller names. The test runs itself again
// as a user who may mount.
func TestExactRestoreKeepsExcluded(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	f := backuptest.NewFixture(t)
	mount := func(what, name, kind string, flags uintptr) {
		dir := filepath.Join(f.Src, name)
		must(t, os.MkdirAll(dir, 0o755))
		must(t, testmount.Mount(what, dir, kind, flags, ""))
		t.Cleanup(func() { must(t, testmount.Unmount(dir, 0)) })
		f.Write(name+"/photo", []byte("only here"))
	}
	f.Write("kept", nil)
	f.Write("dir/deep/file", nil)
	mount("tmpfs", "disk", "tmpfs", 0)
	f.Settle()
	s, _ := f.Backup(func(o *backup.BackupOptions) { o.OneFileSystem = true })
	mount("tmpfs", "new/stick", "tmpfs", 0)
	mount(t.TempDir(), "bound", "", testmount.Bind)
	for _, name := range []string{"state/own/key", "state/other", "new/file", "gone/below", "Videos/one"} {
		f.Write(name, []byte("x"))
	}
	f.Write("large", make([]byte, 5000))
	must(t, os.Link(filepath.Join(f.Src, "state/other"), filepath.Join(f.Src, "link")))
	rep, err := f.Repo.Restore(t.Context(), s, restore.Options{To: f.Src, Exact: true,
		Exclude: []string{"/Videos"}, Excluded: func(path string, _ bool, size int64) bool { return path == "state/own" || size > 4999 }})
	must(t, err)
	want := []string{"gone", "link", "new/file", "state/other"}
	for i := range want {
		want[i] = filepath.Join(f.Src, want[i])
	}
	if !slices.Equal(moved(rep), want) || len(rep.Warnings) > 0 {
		t.Errorf("deleted %q, want %q; warnings %v", moved(rep), want, rep.Warnings)
	}
	for _, name := range []string{"disk/photo", "new/stick/photo", "bound/photo", "state/own/key", "Videos/one", "kept", "large"} {
		if _, err := os.Stat(filepath.Join(f.Src, name)); err != nil {
			t.Error(err)
		}
	}
}

// If a source is a file, the snapshot lacks the other files of its directory. A restore must not delete them.
func TestExactRestoreOfSingleFile(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", nil)
	f.Write("other", nil)
	s, _ := f.Backup(func(o *backup.BackupOptions) { o.Path += "/file" })
	for _, paths := range [][]string{{"/file"}, nil} {
		if rep, err := f.Repo.Restore(t.Context(), s, restore.Options{To: f.Src, Paths: paths, Exact: true}); err != nil || len(moved(rep)) > 0 {
			t.Errorf("restoring %q: deleted %q, %v", paths, moved(rep), err)
		}
	}
}

// If caches are excluded from the backup, a restore does not delete them.
func TestExactRestoreKeepsCaches(t *testing.T) {
	f := backuptest.NewFixture(t)
	tag := []byte("Signature: 8a477f597d28d172789f06886806bc55\n")
	f.Write("saved/CACHEDIR.TAG", tag)
	f.Write("saved/thumbnail", nil)
	s, _ := f.Backup(func(o *backup.BackupOptions) { o.ExcludeCaches = true })
	f.Write("new/cache/CACHEDIR.TAG", tag)
	f.Write("new/cache/thumbnail", nil)
	f.Write("new/file", nil)
	for _, spare := range []bool{true, false} {
		rep, err := f.Repo.Restore(t.Context(), s, restore.Options{To: f.Src, Exact: true, KeepCaches: spare})
		must(t, err)
		want := "/new /saved/thumbnail"
		if spare {
			want = "/new/file"
		}
		if got := strings.ReplaceAll(strings.Join(moved(rep), " "), f.Src, ""); got != want || len(rep.Warnings) > 0 {
			t.Errorf("spare %t: deleted %q, want %q; warnings %v", spare, got, want, rep.Warnings)
		}
	}
}

// Backups do not contain sockets. So a restore does not delete them, because programs may be using
// them.
func TestExactRestoreKeepsSockets(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", nil)
	s, _ := f.Backup()
	f.Write("new/file", nil)
	for _, name := range []string{"agent", "new/agent"} {
		l, err := net.Listen("unix", filepath.Join(f.Src, name))
		must(t, err)
		defer l.Close()
	}
	rep, err := f.Repo.Restore(t.Context(), s, restore.Options{To: f.Src, Exact: true})
	must(t, err)
	if want := []string{filepath.Join(f.Src, "new/file")}; !slices.Equal(moved(rep), want) || len(rep.Warnings) > 0 {
		t.Errorf("deleted %q, want %q; warnings %v", moved(rep), want, rep.Warnings)
	}
}

// moved returns the paths that a restore has moved to Replaced.
func moved(rep report.Report) (paths []string) {
	for _, m := range rep.Replaced {
		paths = append(paths, m.From)
	}
	return paths
}

// Removing a directory in .zfs/snapshot destroys this snapshot.
func TestExactRestoreKeepsZFSSnapshots(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("tank/.zfs/snapshot/monday/letter", []byte("old"))
	s, _ := f.Backup()

	f.Write("later/.zfs/snapshot/monday/letter", []byte("old"))
	_, err := f.Repo.Restore(t.Context(), s, restore.Options{To: f.Src, Exact: true})
	must(t, err)
	for _, dataset := range []string{"tank", "later"} {
		_, err := os.Stat(filepath.Join(f.Src, dataset, ".zfs/snapshot/monday/letter"))
		must(t, err)
	}
}
