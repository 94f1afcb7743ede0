package backup

import (
	"context"
	"fmt"
	"io"
	"path"
	"strings"
	"time"

	"coffer/backup/tree"
)

var typeNames = map[tree.Type]string{tree.File: "file", tree.Dir: "dir", tree.Symlink: "symlink",
	tree.FIFO: "fifo", tree.CharDevice: "chardev", tree.BlockDevice: "blockdev"}

// entryOf converts an entry to its public form.
func entryOf(e *tree.Entry) Entry {
	out := Entry{Name: e.Name, Type: typeNames[e.Type], Mode: e.Mode, UID: e.UID, GID: e.GID, Size: e.Size,
		ModTime: time.Unix(e.Mtime.Sec, int64(e.Mtime.Nsec)), Target: e.Target, Inode: e.Inode,
		Links: e.Type != tree.Dir && e.Flags&tree.Linked != 0, Device: e.Device, Major: e.Major, Minor: e.Minor,
		Changed: e.Flags&tree.Changed != 0, Missing: e.Flags&tree.Missing != 0}
	if len(e.Xattrs) > 0 {
		out.Xattrs = make(map[string][]byte, len(e.Xattrs))
		for _, x := range e.Xattrs {
			out.Xattrs[x.Name] = x.Value
		}
	}
	return out
}

// find returns the entry at a path; "" and "/" are the root.
func (r *Repo) find(ctx context.Context, s *Snapshot, name string) (tree.Entry, error) {
	e := s.root
	for _, part := range tree.Split(name) {
		if e.Type != tree.Dir {
			return e, fmt.Errorf("%q in snapshot %.8s: %w", name, s.ID, ErrNoPath)
		}
		child, err := r.st.Child(ctx, e.Subtree, part)
		if err == ErrNotExist {
			err = ErrNoPath
		}
		if err != nil {
			return e, fmt.Errorf("%q in snapshot %.8s: %w", name, s.ID, err)
		}
		e = child
	}
	return e, nil
}

// Stat describes the entry at a path of the snapshot. Paths are relative to its root, with or without a leading "/".
func (r *Repo) Stat(ctx context.Context, s *Snapshot, name string) (Entry, error) {
	e, err := r.find(ctx, s, name)
	if err != nil {
		return Entry{}, err
	}
	return entryOf(&e), nil
}

// List returns the entries of a directory, in the byte order of the names.
func (r *Repo) List(ctx context.Context, s *Snapshot, name string) ([]*Child, error) {
	e, err := r.find(ctx, s, name)
	if err != nil {
		return nil, err
	}
	return r.child(s, &e).Children(ctx)
}

// Walk calls fn for the entry at name and for everything below it: parents first, and each directory
// in the byte order of its names. Paths begin with "/".
func (r *Repo) Walk(ctx context.Context, s *Snapshot, name string, fn func(path string, e Entry) error) error {
	e, err := r.find(ctx, s, name)
	if err != nil {
		return err
	}
	return r.walk(ctx, "/"+strings.Join(tree.Split(name), "/"), &e, fn)
}

func (r *Repo) walk(ctx context.Context, name string, e *tree.Entry, fn func(string, Entry) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := fn(name, entryOf(e)); err != nil || e.Type != tree.Dir || e.Flags&tree.Missing != 0 {
		return err
	}
	entries, err := r.st.Dir(ctx, e.Subtree)
	if err != nil {
		return fmt.Errorf("directory %q: %w", name, err)
	}
	for i := range entries {
		if err := r.walk(ctx, tree.Join(name, entries[i].Name), &entries[i], fn); err != nil {
			return err
		}
	}
	return nil
}

// ReadFile returns the content of a file. The data is verified, so the bytes before an error are correct.
func (r *Repo) ReadFile(ctx context.Context, s *Snapshot, name string) (*io.SectionReader, error) {
	e, err := r.find(ctx, s, name)
	if err != nil {
		return nil, err
	}
	f, err := r.open(ctx, s, name, &e)
	if err != nil {
		return nil, err
	}
	return io.NewSectionReader(fileReader{ctx, f}, 0, f.size), nil
}

// fileReader reads a file until ctx is done.
type fileReader struct {
	ctx context.Context
	f   *File
}

func (r fileReader) ReadAt(p []byte, off int64) (int, error) { return r.f.ReadAt(r.ctx, p, off) }

// Place returns the path of the top directory of a snapshot. If only a directory was backed up, this is its path. If
// only a file was backed up, this is the path of its directory. For several paths, the top is "/".
func (s *Snapshot) Place() string {
	switch {
	case len(s.Paths) != 1:
		return "/"
	case s.File() != "":
		return path.Dir(s.Paths[0])
	}
	return s.Paths[0]
}

// File returns the name of the file in the snapshot of a single file, and "" for other snapshots.
func (s *Snapshot) File() string {
	if s.itself || len(s.Paths) != 1 {
		return ""
	}
	return path.Base(s.Paths[0])
}
