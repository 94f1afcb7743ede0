package seal

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"testing"
)

// multipart seals parts of the given sizes, beginning with the last one. It seals most of them twice,
// like a client that tries again.
func multipart(t testing.TB, k *Keys, sizes []int) (sealed, plain []byte) {
	t.Helper()
	key, err := NewObjectKey(k, Options{Multipart: true})
	if err != nil {
		t.Fatal(err)
	}
	// An upload may continue in another process, which has only the header.
	if key, err = OpenObjectKey(k, key.Header(), ""); err != nil {
		t.Fatal(err)
	}
	parts, bodies := make([]PartInfo, len(sizes)), make([][]byte, len(sizes))
	for i := len(sizes) - 1; i >= 0; i-- {
		for range min(i+1, 2) {
			var b bytes.Buffer
			w, err := key.NewPartWriter(&b, 10*i+1)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := w.Write(noise(uint64(i), sizes[i])); err != nil {
				t.Fatal(err)
			}
			if err := w.Close(); err != nil {
				t.Fatal(err)
			}
			if parts[i].Salt == w.Part().Salt {
				t.Fatal("a part that was sealed twice has the same salt")
			}
			parts[i], bodies[i] = w.Part(), b.Bytes()
			if int64(b.Len()) != parts[i].Sealed() {
				t.Fatalf("the part has %d bytes, its description says %d", b.Len(), parts[i].Sealed())
			}
		}
		plain = append(noise(uint64(i), sizes[i]), plain...)
	}
	footer, err := key.Footer(parts, Record{ETag: "x"})
	if err != nil {
		t.Fatal(err)
	}
	return append(bytes.Join(bodies, nil), footer...), plain
}

// NewWholeReader needs one request. It returns the last byte only if the footer is intact.
func TestWholeReader(t *testing.T) {
	k := testKeys(t)
	for _, sizes := range [][]int{{0}, {5}, {0, 0}, {ChunkSize, 1, 0}, {3 * ChunkSize, 2*ChunkSize + 1}} {
		sealed, plain := multipart(t, k, sizes)
		read := func(b []byte) ([]byte, error) {
			m := &memory{b: sealed}
			obj, err := OpenObject(t.Context(), m.source, int64(len(sealed)), k, "")
			if err != nil {
				t.Fatal(err)
			}
			known, err := obj.Key().Object((&memory{b: b}).source, obj.Parts(), Record{})
			if err != nil {
				t.Fatal(err)
			}
			r, err := known.NewWholeReader(t.Context(), int64(len(b)))
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			return io.ReadAll(r)
		}
		if got, err := read(sealed); err != nil || !bytes.Equal(got, plain) {
			t.Errorf("%v: %d bytes, %v", sizes, len(got), err)
		}
		for _, back := range []int{1, 100, 500} {
			bent := bytes.Clone(sealed)
			bent[len(bent)-back] ^= 1
			if got, err := read(bent); !errors.Is(err, ErrCorrupt) || sizes[len(sizes)-1] > 0 && len(got) == len(plain) {
				t.Errorf("%v, damaged %d bytes before the end: %d bytes, %v", sizes, back, len(got), err)
			}
		}
	}
}

