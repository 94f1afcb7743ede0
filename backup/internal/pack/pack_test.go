package pack

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"reflect"
	"testing"

	"coffer/backup/internal/chunk"
	"coffer/test/testvector"
)

func id(b byte) chunk.ID { return chunk.ID(bytes.Repeat([]byte{b}, 32)) }

func example() *Manifest {
	return &Manifest{Name: Name{1, 2, 3}, Size: 4096, Segments: []Segment{
		{Compressed: true, Stored: 100, Chunks: []Chunk{{id(1), 200}, {id(2), 0}}},
		{Tree: true, Stored: 50, Chunks: []Chunk{{id(3), 50}}},
		{Tree: true, Compressed: true, Stored: 10, Chunks: []Chunk{}},
	}}
}

func TestPadded(t *testing.T) {
	for n := range 1 << 16 {
		p := Padded(n)
		if p < n || p > n+n*12/100+1 || Padded(p) != p {
			t.Fatalf("Padded(%d) = %d", n, p)
		}
	}
	sizes := map[int]bool{}
	for n := 24 << 20; n < 25<<20; n++ {
		sizes[Padded(n)] = true
	}
	if len(sizes) > 3 || Padded(24<<20+1) > 24<<20*103/100 {
		t.Errorf("Padded returns %d sizes between 24 and 25 MiB", len(sizes))
	}
}

// The footer describes the pack. The length of the pack is padded.
func TestTrailer(t *testing.T) {
	for _, segments := range []int{160, 1000, 99999} {
		rec := example()
		b := append(make([]byte, segments), PaddedTrailer(segments, rec)...)
		if len(b) != Padded(len(b)) || len(b) < 4096 || int(rec.Size) != len(b) {
			t.Errorf("the pack has %d bytes, its record says %d", len(b), rec.Size)
		}
		n, err := ParseTail(b[len(b)-TailSize:])
		if err != nil {
			t.Fatal(err)
		}
		got, err := ParseFooter(rec.Name, b[len(b)-TailSize-n:len(b)-TailSize], int64(len(b)))
		if err != nil || !reflect.DeepEqual(got, rec) {
			t.Errorf("%+v, %v", got, err)
		}
		if _, err := ParseFooter(rec.Name, b[len(b)-TailSize-n:len(b)-TailSize], int64(len(b))+1); !errors.Is(err, ErrFormat) {
			t.Errorf("a footer for another pack size: got %v, want ErrFormat", err)
		}
	}
	for _, bad := range [][]byte{nil, []byte("cpk1"), []byte("\x00\x00\x00\x00cpk2"), []byte("\xff\xff\xff\xffcpk1")} {
		if _, err := ParseTail(bad); !errors.Is(err, ErrFormat) {
			t.Errorf("tail %q: %v", bad, err)
		}
	}
}

// Two objects have the same name only if their random bytes and their contents are equal.
func TestNewName(t *testing.T) {
	seen := make(map[Name]bool)
	for range 100 {
		seen[NewName([]byte("a"))] = true
		seen[NewName(nil)] = true
	}
	if len(seen) != 200 {
		t.Errorf("%d names for 200 objects", len(seen))
	}
}

func TestVectors(t *testing.T) {
	want := map[string]error{"ok": nil, "format": ErrFormat}
	testvector.Each(t, 8, func(name, expect string, b []byte) {
		_, err := ParseIndex(b)
		if w, known := want[expect]; !known || !errors.Is(err, w) {
			t.Errorf("%s: %v, want %s", name, err, expect)
		}
		reencode(t, b)
	})
}

func reencode(t *testing.T, b []byte) {
	x, err := ParseIndex(b)
	if err != nil {
		if !errors.Is(err, ErrFormat) {
			t.Errorf("got %v, want ErrFormat", err)
		}
		return
	}
	if got := x.Append(nil); !bytes.Equal(got, b) {
		t.Errorf("encodes to\n%x\nwant\n%x", got, b)
	}
}

func FuzzIndex(f *testing.F) {
	testvector.Each(f, 8, func(_, _ string, b []byte) { f.Add(b) })
	f.Fuzz(func(t *testing.T, b []byte) { reencode(t, b) })
}

func FuzzFooter(f *testing.F) {
	rec := example()
	end := PaddedTrailer(160, rec)
	n, _ := ParseTail(end[len(end)-TailSize:])
	f.Add(end[len(end)-TailSize-n:len(end)-TailSize], int64(rec.Size))
	f.Fuzz(func(t *testing.T, b []byte, size int64) {
		rec, err := ParseFooter(Name{}, b, size)
		if err == nil && !bytes.Equal(rec.appendBody(nil), b) {
			t.Error("a parsed footer encodes to other bytes")
		}
	})
}

func TestCodec(t *testing.T) {
	text := bytes.Repeat([]byte("some text "), 1000)
	stored, ok := NewCompressor().Compress(text)
	if !ok || len(stored) > 500 {
		t.Fatalf("%d bytes, %v", len(stored), ok)
	}
	got, err := Decompress([]byte("before"), stored, len(text))
	if err != nil || string(got) != "before"+string(text) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	for _, size := range []int{0, len(text) - 1, len(text) + 1, MaxPlain + 1} {
		if _, err := Decompress(nil, stored, size); !errors.Is(err, ErrFormat) {
			t.Errorf("size %d: %v", size, err)
		}
	}
	if _, err := Decompress(nil, text, len(text)); !errors.Is(err, ErrFormat) {
		t.Errorf("decompressing plain text: got %v, want ErrFormat", err)
	}
	noise := make([]byte, 1000)
	for i := range noise {
		noise[i] = byte(rand.Uint32())
	}
	if got, ok := NewCompressor().Compress(noise); ok || !bytes.Equal(got, noise) {
		t.Error("random data was compressed")
	}
}

// The old index objects may be deleted once one part names them, so that part must be the last to be written.
func TestOnlyLastPartReplacesIndexes(t *testing.T) {
	whole := &Index{Replaces: []Name{{1}}, Manifests: []*Manifest{example(), example()}}
	want := []*Index{{Manifests: whole.Manifests[:1]}, {Manifests: whole.Manifests[1:], Replaces: whole.Replaces}}
	if got := whole.Split(1); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
