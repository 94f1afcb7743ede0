package snapshot

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// ErrNoPath is a [report.ErrNotExist]: the snapshot does not contain the path.
var ErrNoPath error = store.NotExist("there is no such file or folder")

// Browser reads the snapshots of one repository. It is safe for concurrent use.
type Browser struct{ chunkStore *store.Store }

// NewBrowser returns a Browser for the chunks in st.
func NewBrowser(st *store.Store) *Browser { return &Browser{st} }

// Prefetch loads the root directories of many snapshots concurrently to speed up later reads.
func (br *Browser) Prefetch(ctx context.Context, all []*Snapshot) {
	br.chunkStore.Prefetch(ctx, Roots(all))
}

// Entry describes a file, directory or other object of a snapshot. Names can contain any byte except "/" and NUL.
type Entry struct {
	Name    string    `json:"name"`
	Type    string    `json:"type"` // "file", "dir", "symlink", "fifo", "chardev", "blockdev"
	Mode    uint32    `json:"mode"` // permission bits with setuid, setgid and sticky: 0 to 07777
	UID     uint32    `json:"uid"`
	GID     uint32    `json:"gid"`
	Size    int64     `json:"size"`
	ModTime time.Time `json:"mtime"`
	Target  string    `json:"target,omitempty"` // of a symlink
	Inode   uint64    `json:"inode"`
	Links   bool      `json:"links,omitempty"` // has other hard links

	// Device is set with Links. Entries with the same Device, Inode and content are one file.
	Device uint64 `json:"device,omitempty"`

	Major  uint32            `json:"major,omitempty"` // of a device
	Minor  uint32            `json:"minor,omitempty"` // of a device
	Xattrs map[string][]byte `json:"xattrs,omitempty"`
	Count  uint64            `json:"-"` // of a directory: number of entries at all depths

	// Content identifies what a file or directory contains. It differs between keys even for the same content.
	Content []chunk.ID `json:"-"`

	// Changed means that the file changed while it was read, or that it was unreadable and this is its old content.
	Changed bool `json:"changed,omitempty"`

	// Missing means that the file was unreadable, and no earlier snapshot contains it. Only its metadata is stored.
	Missing bool `json:"missing,omitempty"`
}

// Dir reports whether e is a directory.
func (e Entry) Dir() bool { return e.Type == "dir" }

var typeNames = map[tree.Type]string{
	tree.File:        "file",
	tree.Dir:         "dir",
	tree.Symlink:     "symlink",
	tree.FIFO:        "fifo",
	tree.CharDevice:  "chardev",
	tree.BlockDevice: "blockdev",
}

// entryOf converts an entry to its public form.
func entryOf(e *tree.Entry) Entry {
	out := Entry{
		Name:    e.Name,
		Type:    typeNames[e.Type],
		Mode:    e.Mode,
		UID:     e.UID,
		GID:     e.GID,
		Size:    e.Size,
		ModTime: time.Unix(e.Mtime.Sec, int64(e.Mtime.Nsec)),
		Target:  e.Target,
		Inode:   e.Inode,
		Links:   e.Type != tree.Dir && e.Flags&tree.Linked != 0,
		Device:  e.Device,
		Major:   e.Major,
		Minor:   e.Minor,
		Count:   e.Count,
		Content: e.Content,
		Changed: e.Flags&tree.Changed != 0,
		Missing: e.Flags&tree.Missing != 0,
	}

	if e.Type == tree.Dir {
		out.Content = []chunk.ID{e.Subtree}
	}
	if xattrs := e.FileXattrs(); len(xattrs) > 0 {
		out.Xattrs = make(map[string][]byte, len(xattrs))
		for _, x := range xattrs {
			out.Xattrs[x.Name] = x.Value
		}
	}
	return out
}

// find returns the entry at a path in the snapshot s, where "" and "/" mean the root. If the path leads through a
// directory that the backup could not read, find returns that directory instead of an error, so that the files inside
// it are not mistaken for deleted.
func (br *Browser) find(ctx context.Context, s *Snapshot, name string) (tree.Entry, error) {
	return findWith(s, name, func(dir chunk.ID, name string) (tree.Entry, error) {
		return br.chunkStore.Child(ctx, dir, name)
	})
}

