package restore

import (
	"path/filepath"
	"testing"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"coffer/backup/internal/scan"
	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/test/need"
	"coffer/test/testmount"
	"coffer/test/testuser"
)

const userMountFlags = unix.MS_NOSUID | unix.MS_NODEV

func mountNew(t *testing.T, flags uintptr) string {
	dir := t.TempDir()
	must(t, testmount.Mount("none", dir, "tmpfs", flags, "mode=755"))
	t.Cleanup(func() { must(t, testmount.Unmount(dir, testmount.Detach)) })
	return dir
}

// privilegesIn returns the number of files in dir that give their user more rights.
func privilegesIn(t *testing.T, dir string) (n int) {
	d, err := osfs.Open(dir)
	must(t, err)
	defer d.Close()
	names, err := d.Names()
	must(t, err)
	for _, name := range names {
		var e tree.Entry
		must(t, d.Stat(name, &e))
		must(t, d.Details(name, &e))
		openDevice := e.Type == tree.CharDevice && (e.UID != 0 || e.Mode&0o077 != 0)
		if osfs.Privileged(&e) || openDevice {
			n++
		}
	}
	return n
}

// Ben mounts a disk on which he has chosen the owners and modes. Root's restore must not make them effective.
func TestInertPrivilegesStayInert(t *testing.T) {
	need.Mounts(t)
	const forged = 5
	for _, tt := range []struct {
		name       string
		from, to   uintptr
		savedEarly bool // the previous snapshot lacks the marks, and the files have not changed since
		want       int
	}{
		{name: "from nosuid", from: userMountFlags},
		{name: "unchanged since an unmarked backup", from: userMountFlags, savedEarly: true},
		{name: "back to nosuid", from: userMountFlags, to: userMountFlags, want: forged},
		{name: "ordinary disk", want: forged},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			f.dir = mountNew(t, 0)
			testuser.Shell(t, f.dir, `echo x | tee setuid setgid capable; chmod 4755 setuid; ln setuid link; chmod 2755 setgid
				mknod -m 666 null c 1 3; chown 54321 null`)
			netBind := append([]byte{1, 0, 0, 2, 0, 4}, make([]byte, 14)...)
			must(t, unix.Setxattr(filepath.Join(f.dir, "capable"), "security.capability", netBind, 0))

			options := scan.Options{Path: f.dir, Log: zap.NewNop()}
			if tt.savedEarly {
				// A file that has changed just before a backup is saved without its ctime, so the next one reads it again.
				for {
					f.backup()
					options.Parent = &f.saved.Root
					again, err := scan.Run(t.Context(), f.st, options)
					must(t, err)
					if again.Report.Read == 0 {
						break
					}
				}
			}
			must(t, testmount.Mount("", f.dir, "", testmount.Remount|tt.from, ""))
			var err error
			f.saved, err = scan.Run(t.Context(), f.st, options)
			must(t, err)

			to := mountNew(t, tt.to)
			rep, err := f.tryRestore(to)
			must(t, err)
			if got := privilegesIn(t, to); got != tt.want || len(rep.Warnings) != forged-tt.want || len(rep.Failed) > 0 {
				t.Errorf("%d files have privileges, want %d; warnings %v, failed %v", got, tt.want, rep.Warnings, rep.Failed)
			}
		})
	}
}