// Ranges contain the right bytes, and fetch only the chunks that they need.
func TestRanges(t *testing.T) {
	k := testKeys(t)
	type object struct{ sealed, plain []byte }
	var objects []object
	for _, n := range sizes {
		plain := noise(uint64(n), n)
		objects = append(objects, object{write(t, k, Options{}, plain, 1<<20, Record{}), plain}, object{write(t, k, Options{Footer: true}, plain, 1<<20, Record{}), plain})
	}
	for _, sizes := range [][]int{{0}, {5}, {0, 0, 0}, {ChunkSize, 1, 0, 2*ChunkSize + 1, 0}, {100, 200, 300}, {3 * ChunkSize, 3 * ChunkSize}} {
		sealed, plain := multipart(t, k, sizes)
		objects = append(objects, object{sealed, plain})
	}
	random := rand.New(rand.NewPCG(1, 2))
	for _, o := range objects {
		m := &memory{b: o.sealed}
		obj, err := OpenObject(t.Context(), m.source, int64(len(o.sealed)), k, "")
		if err != nil {
			t.Fatal(err)
		}
		size := int64(len(o.plain))
		if obj.Size() != size {
			t.Fatalf("size %d, want %d", obj.Size(), size)
		}
		known, err := obj.Key().Object(m.source, obj.Parts(), obj.Record())
		if err != nil {
			t.Fatal(err)
		}
		for range 60 {
			off := random.Int64N(size + 1)
			n := random.Int64N(size - off + 2)
			if random.IntN(4) == 0 {
				off = min(off/ChunkSize*ChunkSize, size)
			}
			m.fetches, m.fetched = 0, 0
			r, err := known.NewReader(t.Context(), off, n)
			if err != nil {
				t.Fatal(err)
			}
			got, err := io.ReadAll(r)
			if want := o.plain[off:min(off+n, size)]; err != nil || !bytes.Equal(got, want) {
				t.Fatalf("%d+%d of %d: got %d bytes, %v", off, n, size, len(got), err)
			}
			if err := r.Close(); err != nil {
				t.Fatal(err)
			}
			most := n + 2*chunkSealed + n/ChunkSize*tagSize + int64(len(obj.Parts()))*(headerSize+tagSize)
			if m.fetches > 1 || m.fetched > most {
				t.Errorf("%d+%d: %d requests, %d bytes", off, n, m.fetches, m.fetched)
			}
		}
		if _, err := obj.NewReader(t.Context(), size+1, 1); err == nil {
			t.Error("a range beyond the end was opened")
		}
	}
}

// ReadStart needs one request, for the chunks that contain the bytes.
func TestReadStart(t *testing.T) {
	k, plain := testKeys(t), noise(1, 2*ChunkSize+1)
	for _, n := range sizes {
		m := &memory{b: k.Seal("name", plain)}
		r := must(ReadStart(t.Context(), m.source, int64(len(m.b)), int64(n), k, "name"))
		got, err := io.ReadAll(r)
		if err != nil || !bytes.Equal(got, plain[:min(n, len(plain))]) ||
			m.fetches != 1 || m.fetched > SealedSize(int64(n+ChunkSize)) {
			t.Errorf("%d bytes: got %d, %v, after fetching %d", n, len(got), err, m.fetched)
		}
	}
}

