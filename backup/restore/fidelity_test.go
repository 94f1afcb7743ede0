//go:build unix

package restore_test

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"coffer/backup/backuptest"
	"coffer/backup/internal/chunk"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/test/need"
	"coffer/test/testfiles"
)

var must = testfiles.Must

// A restore returns every byte and attribute of the source, with the cache and with the key alone.
func TestRestoreEqualsSource(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteAllFileTypes()
	f.Settle()
	if _, rep := f.Backup(); len(rep.Failed)+len(rep.Warnings) > 0 {
		t.Errorf("backup: failed %v, warnings %v", rep.Failed, rep.Warnings)
	}
	out, rep := f.Restore(func(o *restore.Options) { o.Verify = true })
	if len(rep.Failed)+len(rep.Warnings) > 0 {
		t.Errorf("restore: failed %v, warnings %v", rep.Failed, rep.Warnings)
	}
	backuptest.WantSame(t, out, f.Src)
	f.LoseCache()
	if _, rep := f.Backup(); rep.Read != 0 {
		t.Errorf("%d bytes were read again", rep.Read)
	}
	out, _ = f.Restore()
	backuptest.WantSame(t, out, f.Src)
	// Restoring again to the same place writes nothing.
	if _, rep := f.Restore(func(o *restore.Options) { o.To = out }); rep.Read != 0 || len(rep.Failed) > 0 {
		t.Errorf("second restore read %d bytes, failed %v", rep.Read, rep.Failed)
	}
	backuptest.WantSame(t, out, f.Src)
}

func TestRestorePaths(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Backup()
	out, _ := f.Restore(func(o *restore.Options) { o.Paths = []string{"/dir1", "dir2/file2"}; o.Exclude = []string{"file8"} })
	got := slices.Sorted(func(yield func(string) bool) {
		for p := range backuptest.Describe(t, out) {
			if !yield(p) {
				return
			}
		}
	})
	want := []string{"/dir1", "/dir1/file1", "/dir1/file15", "/dir1/file22", "/dir1/file29", "/dir1/file36", "/dir1/file43",
		"/dir1/file50", "/dir1/file57", "/dir2", "/dir2/file2"}
	if !slices.Equal(got, want) {
		t.Errorf("restored %q, want %q", got, want)
	}
	out, _ = f.Restore(func(o *restore.Options) { o.Paths = []string{"dir1"}; o.Strip = true })
	backuptest.WantSame(t, out, filepath.Join(f.Src, "dir1"))
	saved, err := os.Stat(filepath.Join(f.Src, "dir1"))
	must(t, err)
	out = filepath.Join(out, "copy") // a new folder also gets the attributes
	f.Restore(func(o *restore.Options) { o.To, o.Paths, o.Strip = out, []string{"dir1"}, true })
	if got, err := os.Stat(out); err != nil || got.Mode() != saved.Mode() || !got.ModTime().Equal(saved.ModTime()) {
		t.Errorf("the copy of a folder: %v, %v", got, err)
	}
	s, _ := backuptest.Latest(t.Context(), f.Repo, "")
	_, err = f.Repo.Restore(t.Context(), s, restore.Options{To: out, Paths: []string{"none"}})
	if !errors.Is(err, report.ErrNotExist) {
		t.Errorf("a path that is not there: %v", err)
	}
}

// A symlink in the target must not lead a restore out of the target.
func TestRestoreStaysInside(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Backup()
	outside, out := t.TempDir(), t.TempDir()
	must(t, os.Symlink(outside, filepath.Join(out, "dir1")))
	must(t, os.WriteFile(filepath.Join(outside, "victim"), []byte("old"), 0o644))
	must(t, os.Symlink(filepath.Join(outside, "victim"), filepath.Join(out, "text")))
	f.Restore(func(o *restore.Options) { o.To = out })
	backuptest.WantSame(t, out, f.Src)
	left, err := os.ReadDir(outside)
	if b, _ := os.ReadFile(filepath.Join(outside, "victim")); err != nil || len(left) != 1 || string(b) != "old" {
		t.Errorf("the restore wrote outside its target: %v, %q", left, b)
	}
}

// If the target has a setgid bit, new files get its group. A restore must still set their own groups.
func TestRestoreIntoSetgid(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("dir/sub/file", []byte("content"))
	f.Backup()
	to := t.TempDir()
	if os.Geteuid() == 0 { // a user who is not root can only set their own groups
		must(t, os.Chown(to, 0, 12345))
	}
	must(t, os.Chmod(to, 0o755|fs.ModeSetgid))
	s, err := backuptest.Latest(t.Context(), f.Repo, "")
	must(t, err)
	rep, err := f.Repo.Restore(t.Context(), s, restore.Options{To: to})
	must(t, err)
	if len(rep.Failed)+len(rep.Warnings) > 0 {
		t.Errorf("%+v", rep)
	}
	want, got := backuptest.Describe(t, f.Src), backuptest.Describe(t, to)
	if len(want) != 3 {
		t.Errorf("the source is %q", want)
	}
	for p, w := range want {
		if got[p] != w {
			t.Errorf("%s is %s, want %s", p, got[p], w)
		}
	}
}

