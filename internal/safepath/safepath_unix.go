//go:build unix

package safepath

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"coffer/internal/eintr"
)

func restricted() bool { return os.Geteuid() == 0 }

// errDiverges means that the kernel resolves a path differently than [lookUp] did.
var errDiverges = errors.New("the path changed while it was being opened, or leads through a special link in /proc")

// OpenDir opens a directory for reading, and returns its descriptor. Its errors do not repeat the path.
func OpenDir(dir string) (fd int, err error) { return openDir(dir, unix.O_RDONLY) }

func openDir(dir string, access int) (fd int, err error) {
	flags := access | unix.O_DIRECTORY
	if !restricted() {
		return openat(unix.AT_FDCWD, dir, flags, 0)
	}
	fd, err = open(dir, flags, 0)
	if err != nil {
		return -1, err
	}

	// A link such as /proc/PID/root does not lead where its text says, so lookUp would pick another directory.
	var opened, named unix.Stat_t
	if unix.Fstat(fd, &opened) != nil || unix.Stat(dir, &named) != nil || !sameFile(&opened, &named) {
		unix.Close(fd)
		return -1, errDiverges
	}
	return fd, nil
}

func sameFile(a, b *unix.Stat_t) bool { return a.Dev == b.Dev && a.Ino == b.Ino }

// open opens path. It refuses to follow any symlink that a non-root user could have planted.
func open(path string, flags int, perm fs.FileMode) (fd int, err error) {
	dir, name, err := lookUp(path)
	if err != nil {
		return -1, err
	}
	defer dir.close()
	return openat(dir.fd, name, flags|unix.O_NOFOLLOW, perm)
}

// OpenFile is like [os.OpenFile].
func OpenFile(path string, flag int, perm fs.FileMode) (*os.File, error) {
	if !restricted() {
		return os.OpenFile(path, flag, perm)
	}
	fd, err := open(path, flag, perm)
	if err != nil {
		return nil, pathError("open", path, err)
	}
	return os.NewFile(uintptr(fd), path), nil
}

// OpenRoot is like [os.OpenRoot].
func OpenRoot(dir string) (*os.Root, error) {
	if !restricted() {
		return os.OpenRoot(dir)
	}
	checked, err := OpenFile(dir, searchOnly|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer checked.Close()
	want, err := checked.Stat()
	if err != nil {
		return nil, err
	}

	// An os.Root cannot be made from a descriptor, so open the path again and compare the two open directories. The
	// slash ensures that a link planted in between cannot make this open a device or a FIFO.
	root, err := os.OpenRoot(dir + "/")
	if err != nil {
		return nil, err
	}
	got, err := root.Stat(".")
	if err == nil && !os.SameFile(got, want) {
		err = pathError("open", dir, errDiverges)
	}
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return root, nil
}

// CheckDir returns an error unless dir is a directory that this process may reach. The path can change right after the
// check, so callers must still access dir through this package.
func CheckDir(dir string) error {
	return pathError("open", dir, inDir(dir, func(int) error { return nil }))
}

// Mkdir is like [os.Mkdir].
func Mkdir(dir string, perm fs.FileMode) error {
	if !restricted() {
		return os.Mkdir(dir, perm)
	}
	dir = filepath.Clean(dir)
	err := inDir(filepath.Dir(dir), func(parent int) error {
		return eintr.Retry(func() error { return unix.Mkdirat(parent, filepath.Base(dir), uint32(perm.Perm())) })
	})
	return pathError("mkdir", dir, err)
}

// Remove is like [os.Remove].
func Remove(path string) error {
	if !restricted() {
		return os.Remove(path)
	}
	root, err := OpenRoot(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer root.Close()
	return root.Remove(filepath.Base(path))
}

// Resolve is like [filepath.EvalSymlinks], but the result may be absolute although path is not. Access the result
// through this package, because a user can still replace one of its components.
func Resolve(path string) (string, error) {
	if !restricted() {
		return filepath.EvalSymlinks(path)
	}
	dir, name, err := lookUp(path)
	if err != nil {
		return "", pathError("lstat", path, err)
	}
	defer dir.close()
	if _, err := dir.lstat(name); err != nil {
		return "", pathError("lstat", path, err)
	}
	return filepath.Join(dir.path, name), nil
}

// inDir calls fn with a descriptor of dir.
func inDir(dir string, fn func(fd int) error) error {
	fd, err := openDir(dir, searchOnly)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return fn(fd)
}

func pathError(op, path string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}
