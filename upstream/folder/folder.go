// Package folder implements a backend that stores objects as files in a directory, in the format of package layout.
//
// Each object is written to a temporary file, synced and renamed into place, with extra precautions on file systems
// that have no journal (barrier.go). A marker file distinguishes a backend from the empty mount point of an absent
// disk. The package also repairs bad sectors with parity (sector.go, parity.go) and keeps a reserve, a file whose
// space is released so that objects can still be deleted on a full disk (reserve.go).
package folder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"coffer/internal/disk"
	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/internal/safepath"
	"coffer/upstream"
	"coffer/upstream/layout"
	"coffer/upstream/parity"
)

const (
	tmpAge   = 24 * time.Hour     // age at which temporary files are removed
	partsAge = 7 * 24 * time.Hour // age at which unfinished uploads are removed
)

// Backend is an [upstream.ObjectBackend] in a directory, which several processes may share. It never follows symlinks
// out of the directory, and sets no deadlines because system calls cannot be canceled.
type Backend struct {
	dir   string
	root  *os.Root
	form  layout.Form
	tmp   *os.File // .coffer/tmp
	locks locks
	dirs  dirs
	swept atomic.Int64 // time of the last sweep, Unix seconds

	health   *health
	rootStat fs.FileInfo // see openRootAgain; nil if unknown

	reserved atomic.Bool // the reserve is complete

	noJournal bool        // the file system needs the steps in barrier.go
	flushing  sync.Mutex  // held during a barrier
	flushed   atomic.Bool // no object was renamed since the last barrier began
}

// Create opens dir as a backend, first creating it, its parents and the files of an empty backend as needed.
func Create(dir string) (*Backend, error) {
	if dir == "" {
		return nil, errors.New("creating a folder: no path given")
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("creating folder %s: %w", dir, folderError(err))
	}

	// If the disk is not mounted, the objects would end up on the file system underneath the mount point.
	if point := disk.MissingMount(dir, "/etc/fstab"); point != "" {
		return nil, errhint.With(fmt.Errorf("%s is not mounted: %w", point, upstream.ErrUnavailable), "mount "+point)
	}

	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("creating folder %s: %w", dir, folderError(err))
	}
	return open(dir, modeCreate, new(health))
}

// Open opens the backend in the folder dir. If there is none, for example because its
// disk is not mounted, it creates nothing and returns [fs.ErrNotExist].
func Open(dir string) (*Backend, error) { return open(dir, modeWrite, new(health)) }

// notMountedError is the error for a folder that is not a backend. It contains the path.
type notMountedError string

func (e notMountedError) Error() string {
	return fmt.Sprintf("folder %s is not mounted, or was never set up", string(e))
}

func (notMountedError) Is(target error) bool { return target == fs.ErrNotExist }

// mode says what opening a folder may change.
type mode int

const (
	modeWrite  mode = iota // completes a copy of a backend, and removes what interrupted writers left behind
	modeCreate             // also makes a backend of a new folder
	modeRead               // changes nothing
)

// open opens the backend in the existing directory dir. If there is no backend, the error says that the disk is not
// mounted, unless m asks to create one in the directory.
func open(dir string, m mode, h *health) (*Backend, error) {
	root, err := safepath.OpenRoot(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, notMountedError(dir)
	}
	if err != nil {
		return nil, fmt.Errorf("opening folder %s: %w", dir, folderError(err))
	}

	f := &Backend{dir: dir, root: root, health: h}
	f.rootStat, _ = root.Stat(".") // prepare reports a folder that cannot be examined
	f.dirs = dirs{root: root, known: make(map[string]bool)}
	if err := f.prepare(m); err != nil {
		_ = f.Close() // nothing was written through it
		if errors.Is(err, fs.ErrNotExist) && m != modeCreate {
			return nil, notMountedError(dir)
		}
		return nil, fmt.Errorf("opening folder %s: %w", dir, folderError(err))
	}
	return f, nil
}

