//go:build unix

package safepath

import (
	"io/fs"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"coffer/internal/eintr"
)

// maxLinks is the number of symlinks that Linux follows in one path.
const maxLinks = 40

// directory is an open directory on the way to a file.
type directory struct {
	fd      int
	path    string // without symlinks
	stat    unix.Stat_t
	movable bool // another user could have renamed this directory or one above it

	// The owner of "/" controls every path anyway. It differs from root in a user namespace that does not map the
	// real root.
	systemOwner uint32
}

// lookUp resolves path, following only trusted symlinks, and returns its open parent directory and its final
// component, which need not exist. Another process could replace that component with a symlink afterwards, so the
// caller must open it with O_NOFOLLOW. The caller must also close the directory.
func lookUp(path string) (dir *directory, name string, err error) {
	if path == "" {
		return nil, "", unix.ENOENT
	}
	if !filepath.IsAbs(path) {
		// Unlike os.Getwd, this never returns $PWD, which may contain symlinks.
		cwd, err := unix.Getwd()
		if err != nil {
			return nil, "", err
		}
		path = cwd + "/" + path
	}

	dir = &directory{fd: -1}
	name, err = dir.walk(path)
	if err != nil {
		dir.close()
		return nil, "", err
	}
	return dir, name, nil
}

// walk resolves an absolute path one component at a time, following only trusted symlinks. It returns the final
// component and leaves d open on that component's parent directory.
func (d *directory) walk(path string) (string, error) {
	for links := 0; links <= maxLinks; {
		if filepath.IsAbs(path) {
			if err := d.enterTop(); err != nil {
				return "", err
			}
		}
		name, rest, more := strings.Cut(strings.TrimLeft(path, "/"), "/")
		if name == "" {
			return ".", nil
		}
		rest = strings.TrimLeft(rest, "/")

		// If the name cannot be examined, opening it reports the error.
		entry, err := d.lstat(name)
		switch {
		case err == nil && entry.Mode&unix.S_IFMT == unix.S_IFLNK:
			path, err = d.readTrustedLink(name, entry.Uid)
			if more {
				path += "/" + rest
			}
			links++
		case more:
			err = d.enter(name)
			path = rest
		default:
			return name, nil
		}
		if err != nil {
			return "", err
		}
	}
	return "", unix.ELOOP
}

// readTrustedLink returns the target of the named symlink in d, given the user ID that owns the link. It returns a
// [LinkError] if a user other than root could have planted the link. Checking and reading the link in separate steps
// is safe, because only root can replace a link that passes the check.
func (d *directory) readTrustedLink(name string, owner uint32) (string, error) {
	buf := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(d.fd, name, buf)
	if err != nil {
		return "", err
	}
	target := string(buf[:n])

	if !d.trusts(owner) || !d.trusts(d.stat.Uid) || d.shared() || d.movable {
		return "", &LinkError{Link: filepath.Join(d.path, name), Target: target}
	}
	if target == "" {
		return "", unix.ENOENT
	}
	return target, nil
}

func (d *directory) trusts(uid uint32) bool { return uid == 0 || uid == d.systemOwner }

// shared reports whether users other than its owner may create entries in d.
func (d *directory) shared() bool { return d.stat.Mode&0o022 != 0 }

// enterTop moves d to "/".
func (d *directory) enterTop() error {
	if err := d.moveTo(unix.AT_FDCWD, "/"); err != nil {
		return err
	}
	d.path = "/"
	d.movable = false
	d.systemOwner = d.stat.Uid
	return nil
}

// enter moves d to one of its subdirectories. It fails if name is a symlink.
func (d *directory) enter(name string) error {
	// In a sticky directory such as /tmp, users can rename only their own entries, which are not trusted anyway.
	sticky := d.stat.Mode&unix.S_ISVTX != 0
	d.movable = d.movable || !d.trusts(d.stat.Uid) || (d.shared() && !sticky)
	d.path = filepath.Join(d.path, name)
	return d.moveTo(d.fd, name)
}

func (d *directory) moveTo(parent int, name string) error {
	fd, err := openat(parent, name, searchOnly|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	d.close()
	d.fd = fd
	return eintr.Retry(func() error { return unix.Fstat(fd, &d.stat) })
}

func (d *directory) lstat(name string) (st unix.Stat_t, err error) {
	err = eintr.Retry(func() error { return unix.Fstatat(d.fd, name, &st, unix.AT_SYMLINK_NOFOLLOW) })
	return st, err
}

func (d *directory) close() {
	if d.fd >= 0 {
		unix.Close(d.fd)
	}
}

func openat(dir int, name string, flags int, perm fs.FileMode) (fd int, err error) {
	err = eintr.Retry(func() error {
		fd, err = unix.Openat(dir, name, flags|unix.O_CLOEXEC, uint32(perm.Perm()))
		return err
	})
	return fd, err
}