// findWith is like [Browser.find], with a function in place of [store.Store.Child].
func findWith(s *Snapshot, name string, childOf func(dir chunk.ID, name string) (tree.Entry, error)) (tree.Entry, error) {
	e := s.Root
	for _, part := range tree.Split(name) {
		if e.Type != tree.Dir {
			return e, fmt.Errorf("%q in snapshot %.8s: %w", name, s.ID, ErrNoPath)
		}
		if e.Flags&tree.Missing != 0 {
			break
		}

		child, err := childOf(e.Subtree, part)

		// Only the bare error means an unknown name. A wrapped error means that the directory is lost.
		if err == report.ErrNotExist {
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
// If the path leads through a directory that the backup could not read ([Entry.Missing]), Stat describes that
// directory.
func (br *Browser) Stat(ctx context.Context, s *Snapshot, name string) (Entry, error) {
	e, err := br.find(ctx, s, name)
	if err != nil {
		return Entry{}, err
	}
	return entryOf(&e), nil
}

// List returns the entries of a directory, in the byte order of the names.
func (br *Browser) List(ctx context.Context, s *Snapshot, name string) ([]*Handle, error) {
	e, err := br.find(ctx, s, name)
	if err != nil {
		return nil, err
	}
	return br.handle(s, &e).Children(ctx)
}

// Walk calls fn for the entry at name and for everything below it: parents first, and each directory
// in the byte order of its names. Paths begin with "/".
func (br *Browser) Walk(ctx context.Context, s *Snapshot, name string, fn func(path string, e Entry) error) error {
	e, err := br.find(ctx, s, name)
	if err != nil {
		return err
	}
	return br.walk(ctx, "/"+strings.Join(tree.Split(name), "/"), &e, fn)
}

func (br *Browser) walk(ctx context.Context, name string, e *tree.Entry, fn func(string, Entry) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := fn(name, entryOf(e)); err != nil {
		return err
	}
	if e.Type != tree.Dir || e.Flags&tree.Missing != 0 {
		return nil
	}

	entries, err := br.chunkStore.Dir(ctx, e.Subtree)
	if err != nil {
		return fmt.Errorf("directory %q: %w", name, err)
	}
	br.chunkStore.Prefetch(ctx, store.Subtrees(entries))
	for i := range entries {
		if err := br.walk(ctx, tree.Join(name, entries[i].Name), &entries[i], fn); err != nil {
			return err
		}
	}
	return nil
}

// WalkFiles calls fn for each entry at or below name that is not a directory, in the order of [Browser.Walk]. fn may keep
// the entry. An entry that the backup could not read comes with [report.ErrNeverSaved], and so does such a directory. If the
// repository has lost a directory, fn gets that with the error, and the walk continues.
func (br *Browser) WalkFiles(ctx context.Context, s *Snapshot, name string, fn func(path string, e *tree.Entry, err error)) error {
	e, err := br.find(ctx, s, name)
	if err != nil {
		return err
	}
	return br.walkFiles(ctx, "/"+strings.Join(tree.Split(name), "/"), &e, fn)
}

func (br *Browser) walkFiles(ctx context.Context, name string, e *tree.Entry, fn func(string, *tree.Entry, error)) error {
	if e.Flags&tree.Missing != 0 {
		fn(name, e, report.ErrNeverSaved)
		return ctx.Err()
	}
	if e.Type != tree.Dir {
		fn(name, e, nil)
		return ctx.Err()
	}

	entries, err := br.chunkStore.Dir(ctx, e.Subtree)
	if report.IsLost(err) {
		fn(name, e, err)
		return ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("directory %q: %w", name, err)
	}
	br.chunkStore.Prefetch(ctx, store.Subtrees(entries))
	for i := range entries {
		if err := br.walkFiles(ctx, tree.Join(name, entries[i].Name), &entries[i], fn); err != nil {
			return err
		}
	}
	return nil
}

// Position returns a number by which files can be sorted, so that reading them in that order fetches each segment of the
// repository only once. It is 0 for a file without data, or whose data cannot be found.
func (br *Browser) Position(ctx context.Context, e *tree.Entry) uint64 {
	if len(e.Content) == 0 {
		return 0
	}
	at, err := br.chunkStore.Locate(ctx, e.Content[0])
	if err != nil {
		return 0
	}
	return uint64(at.Pack)<<32 | uint64(at.Segment)
}

// ReadFile returns the content of a file. The data is verified, so the bytes before an error are correct.
func (br *Browser) ReadFile(ctx context.Context, s *Snapshot, name string) (*io.SectionReader, error) {
	e, err := br.find(ctx, s, name)
	if err != nil {
		return nil, err
	}
	return br.ReadEntry(ctx, s, name, &e)
}

// ReadEntry is like [Browser.ReadFile] for a caller that already has the file's entry.
func (br *Browser) ReadEntry(ctx context.Context, s *Snapshot, name string, e *tree.Entry) (*io.SectionReader, error) {
	f, err := br.open(ctx, s, name, e)
	if err != nil {
		return nil, err
	}
	return io.NewSectionReader(fileReader{ctx, f}, 0, f.size), nil
}

// fileReader reads a file until ctx is done.
type fileReader struct {
	ctx  context.Context
	file *File
}

func (r fileReader) ReadAt(p []byte, off int64) (int, error) { return r.file.ReadAt(r.ctx, p, off) }
