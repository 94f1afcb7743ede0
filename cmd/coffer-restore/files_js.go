package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"syscall/js"

	"coffer/internal/errhint"
	"coffer/upstream"
	"coffer/upstream/layout"
)

// files is a target that consists of the Files of a browser. It cannot write.
type files struct {
	upstream.Backend // nil: reading backups needs no other methods

	byName map[string]blob
	names  []string // sorted
}

// inRepository matches the path of a file of a repository. The parts are the folder of the target, and the name of the
// object, which needs no decoding.
var inRepository = regexp.MustCompile(`^(.*/|)(repo/[0-9a-f]{32}/.*)=$`)

// targetsIn returns the targets in a list of Files, the uppermost first. So the user may choose a disk or a folder on
// it.
func targetsIn(list js.Value) (all []*files) {
	found := make(map[string]map[string]blob)
	for i := range list.Length() {
		f := list.Index(i)
		match := inRepository.FindStringSubmatch(f.Get("webkitRelativePath").String())
		if match == nil {
			continue
		}
		top, name := match[1], match[2]

		// Skip names that would need decoding.
		if layout.Path(name) != name+"=" {
			continue
		}

		if found[top] == nil {
			found[top] = make(map[string]blob)
		}
		found[top][name] = blob{f}
	}

	byDepth := func(a, b string) int { return strings.Count(a, "/") - strings.Count(b, "/") }
	for _, top := range slices.SortedFunc(maps.Keys(found), byDepth) {
		all = append(all, &files{byName: found[top], names: slices.Sorted(maps.Keys(found[top]))})
	}
	return all
}

func (f *files) Head(_ context.Context, name string) (upstream.Info, error) {
	b, ok := f.byName[name]
	if !ok {
		return upstream.Info{}, upstream.ErrNotExist
	}
	info, err := layout.ReadTail(b, b.size())
	info.Name = name
	return info, err
}

func (f *files) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	info, err := f.Head(ctx, name)
	if err != nil {
		return nil, info, err
	}

	off, n = upstream.CutRange(off, n, info.Size)
	section := io.NewSectionReader(f.byName[name], off, n)
	return io.NopCloser(bufio.NewReaderSize(section, int(min(n, pieceSize)))), info, nil
}

func (f *files) List(_ context.Context, prefix, after string, fn func(upstream.Info) error) error {
	for _, name := range f.names {
		if strings.HasPrefix(name, prefix) && name > after {
			if err := fn(upstream.Info{Name: name, Size: max(0, f.byName[name].size()-layout.TailSize)}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (f *files) ListsLate() bool         { return false }
func (f *files) Locker() upstream.Locker { return nil }

// pieceSize is the number of bytes that pass between Go and the browser at once. Each call takes about a millisecond.
const pieceSize = 4 << 20

// blob is a File or Blob of the browser.
type blob struct{ js.Value }

func (b blob) size() int64 { return int64(b.Get("size").Float()) }

// ReadAt blocks until the browser has read the bytes, so it must not run in a callback of JavaScript.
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
		return 0, errhint.With(errors.New("the disk cannot be read"), "Is it still plugged in?")
	}

	n = js.CopyBytesToGo(p, js.Global().Get("Uint8Array").New(result))
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// blobWriter collects bytes in the browser, which has more room than the 4 GB of this program.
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

// blob returns all bytes. With this type, a browser does not add ".txt" to the name of a saved file.
func (w *blobWriter) blob() js.Value {
	w.flush()
	return js.Global().Get("Blob").New(w.parts, map[string]any{"type": "application/octet-stream"})
}
