package folder

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"coffer/upstream"
	"coffer/upstream/layout"
)

func newTestFolder(t *testing.T) (*Backend, string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "a", "b")
	f, err := Create(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	})
	return f, dir
}

// A listing has the order of the names.
func TestListOrder(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		f, err := Create(filepath.Join(t.TempDir()))
		if err != nil {
			rt.Fatal(err)
		}
		defer f.Close()
		segment := rapid.OneOf(
			rapid.StringOfN(rapid.SampledFrom([]rune("a/.-0Z+=%")), 1, 5, -1),
			rapid.Map(rapid.IntRange(110, 125), func(n int) string { return strings.Repeat("a", n) }),
			rapid.Map(rapid.IntRange(116, 120), func(n int) string { return strings.Repeat("a", n) + "/-" }),
			rapid.Map(rapid.IntRange(116, 120), func(n int) string { return strings.Repeat("a", n) + "0" }),
		)
		names := rapid.SliceOfNDistinct(segment, 1, 12, rapid.ID).Draw(rt, "names")
		for _, n := range names {
			p := layout.Path(n) // write the file directly, because only its name matters here
			frame, _ := layout.NewTail(0, nil)
			if err := errors.Join(f.root.MkdirAll(filepath.Dir(p), 0o700), f.root.WriteFile(p, frame, 0o600)); err != nil {
				rt.Fatal(err)
			}
		}
		slices.Sort(names)
		prefix := rapid.SampledFrom(names).Draw(rt, "prefix")
		prefix = prefix[:rapid.IntRange(0, len(prefix)).Draw(rt, "cut")]
		after := rapid.SampledFrom(append(names, "", "a", "a/")).Draw(rt, "after")
		var want, got []string
		for _, n := range names {
			if strings.HasPrefix(n, prefix) && n > after {
				want = append(want, n)
			}
		}
		if err := f.List(t.Context(), prefix, after, func(i upstream.Info) error { got = append(got, i.Name); return nil }); err != nil {
			rt.Fatal(err)
		}
		if !slices.Equal(got, want) {
			rt.Fatalf("got %q, want %q", got, want)
		}
	})
}

// A damaged file is never returned as a complete object.
func TestDamagedFile(t *testing.T) {
	f, dir := newTestFolder(t)
	path := filepath.Join(dir, "x", "object=")
	for name, damage := range map[string]func([]byte) []byte{
		"cut in the tail": func(b []byte) []byte { return b[:len(b)-1] },
		"cut to nothing":  func([]byte) []byte { return nil },
		"bytes missing":   func(b []byte) []byte { return b[1:] },
		"bytes added":     func(b []byte) []byte { return append([]byte("x"), b...) },
		"foreign":         func([]byte) []byte { return bytes.Repeat([]byte("hello "), 100) },
		"metadata":        func(b []byte) []byte { b[4]++; return b },
		"etag":            func(b []byte) []byte { b[len(b)-10]++; return b },
		"size":            func(b []byte) []byte { b[len(b)-25] = 0xff; return b },
		"lines":           func(b []byte) []byte { b[len(b)-5] = 0xff; return b },
	} {
		if _, err := f.Put(t.Context(), "x/object", strings.NewReader("data"), 4, upstream.PutOptions{Meta: map[string]string{"k": "v"}}); err != nil {
			t.Fatal(err)
		}
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, damage(b), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, _, err := f.Get(t.Context(), "x/object", 0, -1); !errors.Is(err, upstream.ErrDamaged) || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: got %v, want upstream.ErrDamaged that names the file", name, err)
		}
		var listed []upstream.Info
		err = f.List(t.Context(), "", "", func(i upstream.Info) error { listed = append(listed, i); return nil })
		if err != nil || len(listed) != 1 || listed[0].ETag != "" {
			t.Errorf("%s: listed as %+v, %v", name, listed, err)
		}
		if _, err := f.Put(t.Context(), "x/object", strings.NewReader(""), 0, upstream.PutOptions{IfAbsent: true}); !errors.Is(err, upstream.ErrExists) {
			t.Errorf("%s: IfAbsent gives %v", name, err)
		}
	}
}

