package seal

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"testing"

	"coffer/test/need"
)

// isSealError reports whether callers can recognise err.
func isSealError(err error) bool {
	return errors.Is(err, ErrCorrupt) || errors.Is(err, ErrKey) || errors.Is(err, ErrVersion)
}

// wantPrefixThenError checks that each reader fails, and returns only a beginning of plain before that.
func wantPrefixThenError(t *testing.T, k *Keys, name string, sealed, plain []byte, what string) {
	t.Helper()
	streamed, errS := readStream(k, name, sealed)
	got, _, err := readObject(k, name, sealed)
	if !isSealError(errS) || !isSealError(err) {
		t.Errorf("%s: got %v and %v", what, errS, err)
	}
	if !bytes.HasPrefix(plain, streamed) || !bytes.HasPrefix(plain, got) {
		t.Errorf("%s: a reader returned bytes that were not written", what)
	}
}

// A change of any byte is noticed.
func TestFlipEveryByte(t *testing.T) {
	masks := []byte{1, 0x80}[:need.Rounds(t, 1, 2)]
	k := testKeys(t)
	plain := noise(3, 100)
	small, _ := multipart(t, k, []int{40, 0, 60})
	for _, c := range []struct {
		what, name string
		sealed     []byte
	}{
		{"aes", "", write(t, k, Options{Suite: SuiteAES}, plain, 100, Record{})},
		{"chacha, bound", "n", write(t, k, Options{Suite: SuiteChaCha, Name: "n"}, plain, 100, Record{})},
		{"footer", "", write(t, k, Options{Footer: true}, plain, 100, Record{ETag: "e"})},
		{"multipart", "", small},
	} {
		whole, _, err := readObject(k, c.name, c.sealed)
		if err != nil {
			t.Fatal(err)
		}
		for i := range c.sealed {
			for _, x := range masks {
				b := bytes.Clone(c.sealed)
				b[i] ^= x
				wantPrefixThenError(t, k, c.name, b, whole, c.what)
				if t.Failed() {
					t.Fatalf("%s: byte %d of %d", c.what, i, len(b))
				}
			}
		}
	}
}

// A cut object causes an error, wherever it was cut.
func TestTruncated(t *testing.T) {
	k := testKeys(t)
	plain := noise(4, 3*ChunkSize+10)
	for _, o := range []Options{{}, {Footer: true}} {
		sealed := write(t, k, o, plain, 1<<20, Record{})
		cuts := []int{0, 1, 8, ObjectHeaderSize, headerSize, headerSize + tagSize, len(sealed) - tailSize, len(sealed) - 1}
		for c := 1; c <= 3; c++ {
			at := headerSize + c*chunkSealed
			cuts = append(cuts, at-1, at, at+1, at+tagSize)
		}
		cuts = append(cuts, int(SealedSize(int64(len(plain))))-1)
		for _, n := range cuts {
			wantPrefixThenError(t, k, "", sealed[:n], plain, "cut")
			if t.Failed() {
				t.Fatalf("%+v: cut at %d of %d", o, n, len(sealed))
			}
		}
		wantPrefixThenError(t, k, "", append(bytes.Clone(sealed), 0), plain, "longer")
		wantPrefixThenError(t, k, "", append(bytes.Clone(sealed), sealed...), plain, "twice")
	}
}

