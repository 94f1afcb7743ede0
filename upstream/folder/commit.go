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

// writeTemp writes an object to a new file in .coffer/tmp. fill writes its content. The content is
// durable when writeTemp returns, but the name is not.
func (f *Backend) writeTemp(meta map[string]string, fill func(io.Writer) (int64, error)) (name string, info upstream.Info, err error) {
	temp := rand.Text()
	w, err := f.root.OpenFile(layout.Tmp+"/"+temp, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return "", upstream.Info{}, err
	}
	defer func() {
		if err = errors.Join(err, w.Close()); err != nil {
			_ = f.discard(layout.Tmp + "/" + temp) // on an error, sweep removes it later
		}
	}()
	size, err := fill(w)
	if err != nil {
		return "", upstream.Info{}, err
	}
	frame, etag := layout.NewTail(size, meta)
	if _, err := w.WriteAt(frame, size); err != nil {
		return "", upstream.Info{}, err
	}
	if err := f.syncTmp(); err != nil {
		return "", upstream.Info{}, err
	}
	if err := w.Sync(); err != nil {
		return "", upstream.Info{}, err
	}
	stat, err := w.Stat()
	if err != nil {
		return "", upstream.Info{}, err
	}
	if want := size + int64(len(frame)); stat.Size() != want {
		return "", upstream.Info{}, fmt.Errorf("file has %d bytes, %d were written: %w", stat.Size(), want, upstream.ErrDamaged)
	}
	return temp, upstream.Info{Size: size, ModTime: stat.ModTime(), ETag: etag, Meta: meta}, nil
}

// commit moves the temporary file temp to the path of the object, if the conditions of o hold. The object is durable
// when commit returns nil, unless it is deferred.
func (f *Backend) commit(ctx context.Context, temp, name string, o upstream.PutOptions) error {
	if !o.Deferred {
		if err := f.barrier(); err != nil {
			return err
		}
	}

	// The new object may replace an old one.
	defer f.hold(layout.Path(name))()

	dir, base := path.Split(layout.Path(name))
	for range 100 { // a concurrent Delete may remove the empty folder
		d, err := f.dirs.open(dir)
		if err != nil {
			return err
		}
		err = f.rename(ctx, temp, d, base, name, o)
		if err == nil {
			err = f.syncRenamed(d, o.Deferred)
		}
		gone := errors.Is(err, fs.ErrNotExist) && removed(d)
		if err = errors.Join(err, d.Close()); !gone {
			return err
		}
	}
	return fmt.Errorf("folder %q is removed again and again: %w", dir, upstream.ErrUnavailable)
}

// syncRenamed makes a file durable that was moved to the folder d.
func (f *Backend) syncRenamed(d *os.File, deferred bool) error {
	f.flushed.Store(false)
	if err := f.syncTmp(); err != nil {
		return err
	}
	if !deferred {
		if err := f.barrier(); err != nil {
			return err
		}
	}
	return durable.SyncNames(d)
}

// rename replaces the object atomically.
func (f *Backend) rename(ctx context.Context, temp string, d *os.File, base, name string, o upstream.PutOptions) error {
	unlock, err := f.lock(name)
	if err != nil {
		return err
	}
	defer unlock()
	if err := f.checkConditions(ctx, name, o); err != nil {
		return err
	}
	err = f.move(temp, d, base, o.IfAbsent)
	if errors.Is(err, fs.ErrExist) {
		return upstream.ErrExists
	}
	if err != nil {
		return &os.PathError{Op: "rename", Path: base, Err: err}
	}
	return nil
}

// checkConditions returns an error if the conditions of o do not hold.
func (f *Backend) checkConditions(ctx context.Context, name string, o upstream.PutOptions) error {
	return o.CheckConditions(func() (upstream.Info, error) { return f.Head(ctx, name) })
}

// remove deletes p, the file of an object, and the folders that are then empty.
func (f *Backend) remove(p, name string) error {
	if err := f.barrier(); err != nil {
		return err
	}
	defer f.hold(p)()

	dir := path.Dir(p)
	d, err := f.root.Open(dir)
	if err != nil {
		return err
	}
	unlock, err := f.lock(name)
	if err == nil {
		err = f.root.Remove(p)
		unlock()
	}
	if err == nil {
		err = durable.SyncNames(d)
	}
	err = errors.Join(err, d.Close())

	// An empty folder is harmless, but its removal has no safe order on FAT.
	if err == nil && !f.fragile {
		f.dirs.prune(dir)
	}
	return err
}

