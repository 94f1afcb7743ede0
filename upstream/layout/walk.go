package layout

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"coffer/upstream"
)

// List implements [upstream.Backend.List]. It opens no file, because a hard disk would need minutes for a million
// objects. So it also lists damaged objects, the size of an object includes its metadata, and the ETag is empty.
//
// read returns the entries of a folder, whose path ends in "/". If the folder does not exist, it returns nothing. To
// hide the latency of a network, List reads several folders at once, at most ahead.
func List(ctx context.Context, prefix, after string, ahead int, read ReadDir, fn func(upstream.Info) error) error {
	w := walker{ctx: ctx, prefix: prefix, after: after, slots: make(chan struct{}, ahead), read: read, fn: fn}
	return w.walk(w.start(Dir(prefix), prefix[:strings.LastIndexByte(prefix, '/')+1]))
}

// ReadDir returns the entries of a folder.
type ReadDir func(dir string) ([]fs.DirEntry, error)

type walker struct {
	ctx           context.Context
	prefix, after string
	slots         chan struct{} // limits concurrent calls of read
	read          ReadDir
	fn            func(upstream.Info) error
}

// folder is a folder that is being read. Its path is dir. The names of all objects in it begin with base.
type folder struct {
	dir, base string
	done      chan struct{}
	entries   []fs.DirEntry
	err       error
}

func (w *walker) start(dir, base string) *folder {
	f := &folder{dir: dir, base: base, done: make(chan struct{})}
	go func() {
		defer close(f.done)
		select {
		case w.slots <- struct{}{}:
			f.entries, f.err = w.read(dir)
			<-w.slots
		case <-w.ctx.Done():
			f.err = w.ctx.Err()
		}
	}()
	return f
}

type entry struct {
	piece string // of the object name; entries are sorted by it
	file  fs.DirEntry
}

func (w *walker) walk(f *folder) error {
	select {
	case <-f.done:
	case <-w.ctx.Done():
		return w.ctx.Err()
	}
	if f.err != nil {
		return f.err
	}
	entries := w.matching(f)
	next, started := 0, []*folder(nil) // folders that are read in advance
	for i, e := range entries {
		if err := w.ctx.Err(); err != nil {
			return err
		}
		if !e.file.IsDir() {
			if err := w.report(f.base+e.piece, e.file); err != nil {
				return err
			}
			continue
		}
		for next = max(next, i); next < len(entries) && len(started) < cap(w.slots); next++ {
			if n := entries[next]; n.file.IsDir() {
				started = append(started, w.start(f.dir+n.file.Name()+"/", f.base+n.piece))
			}
		}
		sub := started[0]
		started = started[1:]
		if err := w.walk(sub); err != nil {
			return err
		}
	}
	return nil
}

func (w *walker) report(name string, e fs.DirEntry) error {
	file, err := e.Info()
	if errors.Is(err, fs.ErrNotExist) || name == w.after { // deleted meanwhile, or a cloud drive has two such files
		return nil
	}
	if err != nil {
		return err
	}
	w.after = name
	return w.fn(upstream.Info{Name: name, Size: max(file.Size()-TailSize, 0), ModTime: file.ModTime()})
}

// matching returns the entries of f that can lead to a requested name, in the order of
// the names.
func (w *walker) matching(f *folder) []entry {
	var entries []entry
	for _, file := range f.entries {
		piece, ok := decodePiece(file.Name(), file.IsDir())
		if !ok || !file.IsDir() && !file.Type().IsRegular() {
			continue
		}
		name := f.base + piece
		if file.IsDir() {
			ok = (strings.HasPrefix(name, w.prefix) || strings.HasPrefix(w.prefix, name)) &&
				(name >= w.after || strings.HasPrefix(w.after, name))
		} else {
			ok = strings.HasPrefix(name, w.prefix) && name > w.after
		}
		if ok {
			entries = append(entries, entry{piece, file})
		}
	}
	slices.SortFunc(entries, func(a, b entry) int { return cmp.Compare(a.piece, b.piece) })
	return entries
}