// Opening a small object takes one request, and a large one two, or three with a footer.
func TestOpenRequests(t *testing.T) {
	k := testKeys(t)
	for _, c := range []struct {
		o       Options
		size    int
		fetches int
	}{{Options{}, 1000, 1}, {Options{Footer: true}, 1000, 1}, {Options{}, 1 << 20, 1}, {Options{Footer: true}, 1 << 20, 2}} {
		m := &memory{b: write(t, k, c.o, noise(1, c.size), 1<<20, Record{})}
		o, err := OpenObject(t.Context(), m.source, int64(len(m.b)), k, "")
		if err != nil || m.fetches != c.fetches {
			t.Errorf("%+v: %d requests, %v", c, m.fetches, err)
		}
		var b bytes.Buffer
		r, err := o.NewReader(t.Context(), 0, -1)
		if err != nil {
			t.Fatal(err)
		}
		if n, err := io.Copy(&b, r); err != nil || n != int64(c.size) || !bytes.Equal(b.Bytes(), noise(1, c.size)) {
			t.Errorf("%+v: copied %d, %v", c, n, err)
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := r.Read(make([]byte, 1)); err == nil || err == io.EOF {
			t.Errorf("a closed reader answered %v", err)
		}
	}
}

// The largest possible table of parts can be read.
func TestManyParts(t *testing.T) {
	k := testKeys(t)
	key, err := NewObjectKey(k, Options{Multipart: true})
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	var parts []PartInfo
	for n := 1; n <= MaxParts; n++ {
		w, err := key.NewPartWriter(&b, n)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write([]byte{byte(n)}); err != nil {
			t.Fatal(err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		p := w.Part()
		p.MD5, p.Checksum = make([]byte, 16), make([]byte, 64)
		parts = append(parts, p)
	}
	footer, err := key.Footer(parts, Record{})
	if err != nil {
		t.Fatal(err)
	}
	m := &memory{b: append(b.Bytes(), footer...)}
	o, err := OpenObject(t.Context(), m.source, int64(len(m.b)), k, "")
	if err != nil || m.fetches != 3 {
		t.Fatalf("%d requests, %v", m.fetches, err)
	}
	r, err := o.NewReader(t.Context(), 4998, 3)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, []byte{0x87, 0x88, 0x89}) {
		t.Errorf("got %x, %v", got, err)
	}
	for _, n := range []int{0, -1, MaxParts + 1} {
		if _, err := key.NewPartWriter(io.Discard, n); err == nil {
			t.Errorf("part number %d was accepted", n)
		}
	}
	parts[3], parts[4] = parts[4], parts[3]
	if _, err := key.Footer(parts, Record{}); err == nil {
		t.Error("a footer with parts in the wrong order was accepted")
	}
	if _, err := key.Footer(nil, Record{}); err == nil {
		t.Error("a footer without parts was accepted")
	}
}

// Parts can be sealed concurrently.
func TestPartsInParallel(t *testing.T) {
	key, err := NewObjectKey(testKeys(t), Options{Multipart: true})
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	salts := make([][32]byte, 16)
	for i := range salts {
		wg.Go(func() {
			w, err := key.NewPartWriter(io.Discard, i+1)
			if err == nil {
				_, err = w.Write(make([]byte, 200000))
			}
			if err == nil {
				err = w.Close()
			}
			if err != nil {
				t.Error(err)
				return
			}
			salts[i] = w.Part().Salt
		})
	}
	wg.Wait()
	seen := make(map[[32]byte]bool)
	for _, s := range salts {
		seen[s] = true
	}
	if len(seen) != len(salts) {
		t.Error("two parts share a salt")
	}
}

// A source that fails, ends early or reports a wrong size causes an error.
func TestSourceFails(t *testing.T) {
	k := testKeys(t)
	m := &memory{b: write(t, k, Options{}, noise(2, 5*ChunkSize), 1<<20, Record{})}
	short := func(ctx context.Context, off, n int64) (io.ReadCloser, error) {
		return io.NopCloser(io.LimitReader(bytes.NewReader(m.b[off:]), n/2)), nil
	}
	o, err := OpenObject(t.Context(), m.source, int64(len(m.b)), k, "")
	if err != nil {
		t.Fatal(err)
	}
	cut, err := o.Key().Object(short, o.Parts(), o.Record())
	if err != nil {
		t.Fatal(err)
	}
	r, err := cut.NewReader(t.Context(), 0, -1)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(r); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("a source that ends early: got %v", err)
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenObject(t.Context(), short, int64(len(m.b)), k, ""); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("header cut: got %v", err)
	}
	gone := errors.New("gone")
	fails := func(context.Context, int64, int64) (io.ReadCloser, error) { return nil, gone }
	if _, err := OpenObject(t.Context(), fails, int64(len(m.b)), k, ""); !errors.Is(err, gone) {
		t.Errorf("got %v", err)
	}
}

// Functions refuse objects of another kind.
func TestWrongKind(t *testing.T) {
	k := testKeys(t)
	many, err := NewObjectKey(k, Options{Multipart: true})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := many.NewWriter(io.Discard); err == nil {
		t.Error("NewWriter accepts the key of a multipart object")
	}
	one, err := NewObjectKey(k, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := one.NewPartWriter(io.Discard, 1); err == nil {
		t.Error("NewPartWriter accepts the key of an object that is not multipart")
	}
	if _, err := NewObjectKey(k, Options{Suite: 9}); !errors.Is(err, ErrVersion) {
		t.Errorf("suite 9: %v", err)
	}
	sealed, _ := multipart(t, k, []int{10})
	if _, err := k.Open("", sealed); !errors.Is(err, ErrCorrupt) {
		t.Errorf("Open of a multipart object: got %v, want ErrCorrupt", err)
	}
	if _, err := one.Object(nil, nil, Record{}); err == nil {
		t.Error("an object without parts was accepted")
	}
	if _, err := many.Object(nil, []PartInfo{{Number: 1, Size: -1}}, Record{}); err == nil {
		t.Error("a part of negative size was accepted")
	}
}
