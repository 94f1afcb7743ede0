//go:build unix

package backup

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/backup/internal/chunk"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/tree"
	"coffer/test/testfiles"
)

// describe returns the files below dir, without those that restores have replaced.
func describe(tb testing.TB, dir string) map[string]string {
	return testfiles.Describe(tb, dir, "", "/"+restore.Replaced)
}

// same compares two trees.
func same(tb testing.TB, got, want string) {
	tb.Helper()
	testfiles.WantEqual(tb, describe(tb, got), describe(tb, want))
}

func (f *fixture) restore(opts ...func(*restore.Options)) (string, report.Report) {
	f.tb.Helper()
	s, err := latest(context.Background(), f.repo, "")
	if err != nil {
		f.tb.Fatal(err)
	}
	o := restore.Options{To: filepath.Join(f.tb.TempDir(), "out")}
	for _, fn := range opts {
		fn(&o)
	}
	rep, err := f.repo.Restore(context.Background(), s, o)
	if err != nil {
		f.tb.Fatal(err)
	}
	return o.To, rep
}

var must = testfiles.Must

// writeAllFileTypes makes everything that a file system can contain. As root, it also makes devices and foreign
// owners.
func (f *fixture) writeAllFileTypes() {
	tb := f.tb
	p := func(name string) string { return filepath.Join(f.src, name) }
	f.fill()
	f.write("name \xff\xfe\n\t\"'$`\\", []byte("not UTF-8"))
	f.write(strings.Repeat("n", 255), []byte("long name"))
	f.write("setuid", []byte("mode"))
	must(tb, os.Chmod(p("setuid"), 0o755|os.ModeSetuid))
	f.write("secret", []byte("mode 0"))
	must(tb, os.Symlink("../does not\xffexist", p("symlink")))
	must(tb, os.Symlink("/", p("symlink to root")))
	must(tb, unix.Mkfifo(p("fifo"), 0o622))
	must(tb, os.Link(p("large"), p("dir1/hard link")))
	must(tb, os.Link(p("large"), p("zz hard link")))
	must(tb, os.Link(p("symlink"), p("zz symlink")))
	must(tb, os.Link(p("fifo"), p("dir1/fifo")))
	must(tb, os.Mkdir(p("empty dir"), 0o711))
	must(tb, os.Mkdir(p("sticky"), 0o755))
	must(tb, os.Chmod(p("sticky"), 0o777|os.ModeSticky|os.ModeSetgid))
	sparse, err := os.Create(p("sparse"))
	must(tb, err)
	for _, at := range []int64{1 << 20, 3 << 20, 3<<20 + 4096} {
		_, err = sparse.WriteAt(random(uint64(at), 5000), at)
		must(tb, err)
	}
	must(tb, sparse.Truncate(8<<20))
	must(tb, sparse.Close())
	all, err := os.Create(p("all hole"))
	must(tb, err)
	must(tb, all.Truncate(1<<20))
	must(tb, all.Close())
	for _, x := range []string{"user.small", "user.empty"} {
		must(tb, unix.Setxattr(p("text"), x, random(7, 100*(len(x)-10)), 0))
	}
	must(tb, unix.Setxattr(p("sticky"), "user.dir", []byte("x"), 0))
	acl := []byte("\x02\x00\x00\x00\x01\x00\x06\x00\xff\xff\xff\xff\x02\x00\x04\x00\x01\x00\x00\x00\x04\x00\x04\x00\xff\xff\xff\xff\x10\x00\x06\x00\xff\xff\xff\xff\x20\x00\x04\x00\xff\xff\xff\xff")
	must(tb, unix.Setxattr(p("dir2"), "system.posix_acl_access", bytes.Replace(acl, []byte("\x01\x00\x06"), []byte("\x01\x00\x07"), 1), 0))
	must(tb, unix.Setxattr(p("dir2/file2"), "system.posix_acl_access", acl, 0))
	if os.Getuid() == 0 {
		must(tb, unix.Mknod(p("null"), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))))
		must(tb, unix.Mknod(p("disk"), unix.S_IFBLK|0o600, int(unix.Mkdev(7, 300))))
		for i, name := range []string{"text", "fifo", "symlink", "empty dir", "null"} {
			must(tb, os.Lchown(p(name), 1000+i, 2000+i))
		}
		must(tb, unix.Setxattr(p("text"), "security.capability", []byte("\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"), 0))
		must(tb, unix.Lsetxattr(p("symlink"), "trusted.link", []byte("t"), 0))
	}
	f.deep()
	for _, name := range []string{"text", "symlink", "fifo", "dir2", "empty dir", "dir1/file1"} {
		ts := []unix.Timespec{{Sec: 1, Nsec: 1}, {Sec: -86400 * 365 * 30, Nsec: 123456789}}
		must(tb, unix.UtimesNanoAt(unix.AT_FDCWD, p(name), ts, unix.AT_SYMLINK_NOFOLLOW))
	}
	must(tb, os.Chmod(p("secret"), 0o400))
}

// deep makes a path that is longer than system calls accept.
func (f *fixture) deep() {
	d, err := osfs.Open(f.src)
	must(f.tb, err)
	defer d.Close()
	for range 40 {
		name := strings.Repeat("d", 200)
		must(f.tb, d.Mkdir(name))
		d, err = d.Dir(name)
		must(f.tb, err)
		must(f.tb, d.Chmod(0o755))
	}
	file, err := d.Create("bottom")
	must(f.tb, err)
	_, err = file.WriteAt([]byte("deep"), 0)
	must(f.tb, err)
	must(f.tb, file.Close())
	must(f.tb, d.Apply("bottom", &tree.Entry{Type: tree.File, Mode: 0o640, UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}))
}