// prepare checks that a newly opened folder is a backend, and readies it for use. For a writable folder, it creates any
// missing internal files and directories, and cleans up after interrupted writes.
func (b *Backend) prepare(m mode) error {
	b.form = layout.Detect(func(path string) error {
		_, err := b.root.Stat(path)
		return err
	})
	isNew, err := b.checkMarker(m)
	if err != nil {
		return err
	}

	if m == modeCreate && b.form != layout.Native {
		return b.form.CheckWritable()
	}
	if m == modeRead || b.form != layout.Native {
		return nil
	}

	// A folder that cannot be changed can still be read.
	canRead := func(err error) bool {
		return isAnyOf(err, readOnlyErrors) || (m != modeCreate && errors.Is(err, fs.ErrPermission))
	}

	// A copy that cannot be changed stays without the hidden folders and the marker.
	isCopy := isNew && m != modeCreate
	for _, sub := range []string{layout.Tmp, partsFolder} {
		err := b.root.MkdirAll(sub, 0o700)
		if err != nil && !canRead(err) {
			return err
		}
		if err != nil && isCopy {
			return nil
		}
	}
	if isNew {
		if err := b.writeMarker(); err != nil {
			return err
		}
	}

	b.tmp, err = b.root.Open(layout.Tmp)
	if err != nil {
		return err
	}
	b.noJournal = durable.NeedsFlush(b.tmp)

	// If the lock file cannot be opened for writing, the folder can only be read, and needs no sweep.
	_, err = b.locks.open(b.root)
	if canRead(err) {
		return nil
	}
	if err != nil {
		return err
	}
	return b.sweep()
}

// checkMarker verifies that the folder is a backend by reading its marker file. A new backend, or a copy without hidden
// files, may lack the marker; isNew is then true. A marker with unknown content makes the backend read-only.
func (b *Backend) checkMarker(m mode) (isNew bool, err error) {
	marker, err := b.root.ReadFile(layout.Marker)

	// A marker counts as missing if a power cut has interrupted its write.
	isIncomplete := len(marker) < len(layout.Version) && strings.HasPrefix(layout.Version, string(marker))
	if err == nil && isIncomplete {
		err = fs.ErrNotExist
	}

	switch {
	case errors.Is(err, fs.ErrNotExist) && (m == modeCreate || b.checkMounted() == nil):
		// Without a marker, checkMounted succeeds only for a copy that lacks the hidden files.
		return true, nil
	case isAnyOf(err, mediaErrors) && b.diskResponds(layout.Marker):
		// A bad sector in the marker must not make the folder unusable. coffer.json still guards against newer
		// layouts.
		b.health.records.Report(layout.Marker)
		if m != modeRead {
			_ = b.writeMarker() // the disk may be read-only
		}
	case err != nil:
		return false, err
	case string(marker) != layout.Version:
		b.form = layout.Unknown
	}
	return false, nil
}

// writeMarker durably writes the marker file that identifies the folder as a backend. It syncs .coffer first, so that
// a crash cannot leave the marker without the subdirectories next to it.
func (b *Backend) writeMarker() error {
	if err := b.dirs.sync(layout.MetaDir); err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(b.dir, layout.Marker), []byte(layout.Version), 0o600)
}

func (b *Backend) EventuallyConsistent() bool { return false }

func (b *Backend) Locker() upstream.Locker { return nil }

func (b *Backend) Close() error {
	err := errors.Join(b.root.Close(), b.locks.close())
	if b.tmp != nil {
		err = errors.Join(err, b.tmp.Close())
	}
	return err
}

func (b *Backend) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	put := b.putPlain
	if o.Reserve || upstream.MayUseReserve(ctx) {
		put = b.putReserved
	}
	info, err := put(ctx, name, body, size, o)
	if err != nil {
		return upstream.Info{}, fmt.Errorf("putting %q: %w", name, err)
	}

	// The first large object creates the reserve; see reserve.go.
	if info.Size > minReserve {
		b.ensureReserve()
	}
	return info, nil
}