// sweep removes temporary files and uploads that have not changed for a long time.
func (f *Backend) sweep() error {
	f.swept.Store(time.Now().Unix())
	for sub, age := range map[string]time.Duration{layout.Tmp: tmpAge, partsFolder: partsAge} {
		names, err := f.names(sub)
		if err != nil {
			return err
		}
		for _, name := range names {
			info, err := f.root.Lstat(sub + "/" + name)
			if err != nil || time.Since(info.ModTime()) < age {
				continue // gone, broken by a cut, or in use
			}
			if err := f.discard(sub + "/" + name); err != nil {
				return err
			}
		}
	}
	return nil
}

// dirs opens folders for writing and makes them durable. known contains the folders that this
// process has synced, together with their parents. mu prevents prune from removing a folder that open
// has just found.
type dirs struct {
	root  *os.Root
	mu    sync.Mutex
	known map[string]bool
}

// maxKnown limits the memory of dirs. Folders that are not in known are synced again.
const maxKnown = 1 << 16

// open opens the folder dir, and creates it if necessary. dir is empty or ends in "/".
func (s *dirs) open(dir string) (*os.File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if d, err := s.root.Open("./" + dir); err == nil && (s.known[dir] || dir == "") {
		return d, nil
	} else if err == nil {
		_ = d.Close() // opened again below
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	parent := "."
	for piece := range strings.SplitSeq(strings.TrimSuffix(dir, "/"), "/") {
		child := path.Join(parent, piece)
		err := s.root.Mkdir(child, 0o700)
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
		if err == nil || !s.known[child+"/"] {
			if err := s.sync(parent); err != nil {
				return nil, err
			}
		}
		if len(s.known) >= maxKnown {
			clear(s.known)
		}
		s.known[child+"/"] = true
		parent = child
	}
	return s.root.Open(parent)
}

func (s *dirs) sync(dir string) error {
	d, err := s.root.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(durable.SyncNames(d), d.Close())
}

// prune removes dir and its parents if they are empty. It ignores errors, because empty folders are
// harmless.
func (s *dirs) prune(dir string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; dir != "." && dir != "/"; dir = path.Dir(dir) {
		if err := s.root.Remove(dir); err != nil {
			return
		}
		delete(s.known, dir+"/")
	}
}

// locks serialise the changes of an object. Goroutines use a mutex, and processes lock a byte of
// .coffer/lock. On a file system without locks, only the mutex works.
type locks struct {
	mu      [256]sync.Mutex
	opening sync.Mutex // guards file
	file    *os.File   // nil: not opened yet
}

// open returns the file whose bytes are locked. On a read-only disk, it fails with EROFS, and objects can only be read.
func (l *locks) open(root *os.Root) (_ *os.File, err error) {
	l.opening.Lock()
	defer l.opening.Unlock()
	if l.file == nil {
		l.file, err = root.OpenFile(layout.Own+"/lock", os.O_RDWR|os.O_CREATE, 0o600)
	}
	return l.file, err
}

func (l *locks) close() error {
	if l.file == nil {
		return nil
	}
	return l.file.Close()
}

// lock waits for the lock of name. It is held only for a rename or a removal.
func (f *Backend) lock(name string) (unlock func(), err error) {
	l := &f.locks
	file, err := l.open(f.root)
	if err != nil {
		return nil, err
	}
	n := stripe(name)
	l.mu[n].Lock()
	free, err := lockByte(file, n)
	if err != nil {
		l.mu[n].Unlock()
		return nil, fmt.Errorf("locking: %w", err)
	}
	return func() {
		free()
		l.mu[n].Unlock()
	}, nil
}

// stripe returns the number of the lock of name. It is the same in every process (FNV-1a).
func stripe(name string) byte {
	h := uint32(2166136261)
	for _, c := range []byte(name) {
		h = (h ^ uint32(c)) * 16777619
	}
	return byte(h ^ h>>8 ^ h>>16 ^ h>>24)
}