// A restore returns every byte and attribute of the source, with the cache and with the key alone.
func TestRestoreEqualsSource(t *testing.T) {
	f := newFixture(t)
	f.writeAllFileTypes()
	f.settle()
	if _, rep := f.backup(); len(rep.Failed)+len(rep.Warnings) > 0 {
		t.Errorf("backup: failed %v, warnings %v", rep.Failed, rep.Warnings)
	}
	out, rep := f.restore(func(o *restore.Options) { o.Verify = true })
	if len(rep.Failed)+len(rep.Warnings) > 0 {
		t.Errorf("restore: failed %v, warnings %v", rep.Failed, rep.Warnings)
	}
	same(t, out, f.src)
	f.loseCache()
	if _, rep := f.backup(); rep.Read != 0 {
		t.Errorf("%d bytes were read again", rep.Read)
	}
	out, _ = f.restore()
	same(t, out, f.src)
	// Restoring again to the same place writes nothing.
	if _, rep := f.restore(func(o *restore.Options) { o.To = out }); rep.Read != 0 || len(rep.Failed) > 0 {
		t.Errorf("second restore read %d bytes, failed %v", rep.Read, rep.Failed)
	}
	same(t, out, f.src)
}

func TestRestorePaths(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.backup()
	out, _ := f.restore(func(o *restore.Options) { o.Paths = []string{"/dir1", "dir2/file2"}; o.Exclude = []string{"file8"} })
	got := slices.Sorted(func(yield func(string) bool) {
		for p := range describe(t, out) {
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
	out, _ = f.restore(func(o *restore.Options) { o.Paths = []string{"dir1"}; o.Strip = true })
	same(t, out, filepath.Join(f.src, "dir1"))
	saved, err := os.Stat(filepath.Join(f.src, "dir1"))
	must(t, err)
	out = filepath.Join(out, "copy") // a new folder also gets the attributes
	f.restore(func(o *restore.Options) { o.To, o.Paths, o.Strip = out, []string{"dir1"}, true })
	if got, err := os.Stat(out); err != nil || got.Mode() != saved.Mode() || !got.ModTime().Equal(saved.ModTime()) {
		t.Errorf("the copy of a folder: %v, %v", got, err)
	}
	s, _ := latest(t.Context(), f.repo, "")
	_, err = f.repo.Restore(t.Context(), s, restore.Options{To: out, Paths: []string{"none"}})
	if !errors.Is(err, report.ErrNotExist) {
		t.Errorf("a path that is not there: %v", err)
	}
}

// A symlink in the target must not lead a restore out of the target.
func TestRestoreStaysInside(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.backup()
	outside, out := t.TempDir(), t.TempDir()
	must(t, os.Symlink(outside, filepath.Join(out, "dir1")))
	must(t, os.WriteFile(filepath.Join(outside, "victim"), []byte("old"), 0o644))
	must(t, os.Symlink(filepath.Join(outside, "victim"), filepath.Join(out, "text")))
	f.restore(func(o *restore.Options) { o.To = out })
	same(t, out, f.src)
	left, err := os.ReadDir(outside)
	if b, _ := os.ReadFile(filepath.Join(outside, "victim")); err != nil || len(left) != 1 || string(b) != "old" {
		t.Errorf("the restore wrote outside its target: %v, %q", left, b)
	}
}

// If the target has a setgid bit, new files get its group. A restore must still set their own groups.
func TestRestoreIntoSetgid(t *testing.T) {
	f := newFixture(t)
	f.write("dir/sub/file", []byte("content"))
	f.backup()
	to := t.TempDir()
	if os.Geteuid() == 0 { // a user who is not root can only set their own groups
		must(t, os.Chown(to, 0, 12345))
	}
	must(t, os.Chmod(to, 0o755|fs.ModeSetgid))
	s, err := latest(t.Context(), f.repo, "")
	must(t, err)
	rep, err := f.repo.Restore(t.Context(), s, restore.Options{To: to})
	must(t, err)
	if len(rep.Failed)+len(rep.Warnings) > 0 {
		t.Errorf("%+v", rep)
	}
	want, got := describe(t, f.src), describe(t, to)
	if len(want) != 3 {
		t.Errorf("the source is %q", want)
	}
	for p, w := range want {
		if got[p] != w {
			t.Errorf("%s is %s, want %s", p, got[p], w)
		}
	}
}

// TestFileNamedLikeItsFolder backs up the folder /x, which contains only the file /x/x. The snapshot must count as a backup
// of the folder /x, and not of a file with that path.
func TestFileNamedLikeItsFolder(t *testing.T) {
	f := newFixture(t)
	f.write(f.src, nil)
	s, _ := f.backup()
	s, err := withID(t.Context(), f.repo, s.ID)
	must(t, err)
	if at := s.TopDir(); at != f.src {
		t.Errorf("%s was at %s", f.src, at)
	}
}

func TestVerifyLargerChunks(t *testing.T) {
	f := newFixture(t)
	f.write("file", random(1, 1000))
	f.backup()
	f.conf.Format.Chunk = chunk.Params{Min: 64, Normal: 64, Max: 80, Candidate: 1}
	f.reopen()
	if _, got := f.restore(func(o *restore.Options) { o.Verify = true }); len(got.Failed) > 0 {
		t.Error(got.Failed)
	}
}
