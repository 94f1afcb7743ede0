package main

import (
	"bufio"
	"context"
	"io"
	"io/fs"
	"maps"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall/js"

	"coffer/internal/errhint"
	"coffer/upstream"
	"coffer/upstream/layout"
	"coffer/upstream/parity"
)

// files is a read-only backend over the File objects that the user selected in the browser.
type files struct {
	upstream.Backend // nil: reading backups needs no other methods

	form   layout.Form
	byName map[string]blob
	names  []string // sorted
	parity parity.Index
}

// inRepository matches the path of a repository file. The submatches are the target's directory and the object name,
// which needs no decoding.
var inRepository = regexp.MustCompile(`^(.*/|)(repo/[0-9a-f]{32}/.*?)=?$`)

// targetsIn finds the targets at any depth in a list of Files, shallowest first, so that the user can select either a
// whole disk or a folder on it.
func targetsIn(list js.Value) (all []*files) {
	byPath := make(map[string]blob)
	for i := range list.Length() {
		f := list.Index(i)
		byPath[f.Get("webkitRelativePath").String()] = blob{f}
	}

	found := make(map[string]*files)
	for path, file := range byPath {
		// WebAssembly has no preemption, so yield to let garbage collection finish during this loop.
		runtime.Gosched()

		match := inRepository.FindStringSubmatch(path)
		if match == nil {
			continue
		}
		top, name := match[1], match[2]

		// Skip files that are not objects, and names that would need decoding.
		form := formOf(byPath, top)
		if top+form.Path(name) != path {
			continue
		}

		if found[top] == nil {
			found[top] = &files{form: form, byName: make(map[string]blob)}
		}
		found[top].byName[name] = file
	}

	byDepth := func(a, b string) int { return strings.Count(a, "/") - strings.Count(b, "/") }
	for _, top := range slices.SortedFunc(maps.Keys(found), byDepth) {
		target := found[top]
		target.names = slices.Sorted(maps.Keys(target.byName))
		all = append(all, target)
	}
	return all
}

// formOf detects the file layout of the backup target whose root directory is top. byPath holds the files that the
// user selected in the browser, keyed by path.
func formOf(byPath map[string]blob, top string) layout.Form {
	return layout.Detect(func(path string) error {
		if _, exists := byPath[top+path]; !exists {
			return fs.ErrNotExist
		}
		return nil
	})
}

func (f *files) Head(ctx context.Context, name string) (upstream.Info, error) {
	_, info, err := f.describe(ctx, name, layout.Strict)
	return info, err
}

// describe opens the named object and reads its metadata with the given function. If ctx enables repairs, damaged data
// is reconstructed from parity as it is read.
func (f *files) describe(ctx context.Context, name string, how layout.Describer) (parity.File, upstream.Info, error) {
	file, err := f.Open(name)
	if err != nil {
		return nil, upstream.Info{}, err
	}
	if upstream.RepairEnabled(ctx) {
		file = f.parity.View(f, name, file)
	}

	info, err := how(f.form, file, file.Length())
	info.Name = name
	return file, info, err
}

func (f *files) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	file, info, err := f.describe(ctx, name, layout.Strict)
	if layout.Salvageable(name, err) {
		file, info, err = f.describe(ctx, name, layout.WithoutTail)
	}
	if err != nil {
		return nil, info, err
	}

	off, n = upstream.ClipRange(off, n, info.Size)
	section := io.NewSectionReader(file, off, n)
	return io.NopCloser(bufio.NewReaderSize(section, int(min(n, pieceSize)))), info, nil
}

// Names implements [parity.Disk].
func (f *files) Names(folder string) ([]string, error) {
	return slices.DeleteFunc(slices.Clone(f.names), func(name string) bool { return !strings.HasPrefix(name, folder) }), nil
}

// Open implements [parity.Disk].
func (f *files) Open(name string) (parity.File, error) {
	b, ok := f.byName[name]
	if !ok {
		return nil, upstream.ErrNotExist
	}
	return diskFile{blob: b, disk: f, name: name}, nil
}

// diskFile is the file of an object. It implements [parity.File].
type diskFile struct {
	blob
	disk *files
	name string
}

func (d diskFile) Length() int64 { return d.size() }

func (diskFile) Close() error { return nil }

