package parity

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/upstream"
	"coffer/upstream/layout"
)

const (
	repository = "0123456789abcdef0123456789abcdef"
	object     = "repo/" + repository + "/index/a"
	fullPack   = 24 << 20
)

// memoryFile has unreadable blocks.
type memoryFile struct {
	data []byte
	bad  map[int]bool
}

func (f *memoryFile) Length() int64 { return int64(len(f.data)) }

func (f *memoryFile) Close() error { return nil }

func (f *memoryFile) ReadAt(p []byte, off int64) (int, error) {
	for i := int(off) / BlockSize; i*BlockSize < int(off)+len(p); i++ {
		if f.bad[i] {
			return copy(p, f.data[off:max(int(off), i*BlockSize)]), upstream.ErrDamaged
		}
	}
	return bytes.NewReader(f.data).ReadAt(p, off)
}

type memoryDisk map[string]*memoryFile

func (d memoryDisk) Names(folder string) ([]string, error) {
	return slices.DeleteFunc(slices.Collect(maps.Keys(d)), func(n string) bool { return !strings.HasPrefix(n, folder) }), nil
}

func (d memoryDisk) Open(name string) (File, error) { return d[name], nil }

// pattern returns the content of the test vectors.
func pattern(length int) []byte {
	data := make([]byte, length)
	for i := range data {
		data[i] = byte(i + i/251 + i/65521)
	}
	return data
}

func parityOf(t testing.TB, data []byte) []byte {
	var b Builder
	for key := range Keys(object, int64(len(data))) {
		record, err := key.Encode(bytes.NewReader(data))
		if err != nil {
			t.Fatal(err)
		}
		b.Add(Entry{Key: key, Written: 1}, record)
	}
	return b.Bytes()
}

func stored(content []byte, bad ...int) *memoryFile {
	f := &memoryFile{data: bytes.Clone(content), bad: make(map[int]bool)}
	for _, i := range bad {
		f.bad[i] = true
	}
	return f
}

func withTail(content []byte) []byte { return slices.Concat(content, make([]byte, layout.TailSize)) }

func repaired(file, parity *memoryFile) ([]byte, error) {
	view := new(Index).View(memoryDisk{Folder(repository) + "p": parity}, object, file)
	data := make([]byte, file.Length())
	_, err := io.ReadFull(io.NewSectionReader(view, 0, view.Length()), data)
	return data, err
}

func expect(t *testing.T, what string, file, parity *memoryFile, want []byte) {
	t.Helper()
	if got, err := repaired(file, parity); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s in %d bytes is not repaired: %v", what, len(want), err)
	}
}

func TestAnySixBlocks(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, length := range []int{1, 300, BlockSize, 6 * BlockSize, 6*BlockSize + 1, 192 * BlockSize, 192*BlockSize + 7} {
		data := pattern(length)
		parity := stored(withTail(parityOf(t, data)))
		expect(t, "the first block", stored(data, 0), parity, data) // needs the padding of a short last block

		blocks := random.Perm(shape(length).blocks())
		blocks = append(blocks[:min(len(blocks), 5)], len(blocks)-1)
		expect(t, "a read error", stored(data, blocks...), parity, data)

		flipped := stored(data)
		for _, i := range blocks {
			flipped.data[i*BlockSize] = ^data[i*BlockSize]
		}
		expect(t, "a wrong byte", flipped, parity, data)
	}
}

func TestRunsInLargeFiles(t *testing.T) {
	need.Slow(t)
	data := pattern(fullPack)
	parity := stored(withTail(parityOf(t, data)))
	if overhead := float64(parity.Length()) / fullPack; overhead > 0.034 {
		t.Errorf("parity takes %.2f %%", 100*overhead)
	}

	file := stored(data)
	clear(file.data[5<<20:][:768<<10])
	expect(t, "a run of 768 KiB", file, parity, data)

	// A file of two spans, with damage on both sides of the boundary.
	data = pattern(spanSize + 100_000)
	last := spanSize / BlockSize
	expect(t, "a read error", stored(data, last-1, last), stored(withTail(parityOf(t, data))), data)
}

// Each block of a parity file, whether it has a table, checksums or parity, may fail together with the object.
func TestDamagedParity(t *testing.T) {
	data := pattern(8 << 20)[:need.Rounds(t, 100, 1100)*BlockSize]
	content := withTail(parityOf(t, data))
	for i := range shape(len(content)).blocks() {
		expect(t, "a read error", stored(data, 0, 50), stored(content, i), data)
	}
}

func TestBeyondRepair(t *testing.T) {
	data := pattern(20 * BlockSize)
	parity := stored(withTail(parityOf(t, data)))
	if _, err := repaired(stored(data, 1, 2, 3, 4, 5, 6, 7), parity); !errors.Is(err, upstream.ErrDamaged) {
		t.Errorf("seven unreadable blocks in one column: %v", err)
	}

	// The record belongs to an earlier file of the same name and length.
	other := bytes.Repeat([]byte{7}, len(data))
	expect(t, "a stale record", stored(other), parity, other)
}

