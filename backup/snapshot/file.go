package snapshot

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"sort"
	"sync"

	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// File is an open file of a snapshot. The data that it returns is verified. It is safe for concurrent
// use.
type File struct {
	browser *Browser
	name    string
	size    int64
	spans   []store.Span

	mu       sync.Mutex
	lastSpan int    // number of the span to which lastData belongs
	lastData []byte // the last chunk that was read, because the next read often needs it again
}

func (br *Browser) open(ctx context.Context, s *Snapshot, name string, e *tree.Entry) (*File, error) {
	if e.Flags&tree.Missing != 0 {
		return nil, neverRead(s, name)
	}
	if e.Type != tree.File {
		return nil, fmt.Errorf("%q in snapshot %.8s is a %s, not a file", name, s.ID, typeNames[e.Type])
	}

	spans, err := br.chunkStore.Spans(ctx, e)
	if err != nil {
		return nil, fmt.Errorf("%q in snapshot %.8s: %w", name, s.ID, err)
	}
	return &File{browser: br, name: name, size: e.Size, spans: spans, lastSpan: -1}, nil
}

// neverRead returns the error for a file or directory that has no content in s because the backup could not read it.
func neverRead(s *Snapshot, name string) error {
	return fmt.Errorf("%q in snapshot %.8s could not be read when it was backed up: %w", name, s.ID, report.ErrNotExist)
}

// Size is the length of the file.
func (f *File) Size() int64 { return f.size }

// span returns the index of the span containing off, or len(f.spans) if there is none.
func (f *File) span(off int64) int {
	return sort.Search(len(f.spans), func(i int) bool { return f.spans[i].Off+f.spans[i].Len > off })
}

// ReadAt reads len(p) bytes starting at off. If the file ends first, it reads fewer and returns io.EOF.
func (f *File) ReadAt(ctx context.Context, p []byte, off int64) (n int, err error) {
	for n < len(p) {
		i := f.span(off)
		if i == len(f.spans) || off < 0 {
			return n, io.EOF
		}

		s := f.spans[i]
		restOfSpan := s.Off + s.Len - off
		part := p[n:min(int64(len(p)), int64(n)+restOfSpan)]
		if s.Hole {
			clear(part)
		} else {
			data, err := f.chunk(ctx, i)
			if err != nil {
				return n, fmt.Errorf("%q: %w", f.name, err)
			}
			copy(part, data[off-s.Off:])
		}
		n += len(part)
		off += int64(len(part))
	}
	return n, nil
}

// chunk returns the data of the file's i'th span and caches it for the next call. During sequential reads, it also
// prefetches the following chunks.
func (f *File) chunk(ctx context.Context, i int) ([]byte, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lastSpan == i {
		return f.lastData, nil
	}

	inOrder := f.lastSpan == i-1
	if inOrder {
		f.browser.chunkStore.PrefetchSpans(ctx, f.spans, i)
	}

	// Many callers want only the start of a file, so do not read ahead from the first chunk.
	readAhead := inOrder && i > 0
	data, err := f.browser.chunkStore.Chunk(ctx, f.spans[i].ID, readAhead)
	if err != nil {
		return nil, err
	}

	f.lastSpan = i
	f.lastData = data
	return data, nil
}

// Handle is a handle to an entry in a snapshot, through which the entries below it can be opened without resolving
// paths from the root.
type Handle struct {
	Entry
	browser  *Browser
	snapshot *Snapshot
	raw      tree.Entry
}

// RootHandle returns the root directory of a snapshot.
func (br *Browser) RootHandle(s *Snapshot) *Handle { return br.handle(s, &s.Root) }

func (br *Browser) handle(s *Snapshot, e *tree.Entry) *Handle {
	return &Handle{Entry: entryOf(e), browser: br, snapshot: s, raw: *e}
}

// Children lists a directory in the byte order of the names. If the backup could not read the
// directory, the error is ErrNotExist.
func (h *Handle) Children(ctx context.Context) ([]*Handle, error) {
	if err := h.checkDir(); err != nil {
		return nil, err
	}
	entries, err := h.browser.chunkStore.Dir(ctx, h.raw.Subtree)
	if err != nil {
		return nil, fmt.Errorf("%q in snapshot %.8s: %w", h.Name, h.snapshot.ID, err)
	}

	all := make([]*Handle, len(entries))
	for i := range entries {
		all[i] = h.browser.handle(h.snapshot, &entries[i])
	}
	return all, nil
}

// Child returns the entry with this name.
func (h *Handle) Child(ctx context.Context, name string) (*Handle, error) {
	if err := h.checkDir(); err != nil {
		return nil, err
	}
	e, err := h.browser.chunkStore.Child(ctx, h.raw.Subtree, name)
	if err != nil {
		return nil, fmt.Errorf("%q in snapshot %.8s: %w", name, h.snapshot.ID, err)
	}
	return h.browser.handle(h.snapshot, &e), nil
}

// checkDir returns an error unless h is a directory that the backup could read.
func (h *Handle) checkDir() error {
	switch {
	case h.raw.Type != tree.Dir:
		return fmt.Errorf("%q in snapshot %.8s is a %s, not a directory: %w", h.Name, h.snapshot.ID, h.Type, ErrNoPath)
	case h.raw.Flags&tree.Missing != 0:
		return neverRead(h.snapshot, h.Name)
	}
	return nil
}

// DataSize returns the size of a file without its holes.
func (h *Handle) DataSize() int64 {
	n := h.raw.Size
	for _, hole := range h.raw.Holes {
		n -= hole.Len
	}
	return n
}

// CarryOver returns an entry that lets a new snapshot reuse h without reading its content again. The entry is meant for a
// [tree.SourceDir], and is valid only in the same repository.
func (h *Handle) CarryOver() tree.Entry {
	e := h.raw
	e.CarriedOver = true
	return e
}

// ContentID returns a string that is equal for files with the same chunks and holes. IDs are not comparable across
// backup keys. It returns "" if h is not a file or was never saved.
func (h *Handle) ContentID() string {
	if h.raw.Type != tree.File || h.Missing {
		return ""
	}

	hash := sha256.New()
	fmt.Fprintln(hash, h.raw.Size, h.raw.Holes)
	for _, id := range h.raw.Content {
		hash.Write(id[:])
	}
	return fmt.Sprintf("%x", hash.Sum(nil)[:16])
}

// Open opens a file for reading.
func (h *Handle) Open(ctx context.Context) (*File, error) {
	return h.browser.open(ctx, h.snapshot, h.Name, &h.raw)
}