// putPlain stores body without using the space reserved for a full disk. It retries once if its temporary file
// disappears and body is seekable. The file can disappear when a wrong clock makes [Backend.sweep] consider it
// abandoned.
func (b *Backend) putPlain(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	fill := func(w io.Writer) (int64, error) { return upstream.CopyBody(ctx, w, body, size) }
	rewind := upstream.Rewinder(body)

	info, err := b.put(ctx, name, o, fill)
	if errors.Is(err, fs.ErrNotExist) && rewind != nil && rewind() == nil {
		return b.put(ctx, name, o, fill)
	}
	return info, err
}

// put stores the named object by calling fill to write the content to a temporary file, and then renaming that file
// into place. Once a day, it first removes abandoned temporary files.
func (b *Backend) put(ctx context.Context, name string, o upstream.PutOptions, fill filler) (upstream.Info, error) {
	if err := errors.Join(upstream.CheckName(name), upstream.CheckMeta(o.Meta), ctx.Err()); err != nil {
		return upstream.Info{}, err
	}
	if err := b.form.CheckWritable(); err != nil {
		return upstream.Info{}, err
	}

	sweepIsDue := time.Now().Unix()-b.swept.Load() > int64(tmpAge/time.Second)
	if sweepIsDue {
		if err := b.sweep(); err != nil {
			return upstream.Info{}, folderError(err)
		}
	}

	// This check avoids a useless copy. rename checks again.
	if err := b.checkConditions(ctx, name, o); err != nil {
		return upstream.Info{}, err
	}

	temp, info, err := b.writeTemp(o.Meta, fill)
	if err != nil {
		return upstream.Info{}, folderError(err)
	}
	if err := b.commit(temp, name, o, func() error { return b.checkConditions(ctx, name, o) }); err != nil {
		b.discardTemp(temp)
		return upstream.Info{}, folderError(err)
	}
	b.health.enqueue(name, queueEntry{size: info.Size})

	info.Name = name
	return info, nil
}

// Get implements [upstream.Backend]. Objects in a backup repository can be read even if their file's trailer is
// damaged; see [layout.Salvageable].
func (b *Backend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	file, info, err := b.openToRead(ctx, name, layout.Strict)
	if layout.Salvageable(name, err) {
		file, info, err = b.openToRead(ctx, name, layout.WithoutTail)
	}
	if err != nil {
		return nil, upstream.Info{}, fmt.Errorf("getting %q: %w", name, err)
	}
	off, n = upstream.ClipRange(off, n, info.Size)
	return &fileBody{ctx: ctx, file: file, off: off, left: n}, info, nil
}

func (b *Backend) Head(ctx context.Context, name string) (upstream.Info, error) {
	file, info, err := b.openToRead(ctx, name, layout.Strict)
	if err != nil {
		return upstream.Info{}, fmt.Errorf("describing %q: %w", name, err)
	}
	return info, file.Close()
}

func (b *Backend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	// fnErr keeps an error of fn, which List must return unchanged.
	var fnErr error
	err := b.form.List(ctx, prefix, after, 1, b.readDir, func(i upstream.Info) error {
		fnErr = fn(i)
		return fnErr
	})
	wrapError(&err, "listing %q", prefix)
	return cmp.Or(fnErr, err)
}

// readDir implements [layout.ReadDir]. A missing folder counts as empty only if the disk is still mounted.
func (b *Backend) readDir(dir string) ([]fs.DirEntry, error) {
	entries, err := b.entries(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, b.checkMounted()
	case isAnyOf(err, mediaErrors):
		entries, err = b.readDamagedDir(dir)
	}

	if isAnyOf(err, mediaErrors) && b.diskResponds("") {
		return nil, errhint.With(err, "The file system is damaged. Copy the disk with a tool such as ddrescue, "+
			"and repair the copy with fsck or chkdsk.")
	}
	return entries, err
}

// entries reads the directory dir.
func (b *Backend) entries(dir string) ([]fs.DirEntry, error) {
	d, err := b.root.Open("./" + dir)
	if err != nil {
		return nil, err
	}
	entries, err := d.ReadDir(-1)
	return entries, errors.Join(err, d.Close())
}