func TestVerifyLargerChunks(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", backuptest.Random(1, 1000))
	f.Backup()
	f.Config.Format.Chunk = chunk.Params{Min: 64, Normal: 64, Max: 80, Candidate: 1}
	f.Reopen()
	if _, got := f.Restore(func(o *restore.Options) { o.Verify = true }); len(got.Failed) > 0 {
		t.Error(got.Failed)
	}
}

const userEnv = "COFFER_TEST_BACKUP_USER"

// A user who is not root can back up all files that they may read, and is told about the others. A
// restore makes the files their own. If root runs the test, the test changes the user.
func TestOrdinaryUser(t *testing.T) {
	need.Slow(t)
	if os.Getuid() == 0 && os.Getenv(userEnv) == "" {
		dir, err := os.MkdirTemp("", "coffer-user")
		must(t, err)
		defer os.RemoveAll(dir)
		must(t, os.Chmod(dir, 0o777))
		f := &backuptest.Fixture{TB: t, Src: filepath.Join(dir, "src")}
		must(t, os.Mkdir(f.Src, 0o755))
		f.Write("foreign", []byte("readable"))
		f.Write("secret", []byte("root's"))
		f.Write("closed/inside", []byte("root's"))
		must(t, os.Chmod(filepath.Join(f.Src, "secret"), 0o600))
		must(t, os.Chmod(filepath.Join(f.Src, "closed"), 0o700))
		must(t, os.Chmod(filepath.Join(f.Src, "foreign"), 0o4755))
		f.Settle()
		bin := filepath.Join(dir, "test")
		must(t, copyFile(bin, os.Args[0]))
		cmd := exec.Command(bin, "-test.run=^(TestOrdinaryUser|TestRestoreEqualsSource|TestRestoreIntoReadOnlyFolders)$")
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), userEnv+"="+dir, "TMPDIR="+dir, "HOME="+dir)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	f := backuptest.NewFixture(t)
	if dir := os.Getenv(userEnv); dir != "" {
		f.Src = filepath.Join(dir, "src")
	} else {
		f.Write("secret", nil)
		f.Write("closed/inside", nil)
		f.Write("foreign", nil)
		must(t, os.Chmod(filepath.Join(f.Src, "secret"), 0))
		must(t, os.Chmod(filepath.Join(f.Src, "closed"), 0))
		defer func() { must(t, os.Chmod(filepath.Join(f.Src, "closed"), 0o700)) }()
		f.Settle()
	}
	s, rep := f.Backup()
	if len(rep.Failed) != 2 || !s.Partial || rep.Files != 1 || rep.New != 1 {
		t.Errorf("%+v", rep)
	}
	e, err := f.Repo.Stat(t.Context(), s, "secret")
	if err != nil || !e.Missing {
		t.Errorf("%+v, %v", e, err)
	}
	e, err = f.Repo.Stat(t.Context(), s, "closed/inside")
	if err != nil || !e.Missing {
		t.Errorf("a file in an unreadable directory must be missing, not deleted: %+v, %v", e, err)
	}
	if _, err := f.Repo.ReadFile(t.Context(), s, "secret"); !errors.Is(err, report.ErrNotExist) {
		t.Errorf("reading a file that was not saved: got %v, want ErrNotExist", err)
	}
	if _, rep = f.Backup(); len(rep.Failed) != 2 || rep.Read != 0 {
		t.Errorf("second run: %+v", rep)
	}
	out, got := f.Restore()
	if len(got.Failed) != 2 || got.Files != 1 {
		t.Errorf("restore: %+v", got)
	}
	if _, err := os.Stat(filepath.Join(out, "foreign")); err != nil {
		t.Error(err)
	}
	if os.Getenv(userEnv) == "" {
		return
	}
	if info, err := os.Stat(filepath.Join(out, "foreign")); err != nil || info.Mode() != 0o755 {
		t.Errorf("a restored file of root has mode %v, want no setuid bit (%v)", info.Mode(), err)
	}
	if len(got.NewOwners) != 1 || got.NewOwners[0].Was != "root" || !got.NewOwners[0].You || len(got.Warnings) > 0 {
		t.Errorf("new owners %+v, warnings %v", got.NewOwners, got.Warnings)
	}
}

func copyFile(dst, src string) error {
	in, err := os.Open(src)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(dst, os.O_CREATE|os.O_WRONLY, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}
