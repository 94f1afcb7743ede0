package folder

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"
	"unsafe"

	"coffer/internal/safepath"
	"coffer/upstream"
	"coffer/upstream/layout"
	"coffer/upstream/parity"
)

// A bad sector and a pulled cable produce the same error, and stat cannot tell them apart, because the kernel answers
// it from its cache. So a read error counts as damage only if the disk can still read another file past the cache.
//
// The page cache also magnifies damage: one bad sector can fail a megabyte of buffered reads. A file therefore switches
// to direct reads at its first error.

const (
	blockSize  = parity.BlockSize
	directSize = 1 << 20 // the largest direct read

	maxProbeFiles = 4 // files that may fail before the disk counts as unavailable

	// badBlockTTL is how long to avoid rereading a bad block, since each attempt can take seconds and wears the disk
	// further.
	badBlockTTL = 10 * time.Minute
)

// objectFile is the open file of an object, and implements [parity.File]. It stays usable after its Backend is closed,
// and is not safe for concurrent use.
type objectFile struct {
	*os.File
	backend *Backend
	path    string // below the folder
	stat    fs.FileInfo
	direct  *os.File // bypasses the cache; nil until a read fails
}

func (o *objectFile) Length() int64 { return o.stat.Size() }

func (o *objectFile) Close() error {
	if o.direct != nil && o.direct != o.File {
		_ = o.direct.Close() // read-only, so nothing can be lost
	}
	return o.File.Close()
}

// ReadAt returns [upstream.ErrDamaged] at a bad sector, and [upstream.ErrDiskFailed] if the whole disk fails.
func (o *objectFile) ReadAt(p []byte, off int64) (n int, err error) {
	bad := o.backend.health.bad.of(o.path, o.stat)
	if o.direct == nil && len(bad) == 0 {
		n, err = o.File.ReadAt(p, off)
		if !isAnyOf(err, mediaErrors) {
			return n, folderError(err)
		}
	}
	if o.direct == nil {
		o.direct = bypassCache(o.File)
	}

	// Read large pieces that end before the next known bad block. After an error, read single blocks to find its place.
	step := directSize
	for n < len(p) {
		at := off + int64(n)
		start := at - at%blockSize
		if slices.Contains(bad, start) {
			return n, o.damaged(start, errKnownBad)
		}

		end := min(start+int64(step), off+int64(len(p)))
		if next, _ := slices.BinarySearch(bad, start); next < len(bad) {
			end = min(end, bad[next])
		}

		m, err := readDirect(o.direct, p[n:end-off], at)
		n += m
		switch {
		case err == nil:
		case !isAnyOf(err, mediaErrors):
			return n, folderError(err)
		case step > blockSize:
			step = blockSize
			if !o.backend.diskResponds(o.path) {
				return n, o.backend.diskFailed(err)
			}
		case !o.backend.diskResponds(o.path):
			return n, o.backend.diskFailed(err)
		default:
			o.backend.health.bad.add(o.path, o.stat, start)
			o.backend.health.records.Report(o.path)
			return n, o.damaged(start, err)
		}
	}
	return n, nil
}

var errKnownBad = errors.New("an earlier read failed")

func (o *objectFile) damaged(off int64, cause error) error {
	return fmt.Errorf("%w: the disk cannot read the sector at offset %d: %w", upstream.ErrDamaged, off, cause)
}

func (b *Backend) diskFailed(cause error) error {
	return fmt.Errorf("folder %s: %w: %w", b.dir, upstream.ErrDiskFailed, cause)
}

// readDirect is like ReadAt for a file opened for direct I/O by bypassCache, which requires aligned offsets, lengths
// and buffers.
func readDirect(file *os.File, p []byte, off int64) (int, error) {
	skip := int(off % blockSize)
	size := (skip + len(p) + blockSize - 1) / blockSize * blockSize
	buffer := make([]byte, size+blockSize)
	misaligned := int(uintptr(unsafe.Pointer(&buffer[0])) % blockSize)
	buffer = buffer[(blockSize-misaligned)%blockSize:][:size]

	// At the end of the file, ReadAt continues at an unaligned offset, which may fail although all bytes have arrived.
	read, err := file.ReadAt(buffer, off-int64(skip))
	n := copy(p, buffer[min(skip, read):read])
	if n == len(p) {
		return n, nil
	}
	return n, err
}