// Chunks that were swapped, dropped, repeated, or taken from another object are noticed.
func TestSplice(t *testing.T) {
	k := testKeys(t)
	key, err := NewObjectKey(k, Options{})
	if err != nil {
		t.Fatal(err)
	}
	plain := noise(5, 4*ChunkSize)
	attempt := func() []byte {
		var b bytes.Buffer
		w, err := key.NewWriter(&b)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(plain); err != nil {
			t.Fatal(err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		return b.Bytes()
	}
	a, again, other := attempt(), attempt(), write(t, k, Options{}, plain, 1<<20, Record{})
	if bytes.Equal(a[headerSize:], again[headerSize:]) {
		t.Fatal("two attempts produced the same bytes, so nonces repeat")
	}
	chunk := func(b []byte, i int) []byte { return b[headerSize+i*chunkSealed:][:chunkSealed] }
	head := a[:headerSize]
	for what, b := range map[string][]byte{
		"swapped":         bytes.Join([][]byte{head, chunk(a, 1), chunk(a, 0), chunk(a, 2), chunk(a, 3)}, nil),
		"dropped":         bytes.Join([][]byte{head, chunk(a, 0), chunk(a, 2), chunk(a, 3)}, nil),
		"repeated":        bytes.Join([][]byte{head, chunk(a, 0), chunk(a, 0), chunk(a, 1), chunk(a, 2), chunk(a, 3)}, nil),
		"last moved":      bytes.Join([][]byte{head, chunk(a, 0), chunk(a, 1), chunk(a, 3)}, nil),
		"last repeated":   bytes.Join([][]byte{a, chunk(a, 3)}, nil),
		"of another":      bytes.Join([][]byte{head, chunk(a, 0), chunk(other, 1), chunk(a, 2), chunk(a, 3)}, nil),
		"of an attempt":   bytes.Join([][]byte{head, chunk(a, 0), chunk(again, 1), chunk(a, 2), chunk(a, 3)}, nil),
		"another's head":  bytes.Join([][]byte{other[:headerSize], a[headerSize:]}, nil),
		"attempt's head":  bytes.Join([][]byte{again[:headerSize], a[headerSize:]}, nil),
		"attempt's salts": bytes.Join([][]byte{a[:ObjectHeaderSize], again[ObjectHeaderSize:headerSize], a[headerSize:]}, nil),
	} {
		wantPrefixThenError(t, k, "", b, plain, what)
	}
}

// Body and footer of different attempts do not fit together.
func TestFooterBelongsToItsPart(t *testing.T) {
	k := testKeys(t)
	key, err := NewObjectKey(k, Options{Footer: true})
	if err != nil {
		t.Fatal(err)
	}
	var sealed [2][]byte
	for i := range sealed {
		var b bytes.Buffer
		w, err := key.NewWriter(&b)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(noise(uint64(i), 100)); err != nil {
			t.Fatal(err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		sealed[i] = b.Bytes()
	}
	n := SealedSize(100)
	mixed := append(bytes.Clone(sealed[0][:n]), sealed[1][n:]...)
	wantPrefixThenError(t, k, "", mixed, nil, "mixed")
}

// No reader visits the bytes between the last part and the footer, so there must be none.
func TestBytesBeforeFooter(t *testing.T) {
	k := testKeys(t)
	sealed, _ := multipart(t, k, []int{40})
	longer := slices.Insert(sealed, int(SealedSize(40)), 0)
	if _, _, err := readObject(k, "", longer); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v", err)
	}
}

// An error of the underlying reader is returned, and never looks like the end of an object.
func TestReaderFails(t *testing.T) {
	k := testKeys(t)
	sealed := write(t, k, Options{}, noise(6, 3*ChunkSize), 1<<20, Record{})
	broken := errors.New("broken line")
	for _, n := range []int{0, 10, headerSize, headerSize + chunkSealed, len(sealed) - 1} {
		src := func(context.Context, int64, int64) (io.ReadCloser, error) {
			return io.NopCloser(io.MultiReader(bytes.NewReader(sealed[:n]), failing{broken})), nil
		}
		r, err := ReadStart(t.Context(), src, int64(len(sealed)), maxSize, k, "")
		if err == nil {
			_, err = io.ReadAll(r)
		}
		if !errors.Is(err, broken) {
			t.Errorf("after %d bytes: got %v", n, err)
		}
	}
}

type failing struct{ err error }

func (f failing) Read([]byte) (int, error)  { return 0, f.err }
func (f failing) Write([]byte) (int, error) { return 0, f.err }

// After an error or Close, a Writer accepts nothing.
func TestWriterFails(t *testing.T) {
	k := testKeys(t)
	broken := errors.New("disk full")
	w, err := NewWriter(failing{broken}, k, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write(make([]byte, 2*ChunkSize)); !errors.Is(err, broken) {
		t.Errorf("Write: got %v", err)
	}
	if err := w.Close(); !errors.Is(err, broken) {
		t.Errorf("Close: got %v", err)
	}
	w, err = NewWriter(io.Discard, k, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write([]byte("x")); err == nil {
		t.Error("Write after Close succeeded")
	}
	if err := w.Close(); err == nil {
		t.Error("a second Close succeeded")
	}
	w, err = NewWriter(io.Discard, k, Options{Footer: true})
	if err != nil {
		t.Fatal(err)
	}
	w.SetRecord(Record{Writer: string(make([]byte, maxFooter))})
	if err := w.Close(); !errors.Is(err, ErrTooLarge) {
		t.Errorf("a footer that is too long: got %v", err)
	}
}

// No damage to a header makes an object look newer.
func TestDamagedHeaderIsNotNewer(t *testing.T) {
	k := NewKey().Keys(NewID())
	sealed := k.Seal("name", nil)
	for bit := range 8 * headerSize {
		once := modified(sealed, set(bit/8, 1<<(bit%8)))
		for _, damaged := range [][]byte{once, modified(once, set(8, 6))} {
			if _, err := k.Open("name", damaged); err == nil || errors.Is(err, ErrVersion) {
				t.Errorf("bit %d: %v", bit, err)
			}
		}
	}
}

// A later version may have other chunks or a longer header, so its objects may have any size.
func TestNewerObjectOfAnySize(t *testing.T) {
	k := NewKey().Keys(NewID())
	sealed := k.Seal("name", make([]byte, 2*ChunkSize))
	sealed[8]++
	wrapper := SuiteAES.aead(wrapKey(k, sealed, "name"))
	copy(sealed[offsetWrapped:], sealOnce(wrapper, nil, make([]byte, KeySize), sealed[:offsetWrapped]))

	for extra := range 2 * tagSize {
		size := headerSize + chunkSealed + extra
		if _, err := k.Open("name", sealed[:size]); !errors.Is(err, ErrVersion) {
			t.Errorf("%d bytes: %v", size, err)
		}
	}
}

// A transfer that ends between two chunks must not look like the end of the object.
func TestSourceEndsEarly(t *testing.T) {
	k := testKeys(t)
	sealed := write(t, k, Options{}, noise(5, 2*ChunkSize), 1<<20, Record{})
	for _, n := range []int{0, headerSize, headerSize + chunkSealed} {
		src := func(context.Context, int64, int64) (io.ReadCloser, error) {
			return io.NopCloser(bytes.NewReader(sealed[:n])), nil
		}
		r, err := ReadStart(t.Context(), src, int64(len(sealed)), maxSize, k, "")
		if err == nil {
			_, err = io.ReadAll(r)
		}
		if !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("after %d bytes: got %v", n, err)
		}
	}
}