func TestVectors(t *testing.T) {
	raw, err := os.ReadFile("testdata/vectors.json")
	if err != nil {
		t.Fatal(err)
	}
	var vectors struct {
		Name  string
		Files []struct {
			Length      int
			SHA256, Hex string
		}
	}
	if err := json.Unmarshal(raw, &vectors); err != nil || vectors.Name != object || len(vectors.Files) == 0 {
		t.Fatalf("the vectors are unusable: %v", err)
	}

	for _, v := range vectors.Files {
		got := parityOf(t, pattern(v.Length))
		sum := sha256.Sum256(got)
		if hex.EncodeToString(sum[:]) != v.SHA256 || (v.Hex != "" && hex.EncodeToString(got) != v.Hex) {
			t.Errorf("the parity file for %d bytes has the hash %x", v.Length, sum)
		}
	}
}

func TestOnlySealedObjectsHaveRecords(t *testing.T) {
	top := "repo/" + repository + "/"
	for _, name := range []string{top + "packs/00/a", top + "older/a", "s3/" + repository + "/a"} {
		if FolderOf(name) != top+"parity/" {
			t.Errorf("%s gets no record", name)
		}
	}
	for _, name := range []string{"coffer.json", top + "key.json", top + "card", top + "parity/a", "endpoint/" + repository} {
		if FolderOf(name) != "" {
			t.Errorf("%s gets a record", name)
		}
	}
}

// Whatever a parity file contains, a complete object stays readable. A file without a tail may be given another length.
func FuzzParityFile(f *testing.F) {
	for _, length := range []int{3, 7 * BlockSize} {
		f.Add(parityOf(f, pattern(length)), uint16(length))
		f.Add(parityOf(f, pattern(length)), uint16(91))
	}
	f.Fuzz(func(t *testing.T, content []byte, length uint16) {
		// An attacker can compute the checksum of the table.
		if end := headSize + entrySize + footSize; len(content) >= end {
			content = bytes.Clone(content)
			copy(content[end-sumSize:], appendSums(nil, content[:end-sumSize]))
		}

		parity := stored(withTail(content))
		file := stored(append(pattern(int(length)), 0)[:max(length, 1)])
		file.data[0]++
		_, err := repaired(file, parity)
		if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, upstream.ErrDamaged) {
			t.Fatal(err)
		}

		size := max(file.Length()-layout.TailSize, 0)
		tail, _ := layout.NewTail(size, nil)
		if _, err := repaired(stored(append(file.data[:size], tail...)), parity); err != nil {
			t.Fatal(err)
		}
	})
}

func BenchmarkEncode(b *testing.B) {
	data := pattern(fullPack)
	b.SetBytes(fullPack)
	for b.Loop() {
		parityOf(b, data)
	}
}

// XFS, btrfs and tmpfs allow a sparse file of this length.
func TestKeysOfLongestFile(t *testing.T) {
	for key := range Keys(object, math.MaxInt64) {
		t.Fatalf("got %+v, which no table can store", key)
	}
}

// A record is replaced unless it matches the intact file exactly.
func TestVerify(t *testing.T) {
	data := pattern(20 * BlockSize)
	disk := memoryDisk{Folder(repository) + "p": stored(withTail(parityOf(t, data)))}
	for name, tt := range map[string]struct {
		file []byte
		want bool
	}{"current": {data, true}, "stale": {make([]byte, len(data)), false}, "missing": {data[1:], false}} {
		if ok, _, err := new(Index).Verify(disk, object, stored(tt.file)); ok != tt.want || err != nil {
			t.Errorf("a %s record: got %t, %v", name, ok, err)
		}
	}
}

// Damage can change the length of a file. A complete file of another length, however, is a newer write.
func TestLengthIsRestored(t *testing.T) {
	complete := func(size int) []byte {
		tail, _ := layout.NewTail(int64(size), nil)
		return append(pattern(size), tail...)
	}
	original, newer := complete(20*BlockSize), complete(10*BlockSize)
	disk := memoryDisk{Folder(repository) + "p": stored(withTail(parityOf(t, original)))}
	for name, tt := range map[string]struct{ file, want []byte }{
		"truncated": {original[:19*BlockSize], original},
		"padded":    {slices.Concat(original, make([]byte, 100)), original},
		"newer":     {newer, newer},
	} {
		view := new(Index).View(disk, object, stored(tt.file))
		got, err := io.ReadAll(io.NewSectionReader(view, 0, view.Length()))
		if err != nil || !bytes.Equal(got, tt.want) || (view.Unverified > 0) != (name == "newer") {
			t.Errorf("the %s file has %d bytes and %d unverified blocks, %v", name, len(got), view.Unverified, err)
		}
	}
}