// Delete implements [upstream.Backend]. A missing file counts as deleted only if the disk is still mounted.
func (b *Backend) Delete(ctx context.Context, name string) (err error) {
	defer wrapError(&err, "deleting %q", name)
	if err := errors.Join(b.form.CheckWritable(), upstream.CheckName(name), ctx.Err()); err != nil {
		return err
	}

	b.health.dequeue(name)
	err = b.remove(layout.Path(name), name)
	if err == nil && upstream.MayUseReserve(ctx) {
		b.ensureReserve() // repay before a backup takes the space
	}
	if errors.Is(err, fs.ErrNotExist) {
		return b.checkMounted()
	}
	return err
}

func (b *Backend) Copy(ctx context.Context, dst, src string, o upstream.PutOptions) (_ upstream.Info, err error) {
	defer upstream.WrapError(&err, "copying %q to %q", src, dst)

	file, info, err := b.open(ctx, src, layout.Strict)
	if err != nil {
		return upstream.Info{}, err
	}
	defer file.Close()

	if err := o.CheckSource(info); err != nil {
		return upstream.Info{}, err
	}
	fill := func(w io.Writer) (int64, error) { return info.Size, copyRange(ctx, w, file.File, info.Size) }
	return b.put(ctx, dst, o, fill)
}

// openToRead opens an object's file like [Backend.open]. If ctx comes from [upstream.WithRepair], reads from the
// returned file repair damaged blocks in memory, using parity.
func (b *Backend) openToRead(ctx context.Context, name string, describer layout.Describer) (parity.File, upstream.Info, error) {
	if !upstream.RepairEnabled(ctx) {
		return b.open(ctx, name, describer)
	}

	file, stored, err := b.open(ctx, name, anyFile)
	if err != nil {
		return nil, upstream.Info{}, err
	}
	view := b.health.records.View(reopeningDisk{b}, name, file)
	info, err := describer(b.form, view, view.Length())
	if err != nil {
		_ = view.Close() // read-only, so nothing can be lost
		return nil, upstream.Info{}, fmt.Errorf("file %s: %w", path.Join(b.dir, file.path), err)
	}

	info.Name = name
	info.ModTime = stored.ModTime
	return view, info, nil
}

// open opens an object's file, which the caller must close, and reads the object's Info with the given Describer. If
// the file is missing, it returns [upstream.ErrNotExist], or [upstream.ErrUnavailable] if the whole disk is gone.
func (b *Backend) open(ctx context.Context, name string, describer layout.Describer) (*objectFile, upstream.Info, error) {
	if err := errors.Join(upstream.CheckName(name), ctx.Err()); err != nil {
		return nil, upstream.Info{}, err
	}

	file, info, err := b.openPath(b.form.Path(name), describer)
	if errors.Is(err, fs.ErrNotExist) {
		err = cmp.Or(b.checkMounted(), upstream.ErrNotExist)
	}
	if err != nil {
		return nil, upstream.Info{}, folderError(err)
	}

	info.Name = name
	return file, info, nil
}

// openPath opens the file of an object. If the error is [upstream.ErrDamaged], Info contains the size of the file.
func (b *Backend) openPath(p string, describer layout.Describer) (*objectFile, upstream.Info, error) {
	// A link or a FIFO that somebody else has put there must not block the reader.
	opened, err := b.root.OpenFile(p, os.O_RDONLY|noFollow, 0)
	if isAnyOf(err, mediaErrors) && b.diskResponds(p) {
		opened, err = b.root.OpenFile(p, os.O_RDONLY|noFollow, 0)
	}

	// On Windows, a missing folder is also ENOTDIR.
	missing := errors.Is(err, fs.ErrNotExist)
	if !missing && (errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ELOOP)) {
		return nil, upstream.Info{}, fmt.Errorf("%s: %w", err, upstream.ErrDamaged)
	}
	if isAnyOf(err, mediaErrors) && b.diskResponds(p) {
		return nil, upstream.Info{}, fmt.Errorf("%w: %w", upstream.ErrDamaged, err)
	}
	if err != nil {
		return nil, upstream.Info{}, err
	}

	file := &objectFile{File: opened, backend: b, path: p}
	info, err := b.describe(file, describer)
	if err != nil {
		_ = file.Close() // read-only, so nothing can be lost
		return nil, info, fmt.Errorf("file %s: %w", path.Join(b.dir, p), err)
	}
	return file, info, nil
}