// The files of interrupted writers are deleted. The files of running writers stay.
func TestSweep(t *testing.T) {
	f, dir := newTestFolder(t)
	id, err := f.StartMultipart(t.Context(), "x", upstream.PutOptions{})
	if err != nil {
		t.Fatal(err)
	}
	own := filepath.Join(dir, layout.MetaDir)
	long := time.Now().Add(-30 * 24 * time.Hour)
	for _, name := range []string{"tmp/old", "tmp/new", "parts/old/00001"} {
		p := filepath.Join(own, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(p), 0o700), os.WriteFile(p, []byte("x"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(os.Chtimes(filepath.Join(own, "tmp/old"), long, long), os.Chtimes(filepath.Join(own, "parts/old"), long, long)); err != nil {
		t.Fatal(err)
	}
	again, err := Create(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	left, err := filepath.Glob(own + "/*/*")
	want := []string{filepath.Join(own, "parts", id), filepath.Join(own, "tmp/new")}
	if err != nil || !slices.Equal(left, want) {
		t.Errorf("left %q, want %q", left, want)
	}
}

// On FAT, the file of an interrupted writer may share clusters with an object. An upload is still removed, because its
// files were synced before they got there.
func TestSweepWithoutJournal(t *testing.T) {
	f, dir := newTestFolder(t)
	f.noJournal = true
	temp, upload := filepath.Join(dir, layout.Tmp, "old"), filepath.Join(dir, partsFolder, "old")
	old := time.Now().Add(-30 * 24 * time.Hour)
	err := errors.Join(
		os.WriteFile(temp, []byte("x"), 0o600), os.Chtimes(temp, old, old),
		os.Mkdir(upload, 0o700), os.Chtimes(upload, old, old),
		f.sweep(),
	)
	if err != nil {
		t.Fatal(err)
	}

	left, err := filepath.Glob(filepath.Join(dir, layout.MetaDir, "*", "*"))
	if want := []string{temp}; err != nil || !slices.Equal(left, want) {
		t.Errorf("left %q, %v; want %q", left, err, want)
	}
}

// sweptBody is a body. When it has been read for the first time, a process whose clock is years ahead opens the folder.
type sweptBody struct {
	*bytes.Reader
	t   *testing.T
	dir string
}

func (b *sweptBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	if err == nil || b.dir == "" {
		return n, err
	}
	dir := b.dir
	b.dir = ""
	old := time.Now().AddDate(-3, 0, 0)
	temps, _ := filepath.Glob(filepath.Join(dir, layout.Tmp, "*"))
	for _, temp := range temps {
		if err := os.Chtimes(temp, old, old); err != nil {
			b.t.Error(err)
		}
	}
	f, oerr := Open(dir)
	if oerr != nil || f.Close() != nil {
		b.t.Error(oerr)
	}
	return n, err
}

// A process with a wrong clock may remove the temporary file of another one. Then Put writes it again.
func TestSweptTooEarly(t *testing.T) {
	f, dir := newTestFolder(t)
	body := &sweptBody{bytes.NewReader([]byte("content")), t, dir}
	if _, err := f.Put(t.Context(), "name", body, 7, upstream.PutOptions{}); err != nil {
		t.Fatal(err)
	}
	if i, err := f.Head(t.Context(), "name"); err != nil || i.Size != 7 || body.dir != "" {
		t.Errorf("%+v, %v", i, err)
	}
}

// A folder whose disk was unplugged must not look empty.
func TestFolderGone(t *testing.T) {
	f, dir := newTestFolder(t)
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	_, errHead := f.Head(t.Context(), "object")
	_, errPut := f.Put(t.Context(), "object", strings.NewReader(""), 0, upstream.PutOptions{IfAbsent: true})
	errList := f.List(t.Context(), "", "", func(upstream.Info) error { return nil })
	for _, err := range []error{errHead, errPut, errList, f.Delete(t.Context(), "object")} {
		if !errors.Is(err, upstream.ErrUnavailable) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
	}
}

// A folder of a newer version is refused.
func TestFolderVersion(t *testing.T) {
	_, dir := newTestFolder(t)
	if err := os.WriteFile(filepath.Join(dir, layout.MetaDir, "layout"), []byte("coffer folder 2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Create(dir); err == nil || !strings.Contains(err.Error(), "layout") {
		t.Errorf("got %v", err)
	}
	if _, err := Create(""); err == nil {
		t.Error("an empty path is accepted")
	}
}

// A flipped bit in the marker must not stop a restore. After the marker is deleted, the folder can be changed again.
func TestDamagedMarker(t *testing.T) {
	first, dir := newTestFolder(t)
	put := func(f *Backend) error {
		_, err := f.Put(t.Context(), "coffer.json", strings.NewReader("{}"), 2, upstream.PutOptions{})
		return err
	}
	marker := filepath.Join(dir, layout.Marker)
	if err := errors.Join(put(first), os.WriteFile(marker, []byte("coffer folder 3\n"), 0o600)); err != nil {
		t.Fatal(err)
	}

	damaged, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer damaged.Close()
	for _, err := range []error{put(damaged), damaged.Delete(t.Context(), "coffer.json")} {
		if !errors.Is(err, layout.ErrUnknown) {
			t.Errorf("a change: got %v", err)
		}
	}
	if info, err := damaged.Head(t.Context(), "coffer.json"); err != nil || info.Size != 2 {
		t.Errorf("a read: got %+v, %v", info, err)
	}

	if err := os.Remove(marker); err != nil {
		t.Fatal(err)
	}
	mended, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(put(mended), mended.Close()); err != nil {
		t.Error(err)
	}
}

// A marker that is too short is not that of a newer version. Opening the folder writes it again.
func TestTornMarker(t *testing.T) {
	_, dir := newTestFolder(t)
	marker := filepath.Join(dir, layout.Marker)
	for _, size := range []int64{0, 8} {
		if err := os.Truncate(marker, size); err != nil {
			t.Fatal(err)
		}

		f, err := open(dir, modeWrite, new(health))
		if err != nil {
			t.Fatal(err)
		}
		got, err := os.ReadFile(marker)
		if err := errors.Join(err, f.Close()); err != nil || string(got) != layout.Version {
			t.Errorf("after a cut to %d bytes: %q, %v", size, got, err)
		}
	}
}

// Folders appear and disappear with their objects. No object may be lost meanwhile.
func TestFolderChurn(t *testing.T) {
	f, dir := newTestFolder(t)
	done := make(chan error)
	for i := range 4 {
		go func() {
			name := "d/e/" + string(rune('a'+i))
			for range 50 {
				if _, err := f.Put(t.Context(), name, strings.NewReader("x"), 1, upstream.PutOptions{}); err != nil {
					done <- err
					return
				}
				if err := f.Delete(t.Context(), name); err != nil {
					done <- err
					return
				}
			}
			done <- nil
		}()
	}
	for range 4 {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
		t.Errorf("left: %v, %v", entries, err)
	}
}