// errBadSector has this hint because a browser reads through the page cache, where one bad sector can hide more than
// parity repairs.
var errBadSector = errhint.With(errhint.Reword(upstream.ErrDamaged, "a part of the disk cannot be read"),
	`The restore program on this disk may still get this file. See "READ ME.txt".`)

// ReadAt implements [io.ReaderAt]. A read error is reported as damage if other files are still readable, which rules
// out an unplugged disk.
func (d diskFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := d.blob.ReadAt(p, off)
	if err == nil || err == io.EOF || !d.disk.online(d.name) {
		return n, err
	}
	return d.readUpToError(p, off)
}

// readUpToError reads up to the first unreadable block, which it finds by bisection.
func (d diskFile) readUpToError(p []byte, off int64) (int, error) {
	n, err := d.blob.ReadAt(p, off)
	if err == nil || err == io.EOF {
		return n, err
	}

	first, last := off/parity.BlockSize, (off+int64(len(p))-1)/parity.BlockSize
	if first >= last {
		return 0, errBadSector
	}
	half := (first+last+1)/2*parity.BlockSize - off
	if n, err := d.readUpToError(p[:half], off); err != nil {
		return n, err
	}
	n, err = d.readUpToError(p[half:], off+half)
	return int(half) + n, err
}

// online reports whether the disk is still readable after a read error. It tries to read one byte from the first few
// files, not counting the named file that has just failed.
func (f *files) online(failed string) bool {
	return slices.ContainsFunc(f.names[:min(len(f.names), 4)], func(name string) bool {
		_, err := f.byName[name].ReadAt(make([]byte, 1), 0)
		return name != failed && err == nil
	})
}

func (f *files) List(_ context.Context, prefix, after string, fn func(upstream.Info) error) error {
	for _, name := range f.names {
		if strings.HasPrefix(name, prefix) && name > after {
			if err := fn(upstream.Info{Name: name, Size: f.form.Size(f.byName[name].size())}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (f *files) EventuallyConsistent() bool { return false }
func (f *files) Locker() upstream.Locker    { return nil }
func (f *files) Parity() upstream.Parity    { return nil }

// pieceSize is the number of bytes that pass between Go and the browser at once. Each call takes about a millisecond.
const pieceSize = 4 << 20

// blob is a File or Blob of the browser.
type blob struct{ js.Value }

func (b blob) size() int64 { return int64(b.Get("size").Float()) }

// ReadAt implements [io.ReaderAt]. It blocks until the browser has read the bytes, so it must not be called from a
// JavaScript callback.
func (b blob) ReadAt(p []byte, off int64) (n int, err error) {
	done := make(chan js.Value)
	settled := js.FuncOf(func(_ js.Value, a []js.Value) any {
		done <- a[0]
		return nil
	})
	defer settled.Release()

	// One callback receives both outcomes of the promise: the bytes, or an error.
	b.Call("slice", off, off+int64(len(p))).Call("arrayBuffer").Call("then", settled, settled)
	result := <-done
	if !result.InstanceOf(js.Global().Get("ArrayBuffer")) {
		return 0, errhint.With(errhint.Reword(upstream.ErrUnavailable, "the disk cannot be read"), "Is it still plugged in?")
	}

	n = js.CopyBytesToGo(p, js.Global().Get("Uint8Array").New(result))
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// blobWriter accumulates data in browser Blobs, which are not subject to WebAssembly's 4 GB memory limit.
type blobWriter struct {
	parts []any
	buf   []byte
}

func (w *blobWriter) Write(p []byte) (int, error) {
	w.buf = append(w.buf, p...)
	if len(w.buf) >= pieceSize {
		w.flush()
	}
	return len(p), nil
}

// flush moves the buffered bytes into a Blob, which frees their memory in this program.
func (w *blobWriter) flush() {
	a := js.Global().Get("Uint8Array").New(len(w.buf))
	js.CopyBytesToJS(a, w.buf)
	w.parts = append(w.parts, js.Global().Get("Blob").New([]any{a}))
	w.buf = w.buf[:0]
}

// blob returns everything written so far. Its MIME type keeps browsers from appending ".txt" when saving it.
func (w *blobWriter) blob() js.Value {
	w.flush()
	return js.Global().Get("Blob").New(w.parts, map[string]any{"type": "application/octet-stream"})
}