// openRootAgain returns a new handle for the backend's directory. It works even after b is closed, because open readers
// may still need to diagnose and repair read errors. It fails if the path now leads to a different directory, as after
// a remount, which would make the diagnosis meaningless.
func (b *Backend) openRootAgain() (*os.Root, error) {
	root, err := b.root.OpenRoot(".")
	if !errors.Is(err, fs.ErrClosed) {
		return root, err
	}

	root, err = safepath.OpenRoot(b.dir)
	if err != nil {
		return nil, err
	}
	if stat, err := root.Stat("."); err != nil || b.rootStat == nil || !os.SameFile(stat, b.rootStat) {
		return nil, errors.Join(errors.New("another folder is at this path now"), err, root.Close())
	}
	return root, nil
}

// diskResponds reports whether the disk as a whole still works after a read error, which distinguishes a bad sector from a
// disconnected disk. It tries to read a few other files, bypassing the page cache. failed is the path of the file
// that had the error.
func (b *Backend) diskResponds(failed string) bool {
	root, err := b.openRootAgain()
	if err != nil {
		return false
	}
	defer root.Close()

	// Some file systems store small files inside their cached metadata, so these are used only if there are no others.
	var large []string
	small := []string{layout.Marker, b.form.TargetFile()}
	read := func(dir string) ([]fs.DirEntry, error) {
		entries, _ := fs.ReadDir(root.FS(), dir[:len(dir)-1]) // a damaged directory only hides some candidates
		return entries, nil
	}
	for _, prefix := range []string{"repo/", "s3/"} {
		_ = b.form.List(context.Background(), prefix, "", 1, read, func(i upstream.Info) error {
			if len(large) == maxProbeFiles {
				return fs.SkipAll
			}
			p := b.form.Path(i.Name)
			if i.Size > blockSize && p != failed && !b.health.bad.has(p) {
				large = append(large, p)
			} else if len(small) < maxProbeFiles {
				small = append(small, p)
			}
			return nil
		})
	}

	if len(large) == 0 {
		return slices.ContainsFunc(small, func(p string) bool { return p != failed && canRead(root, p) })
	}
	return slices.ContainsFunc(large, func(p string) bool { return canRead(root, p) })
}

// canRead reports whether the first or the second block of a file can be read from the disk itself.
func canRead(root *os.Root, p string) bool {
	file, err := root.OpenFile(p, os.O_RDONLY|noFollow, 0)
	if err != nil {
		return false
	}
	o := objectFile{File: file, direct: bypassCache(file)}
	defer o.Close()

	return slices.ContainsFunc([]int64{0, blockSize}, func(off int64) bool {
		_, err := readDirect(o.direct, make([]byte, 1), off)
		return err == nil
	})
}

// badBlocks remembers the unreadable blocks of files, by path.
type badBlocks struct {
	mu    sync.Mutex
	files map[string]badFile
}

type badFile struct {
	stat    fs.FileInfo
	offsets []int64 // sorted
	expires time.Time
}

// of returns the sorted offsets of the bad blocks of a file. The caller must not change them.
func (b *badBlocks) of(p string, stat fs.FileInfo) []int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	file, ok := b.files[p]
	if ok && (time.Now().After(file.expires) || !os.SameFile(file.stat, stat)) {
		delete(b.files, p)
		return nil
	}
	return file.offsets
}

func (b *badBlocks) has(p string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Now().Before(b.files[p].expires)
}

func (b *badBlocks) add(p string, stat fs.FileInfo, off int64) {
	offsets := append(slices.Clone(b.of(p, stat)), off)
	slices.Sort(offsets)

	b.mu.Lock()
	defer b.mu.Unlock()
	if b.files == nil {
		b.files = make(map[string]badFile)
	}
	b.files[p] = badFile{stat: stat, offsets: offsets, expires: time.Now().Add(badBlockTTL)}
}

// forget discards the bad blocks recorded for a file. Call it when the file is replaced, because the new one may get
// the same inode number.
func (b *badBlocks) forget(p string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.files, p)
}
