//go:build unix

package osfs

import (
	"errors"
	"fmt"
	"io"

	"golang.org/x/sys/unix"

	"coffer/backup/tree"
	"coffer/internal/eintr"
)

// File is an open regular file.
type File struct{ fd int }

// InUse reports whether an error means that another program has locked the file. It is always false on Unix, where
// locks do not prevent reading.
func InUse(error) bool { return false }

// File opens a file for reading, without blocking on a FIFO and, where permitted, without updating its access time.
func (d *Dir) File(name string) (*File, error) {
	const flags = unix.O_RDONLY | unix.O_NOFOLLOW | unix.O_NONBLOCK | unix.O_CLOEXEC
	dir, err := d.acquire()
	if err != nil {
		return nil, err
	}
	defer d.release()

	if err := simulateOpen(dir, name); err != nil {
		return nil, err
	}
	fd, err := openat(dir, name, flags|noAccessTime, 0)
	if err == unix.EPERM {
		// Only the owner may open it without changing the access time.
		fd, err = openat(dir, name, flags, 0)
	}
	if err != nil {
		return nil, err
	}
	return &File{fd}, nil
}

// Create creates a file for writing, with [UnfinishedMode]. It is an error if the
// name exists.
func (d *Dir) Create(name string) (*File, error) {
	return d.write(name, unix.O_CREAT|unix.O_EXCL)
}

// Reopen opens a file previously made by Create for further writing.
func (d *Dir) Reopen(name string) (*File, error) {
	// Another user may have put a FIFO in its place.
	return d.write(name, unix.O_NONBLOCK)
}

func (d *Dir) write(name string, flags int) (*File, error) {
	dir, err := d.acquire()
	if err != nil {
		return nil, err
	}
	defer d.release()
	fd, err := openat(dir, name, unix.O_WRONLY|unix.O_NOFOLLOW|unix.O_CLOEXEC|flags, UnfinishedMode)
	if err != nil {
		return nil, err
	}
	return &File{fd}, nil
}

func (f *File) Close() error { return unix.Close(f.fd) }

func (f *File) Read(b []byte) (n int, err error) {
	if len(b) == 0 {
		return 0, nil
	}

	startWriteback(f.fd, len(b))
	n, err = eintr.RetryInt(func() (int, error) { return unix.Read(f.fd, b) })
	if err != nil {
		return 0, fmt.Errorf("reading: %w", err)
	}
	if n == 0 {
		return 0, io.EOF
	}
	return n, nil
}

func (f *File) ReadAt(b []byte, off int64) (n int, err error) {
	for n < len(b) {
		k, err := eintr.RetryInt(func() (int, error) { return unix.Pread(f.fd, b[n:], off+int64(n)) })
		if err != nil {
			return n, fmt.Errorf("reading: %w", err)
		}
		if k == 0 {
			return n, io.EOF
		}
		n += k
	}
	return n, nil
}

func (f *File) Seek(off int64, whence int) (int64, error) {
	at, err := unix.Seek(f.fd, off, whence)
	if err != nil {
		return at, fmt.Errorf("seeking: %w", err)
	}
	return at, nil
}

// WriteAt implements [io.WriterAt].
func (f *File) WriteAt(b []byte, off int64) (done int, err error) {
	for done < len(b) {
		n, err := eintr.RetryInt(func() (int, error) { return unix.Pwrite(f.fd, b[done:], off+int64(done)) })
		if err != nil {
			return done, fmt.Errorf("writing: %w", err)
		}
		done += n
	}
	return done, nil
}

func (f *File) Truncate(size int64) error { return unix.Ftruncate(f.fd, size) }

// Sync writes the content to the disk.
func (f *File) Sync() error { return unix.Fsync(f.fd) }

// Flush returns the write errors that a file system reports only when a file is closed, as NFS and FUSE may. The file
// stays open, because Flush closes a second descriptor. It does not wait for the disk.
func (f *File) Flush() error {
	second, err := unix.FcntlInt(uintptr(f.fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return err
	}
	return unix.Close(second)
}

// Stat describes the file as [Dir.Stat] does, without its name.
func (f *File) Stat(e *tree.Entry) error {
	var st unix.Stat_t
	if err := unix.Fstat(f.fd, &st); err != nil {
		return err
	}
	*e = tree.Entry{}
	fill(e, &st)
	return nil
}

// Inode returns the file's inode number, or 0 if it has been unlinked.
func (f *File) Inode() uint64 {
	var st unix.Stat_t
	if unix.Fstat(f.fd, &st) != nil || st.Nlink == 0 {
		return 0
	}
	return uint64(st.Ino)
}

// Details adds the extended attributes, and the mark of [IsInert] if it applies. e must have its type and mode.
func (f *File) Details(e *tree.Entry) (err error) {
	e.Xattrs, err = xattrs(f.fd)
	if ignoresPrivileges(f.fd, e) {
		MarkInert(e)
	}
	return err
}

// Holes returns the holes of a sparse file, or only the longest if there are too many, and rewinds the file. It
// returns none on file systems that may report data as a hole.
func (f *File) Holes(size int64) ([]tree.Hole, error) {
	found := f.seekHoles(size)

	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	if len(found) > 0 && !knowsHoles(f.fd) {
		return nil, nil
	}
	return found, nil
}

// seekHoles asks the file system for the holes in the first size bytes. After an error, the rest counts as data.
func (f *File) seekHoles(size int64) []tree.Hole {
	var found holes
	for hole := int64(0); hole < size; {
		data, err := unix.Seek(f.fd, hole, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			// The hole reaches to the end.
			data = size
		} else if err != nil {
			break
		}

		data = min(data, size)
		if data > hole {
			found.add(hole, data-hole)
		}
		if data == size {
			break
		}

		hole, err = unix.Seek(f.fd, data, unix.SEEK_HOLE)
		if err != nil || hole <= data {
			break
		}
	}
	return found.list
}

// NextData returns the offset of the first data at or after off, or -1 if there is none. It returns off if the file
// system cannot report holes reliably.
func (f *File) NextData(off int64) int64 {
	if !knowsHoles(f.fd) {
		return off
	}
	at, err := unix.Seek(f.fd, off, unix.SEEK_DATA)
	switch {
	case errors.Is(err, unix.ENXIO):
		return -1
	case err != nil:
		return off
	}
	return at
}

// SetSparse marks a new file as sparse on Windows. It does nothing on Unix, where unwritten ranges take no space anyway.
func (f *File) SetSparse() {}
