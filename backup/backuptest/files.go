//go:build linux || darwin

package backuptest

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/test/testfiles"
)

// WriteAllFileTypes makes everything that a file system can contain. As root, it also makes devices and foreign
// owners.
func (f *Fixture) WriteAllFileTypes() {
	tb := f.TB
	p := func(name string) string { return filepath.Join(f.Src, name) }

	f.WriteFiles()
	f.Write("name \xff\xfe\n\t\"'$`\\", []byte("not UTF-8"))
	f.Write(strings.Repeat("n", 255), []byte("long name"))
	f.Write("setuid", []byte("mode"))
	testfiles.Must(tb, os.Chmod(p("setuid"), 0o755|os.ModeSetuid))
	f.Write("secret", []byte("mode 0"))

	testfiles.Must(tb, os.Symlink("../does not\xffexist", p("symlink")))
	testfiles.Must(tb, os.Symlink("/", p("symlink to root")))
	testfiles.Must(tb, unix.Mkfifo(p("fifo"), 0o622))
	testfiles.Must(tb, os.Link(p("large"), p("dir1/hard link")))
	testfiles.Must(tb, os.Link(p("large"), p("zz hard link")))
	testfiles.Must(tb, os.Link(p("symlink"), p("zz symlink")))
	testfiles.Must(tb, os.Link(p("fifo"), p("dir1/fifo")))

	testfiles.Must(tb, os.Mkdir(p("empty dir"), 0o711))
	testfiles.Must(tb, os.Mkdir(p("sticky"), 0o755))
	testfiles.Must(tb, os.Chmod(p("sticky"), 0o777|os.ModeSticky|os.ModeSetgid))

	sparse, err := os.Create(p("sparse"))
	testfiles.Must(tb, err)
	for _, at := range []int64{1 << 20, 3 << 20, 3<<20 + 4096} {
		_, err = sparse.WriteAt(Random(uint64(at), 5000), at)
		testfiles.Must(tb, err)
	}
	testfiles.Must(tb, sparse.Truncate(8<<20))
	testfiles.Must(tb, sparse.Close())

	all, err := os.Create(p("all hole"))
	testfiles.Must(tb, err)
	testfiles.Must(tb, all.Truncate(1<<20))
	testfiles.Must(tb, all.Close())

	for _, x := range []string{"user.small", "user.empty"} {
		testfiles.Must(tb, unix.Setxattr(p("text"), x, Random(7, 100*(len(x)-10)), 0))
	}
	testfiles.Must(tb, unix.Setxattr(p("sticky"), "user.dir", []byte("x"), 0))
	acl := []byte("\x02\x00\x00\x00\x01\x00\x06\x00\xff\xff\xff\xff\x02\x00\x04\x00\x01\x00\x00\x00\x04\x00\x04\x00\xff\xff\xff\xff\x10\x00\x06\x00\xff\xff\xff\xff\x20\x00\x04\x00\xff\xff\xff\xff")
	testfiles.Must(tb, unix.Setxattr(p("dir2"), "system.posix_acl_access", bytes.Replace(acl, []byte("\x01\x00\x06"), []byte("\x01\x00\x07"), 1), 0))
	testfiles.Must(tb, unix.Setxattr(p("dir2/file2"), "system.posix_acl_access", acl, 0))

	if os.Getuid() == 0 {
		testfiles.Must(tb, unix.Mknod(p("null"), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))))
		testfiles.Must(tb, unix.Mknod(p("disk"), unix.S_IFBLK|0o600, int(unix.Mkdev(7, 300))))
		for i, name := range []string{"text", "fifo", "symlink", "empty dir", "null"} {
			testfiles.Must(tb, os.Lchown(p(name), 1000+i, 2000+i))
		}
		testfiles.Must(tb, unix.Setxattr(p("text"), "security.capability", []byte("\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"), 0))
		testfiles.Must(tb, unix.Lsetxattr(p("symlink"), "trusted.link", []byte("t"), 0))
	}

	f.deep()
	for _, name := range []string{"text", "symlink", "fifo", "dir2", "empty dir", "dir1/file1"} {
		ts := []unix.Timespec{{Sec: 1, Nsec: 1}, {Sec: -86400 * 365 * 30, Nsec: 123456789}}
		testfiles.Must(tb, unix.UtimesNanoAt(unix.AT_FDCWD, p(name), ts, unix.AT_SYMLINK_NOFOLLOW))
	}
	testfiles.Must(tb, os.Chmod(p("secret"), 0o400))
}

// deep makes a path that is longer than system calls accept.
func (f *Fixture) deep() {
	d, err := osfs.Open(f.Src)
	testfiles.Must(f.TB, err)
	defer d.Close()
	for range 40 {
		name := strings.Repeat("d", 200)
		testfiles.Must(f.TB, d.Mkdir(name))
		d, err = d.Dir(name)
		testfiles.Must(f.TB, err)
		testfiles.Must(f.TB, d.Chmod(0o755))
	}
	file, err := d.Create("bottom")
	testfiles.Must(f.TB, err)
	_, err = file.WriteAt([]byte("deep"), 0)
	testfiles.Must(f.TB, err)
	testfiles.Must(f.TB, file.Close())
	testfiles.Must(f.TB, d.Apply("bottom", &tree.Entry{Type: tree.File, Mode: 0o640, UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}))
}
