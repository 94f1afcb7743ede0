package folder

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"sync"
	"time"

	"coffer/internal/durable"
	"coffer/upstream"
	"coffer/upstream/layout"
)

// filler writes the content of an object to w, and returns its size.
type filler func(w io.Writer) (size int64, err error)

// writeTemp writes an object's content and trailer to a new file in .coffer/tmp, and returns the file's name. On
// return, the data has been synced to disk, but the directory entry may not have been.
func (b *Backend) writeTemp(meta map[string]string, fill filler) (temp string, info upstream.Info, err error) {
	var written int64
	temp, stat, err := b.createTemp(func(file *os.File) error {
		size, err := fill(file)
		if err != nil {
			return err
		}
		tail, etag := layout.NewTail(size, meta)
		info = upstream.Info{Size: size, ETag: etag, Meta: meta}
		written = size + int64(len(tail))
		_, err = file.WriteAt(tail, size)
		return err
	})
	if err != nil {
		return "", upstream.Info{}, err
	}

	if stat.Size() != written {
		b.discardTemp(temp)
		err := fmt.Errorf("file has %d bytes, %d were written: %w", stat.Size(), written, upstream.ErrDamaged)
		return "", upstream.Info{}, err
	}
	info.ModTime = stat.ModTime()
	return temp, info, nil
}

// createTemp creates a file in .coffer/tmp, passes it to the write callback, and syncs and closes it. It returns the
// file's name, or removes the file on error.
func (b *Backend) createTemp(write func(*os.File) error) (temp string, _ fs.FileInfo, err error) {
	name := rand.Text()
	file, err := b.root.OpenFile(layout.Tmp+"/"+name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return "", nil, err
	}
	defer func() {
		err = errors.Join(err, file.Close())
		if err != nil {
			b.discardTemp(name)
		}
	}()

	if err := write(file); err != nil {
		return "", nil, err
	}

	// Without a journal, the clusters must be stored before the file refers to them; see barrier.go.
	if err := b.syncTmp(); err != nil {
		return "", nil, err
	}
	if err := file.Sync(); err != nil {
		return "", nil, err
	}

	stat, err := file.Stat()
	return name, stat, err
}

// discardTemp removes a file in .coffer/tmp. If this fails, the file is left to sweep.
func (b *Backend) discardTemp(temp string) { _ = b.discard(layout.Tmp + "/" + temp) }

// commit publishes the temporary file temp as the named object by renaming it into place. The check callback runs
// just before the rename and can abort it by returning an error. On success, the object is durable unless o.Deferred
// is set.
func (b *Backend) commit(temp, name string, o upstream.PutOptions, check func() error) error {
	// Earlier deferred objects must be durable before this object appears.
	if !o.Deferred {
		if err := b.barrier(); err != nil {
			return err
		}
	}

	// The new object may replace an old one, whose clusters must stay allocated until its name is durably gone.
	release := b.holdClusters(layout.Path(name))
	defer release()

	// A concurrent Delete may remove the empty folder. Then the next attempt creates it again.
	dir, base := path.Split(layout.Path(name))
	for range 100 {
		d, err := b.dirs.open(dir)
		if err != nil {
			return err
		}

		err = b.rename(temp, d, base, name, o.IfAbsent, check)
		if err == nil {
			err = b.syncRenamed(d, o.Deferred)
		}

		dirIsGone := errors.Is(err, fs.ErrNotExist) && isDeleted(d)
		closeErr := d.Close()
		if !dirIsGone {
			return errors.Join(err, closeErr)
		}
	}
	return fmt.Errorf("folder %q keeps being removed: %w", dir, upstream.ErrUnavailable)
}

// syncRenamed makes the rename of a temporary file into directory d durable. Without a journal, this takes a slow flush
// of the whole file system; see [Backend.barrier]. If the flag is set, that flush is left to a later operation.
func (b *Backend) syncRenamed(d *os.File, deferred bool) error {
	b.flushed.Store(false)
	if err := b.syncTmp(); err != nil {
		return err
	}

	if !deferred {
		if err := b.barrier(); err != nil {
			return err
		}
	}
	return durable.SyncOpenDir(d)
}

// rename calls check and, if that succeeds, atomically moves a temporary file into the directory d. The base argument
// is the new file name. The named object stays locked during both the check and the move.
func (b *Backend) rename(temp string, d *os.File, base, name string, ifAbsent bool, check func() error) error {
	unlock, err := b.lock(name)
	if err != nil {
		return err
	}
	defer unlock()

	if err := check(); err != nil {
		return err
	}

	defer b.health.bad.forget(layout.Path(name))
	err = b.move(temp, d, base, ifAbsent)
	if errors.Is(err, fs.ErrExist) {
		return upstream.ErrExists
	}
	if err != nil {
		return &os.PathError{Op: "rename", Path: base, Err: err}
	}
	return nil
}

// checkConditions returns an error if the conditions of o do not hold.
func (b *Backend) checkConditions(ctx context.Context, name string, o upstream.PutOptions) error {
	return o.CheckConditions(func() (upstream.Info, error) { return b.Head(ctx, name) })
}