// describe returns the Info of the object in file, without its name.
func (b *Backend) describe(file *objectFile, describer layout.Describer) (upstream.Info, error) {
	stat, err := file.Stat()
	if err != nil {
		return upstream.Info{}, err
	}
	file.stat = stat
	if !stat.Mode().IsRegular() {
		return upstream.Info{Size: stat.Size()}, fmt.Errorf("not a regular file: %w", upstream.ErrDamaged)
	}

	info, err := describer(b.form, file, stat.Size())
	info.ModTime = stat.ModTime()
	return info, err
}

// checkMounted returns [upstream.ErrUnavailable] if the folder has disappeared, for example because its disk was
// unplugged. Objects whose files are missing may then still exist on the disk.
func (b *Backend) checkMounted() error {
	// A copy without hidden files has no marker, but still has coffer.json.
	_, err := b.root.Stat(layout.Marker)
	if errors.Is(err, fs.ErrNotExist) {
		_, err = b.root.Stat(b.form.TargetFile())
	}
	if err != nil {
		return fmt.Errorf("folder %s is gone: %w", b.dir, upstream.ErrUnavailable)
	}
	return nil
}

// wrapError converts *err with folderError and prefixes it with context, like [upstream.WrapError].
func wrapError(err *error, format string, args ...any) {
	*err = folderError(*err)
	upstream.WrapError(err, format, args...)
}

// folderError maps a system error to the matching upstream error, or attaches a hint.
func folderError(err error) error {
	switch {
	case errors.Is(err, upstream.ErrDamaged), errors.Is(err, upstream.ErrExists), errors.Is(err, upstream.ErrDiskFailed):
		return err
	case isAnyOf(err, fullErrors):
		return fmt.Errorf("%w: %w", upstream.ErrFull, err)
	case isAnyOf(err, readOnlyErrors):
		return errhint.Reword(errors.Join(upstream.ErrWriteProtected, err), err.Error())
	case errors.Is(err, fs.ErrPermission):
		return errhint.With(err, "allow this user to write to the folder")
	case isAnyOf(err, unavailableErrors):
		return fmt.Errorf("%w: %w", upstream.ErrUnavailable, err)
	}
	return err
}

// isAnyOf reports whether err is in a list of system errors.
func isAnyOf(err error, list []syscall.Errno) bool {
	errno, ok := errors.AsType[syscall.Errno](err)
	return ok && slices.Contains(list, errno)
}

// copyRange copies the first size bytes of src to w. Some file systems share the blocks instead of copying.
func copyRange(ctx context.Context, w io.Writer, src *os.File, size int64) error {
	if _, err := src.Seek(0, io.SeekStart); err != nil {
		return err
	}

	const step = 64 << 20 // ctx is checked after each step
	for left := size; left > 0; left -= step {
		_, err := io.CopyN(w, src, min(step, left))
		if err == io.EOF {
			return io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

// fileBody reads a range of an object.
type fileBody struct {
	ctx  context.Context
	file parity.File
	off  int64
	left int64
}

func (b *fileBody) Read(p []byte) (int, error) {
	if b.left == 0 {
		return 0, io.EOF
	}
	if err := b.ctx.Err(); err != nil {
		return 0, err
	}

	n, err := b.file.ReadAt(p[:min(int64(len(p)), b.left)], b.off)
	b.off += int64(n)
	b.left -= int64(n)
	if err != io.EOF {
		return n, err
	}

	// The file has ended. If bytes are left, it was truncated.
	if b.left > 0 {
		return n, io.ErrUnexpectedEOF
	}
	return n, nil
}

func (b *fileBody) Close() error { return b.file.Close() }