// remove deletes the object file p and any parent directories that become empty.
func (b *Backend) remove(p, name string) error {
	// Deferred objects must be durable before anything is deleted.
	if err := b.barrier(); err != nil {
		return err
	}
	release := b.holdClusters(p)
	defer release()

	dir := path.Dir(p)
	d, err := b.root.Open(dir)
	if err != nil {
		return err
	}
	if err := b.unlink(p, name); err != nil {
		return errors.Join(err, d.Close())
	}
	if err := errors.Join(durable.SyncOpenDir(d), d.Close()); err != nil {
		return err
	}

	// On FAT, a directory cannot be removed in a crash-safe order, and an empty one is harmless.
	if !b.noJournal {
		b.dirs.prune(dir)
	}
	return nil
}

// unlink removes the object file p under the lock for name.
func (b *Backend) unlink(p, name string) error {
	unlock, err := b.lock(name)
	if err != nil {
		return err
	}
	defer unlock()
	return b.root.Remove(p)
}

// sweep removes temporary files and uploads that have not changed for a long time. On FAT and similar file
// systems, it removes only uploads.
func (b *Backend) sweep() error {
	b.swept.Store(time.Now().Unix())
	ages := map[string]time.Duration{layout.Tmp: tmpAge, partsFolder: partsAge}
	if b.nativeWithoutJournal() {
		// Removing an interrupted file could free another object's clusters; see barrier.go.
		delete(ages, layout.Tmp)
	}

	for sub, age := range ages {
		names, err := b.names(sub)
		if err != nil {
			return err
		}

		for _, name := range names {
			// A file is skipped if it is gone, broken by a power cut, or still in use.
			info, err := b.root.Lstat(sub + "/" + name)
			if err != nil || time.Since(info.ModTime()) < age {
				continue
			}
			if err := b.discard(sub + "/" + name); err != nil {
				return err
			}
		}
	}
	return nil
}

// dirs opens directories for writing and makes sure that they are durable. known holds those that this process has
// synced, along with their parents. mu keeps prune from removing a directory that open has just found.
type dirs struct {
	root  *os.Root
	mu    sync.Mutex
	known map[string]bool
}

// maxKnown limits the memory of dirs. Folders that are not in known are synced again.
const maxKnown = 1 << 16

// open opens the folder dir, and creates it if necessary. dir is empty or ends in "/".
func (d *dirs) open(dir string) (*os.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	f, err := d.root.Open("./" + dir)
	switch {
	case err == nil && (d.known[dir] || dir == ""):
		return f, nil
	case err == nil:
		// The folder exists, but may not be durable. create opens it again.
		_ = f.Close()
	case !errors.Is(err, fs.ErrNotExist):
		return nil, err
	}
	return d.create(dir)
}

// create creates dir and its parents if they are missing, makes them durable, and opens dir. The caller must hold mu.
func (d *dirs) create(dir string) (*os.File, error) {
	parent := "."
	for piece := range strings.SplitSeq(strings.TrimSuffix(dir, "/"), "/") {
		child := path.Join(parent, piece)
		err := d.root.Mkdir(child, 0o700)
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, err
		}

		// A folder that this process has not synced may not be durable yet, even if it exists.
		created := err == nil
		if created || !d.known[child+"/"] {
			if err := d.sync(parent); err != nil {
				return nil, err
			}
		}

		if len(d.known) >= maxKnown {
			clear(d.known)
		}
		d.known[child+"/"] = true
		parent = child
	}
	return d.root.Open(parent)
}

// sync makes the names in dir durable.
func (d *dirs) sync(dir string) error {
	f, err := d.root.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(durable.SyncOpenDir(f), f.Close())
}

// prune removes dir and its parents, up to the first folder that is not empty. It ignores errors, because empty folders
// are harmless.
func (d *dirs) prune(dir string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for ; dir != "." && dir != "/"; dir = path.Dir(dir) {
		if err := d.root.Remove(dir); err != nil {
			return
		}
		delete(d.known, dir+"/")
	}
}

// locks serializes changes to an object, using a mutex between goroutines and a byte-range lock on .coffer/lock
// between processes. If the file system does not support locks, only the mutex applies.
type locks struct {
	mu      [256]sync.Mutex
	opening sync.Mutex // guards file
	file    *os.File   // nil: not opened yet
}

// open returns the lock file. On a read-only disk it fails with EROFS, and objects can only be read.
func (l *locks) open(root *os.Root) (_ *os.File, err error) {
	l.opening.Lock()
	defer l.opening.Unlock()
	if l.file == nil {
		l.file, err = root.OpenFile(layout.MetaDir+"/lock", os.O_RDWR|os.O_CREATE, 0o600)
	}
	return l.file, err
}

func (l *locks) close() error {
	if l.file == nil {
		return nil
	}
	return l.file.Close()
}

// lock locks the named object against other goroutines and processes. Callers hold the lock only briefly, to rename
// or remove the object's file.
func (b *Backend) lock(name string) (unlock func(), err error) {
	file, err := b.locks.open(b.root)
	if err != nil {
		return nil, err
	}

	number := stripe(name)
	mutex := &b.locks.mu[number]
	mutex.Lock()
	unlockByte, err := lockByte(file, number)
	if err != nil {
		mutex.Unlock()
		return nil, fmt.Errorf("locking: %w", err)
	}

	return func() {
		unlockByte()
		mutex.Unlock()
	}, nil
}

// stripe maps name to a lock number. It uses FNV-1a, so that all processes agree.
func stripe(name string) byte {
	h := uint32(2166136261)
	for _, c := range []byte(name) {
		h = (h ^ uint32(c)) * 16777619
	}
	return byte(h ^ h>>8 ^ h>>16 ^ h>>24)
}
