package tree

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"coffer/backup/internal/chunk"
	"coffer/test/testvector"
)

// example returns one entry of each type, with all fields.
func example() []Entry {
	id := func(b byte) chunk.ID { return chunk.ID(bytes.Repeat([]byte{b}, 32)) }
	return []Entry{
		{Name: "\xff name", Type: File, Flags: Changed, Mode: 0o4755, UID: 1000, GID: 1 << 31, Mtime: Time{-1, 999_999_999},
			Ctime: Time{1 << 40, 0}, Inode: 1 << 63, Size: 5000, Content: []chunk.ID{id(1), id(2)},
			Holes: []Hole{{0, 10}, {4096, 100}}, Xattrs: []Xattr{{"user.a", []byte("x")}, {"user.b", nil}}},
		{Name: "block", Type: BlockDevice, Mode: 0o600, Major: 8, Minor: 1 << 19},
		{Name: "char", Type: CharDevice, Mode: 0o600, Major: 1, Minor: 3},
		{Name: "dir", Type: Dir, Mode: 0o1777, Size: 1 << 50, Count: 12, Subtree: id(9)},
		{Name: "fifo", Type: FIFO, Mode: 0},
		{Name: "large", Type: File, Flags: Indirect, Size: 1 << 45, Content: []chunk.ID{id(4)}},
		{Name: "link", Type: File, Flags: Linked, Inode: 7, Device: 3},
		{Name: "missing", Type: File, Flags: Missing},
		{Name: "symlink", Type: Symlink, Mode: 0o777, Target: "/a/\xfe"},
	}
}

func sorted() []Entry {
	e := example()
	return append(e[1:], e[0])
}

func TestRoundTrip(t *testing.T) {
	var node []byte
	_, err := Encode(sorted(), func(b []byte) (chunk.ID, error) { node = b; return chunk.ID{}, nil })
	if err != nil {
		t.Fatal(err)
	}
	got, leaves, err := Decode(node)
	if err != nil || leaves != nil {
		t.Fatal(err, leaves)
	}
	for i, e := range sorted() {
		for j := range e.Xattrs {
			if e.Xattrs[j].Value == nil {
				got[i].Xattrs[j].Value = nil
			}
		}
		if !reflect.DeepEqual(got[i], e) {
			t.Errorf("got %+v\nwant %+v", got[i], e)
		}
	}
}

func TestSelect(t *testing.T) {
	var node []byte
	_, err := Encode(sorted(), func(b []byte) (chunk.ID, error) { node = b; return chunk.ID{}, nil })
	if err != nil {
		t.Fatal(err)
	}
	all, _, _ := Decode(node)
	for _, types := range [][]Type{{File}, {Dir, Symlink}, {CharDevice}} {
		other := func(e Entry) bool { return !slices.Contains(types, e.Type) }
		want := slices.DeleteFunc(slices.Clone(all), other)
		got, _, err := Select(node, func(e *Entry) bool { return !other(*e) })
		if err != nil || len(want) == 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("types %d: got %+v, %v\nwant %+v", types, got, err, want)
		}
	}
}

// A large directory has several chunks. One new name changes only one of them.
func TestSplit(t *testing.T) {
	var entries []Entry
	for i := range 40_000 {
		entries = append(entries, Entry{Name: fmt.Sprintf("%08d-%s", i*10, strings.Repeat("x", 60)), Type: FIFO})
	}
	store := func(nodes map[chunk.ID][]byte) func([]byte) (chunk.ID, error) {
		h := chunk.NewHasher([32]byte{})
		return func(b []byte) (chunk.ID, error) {
			id := h.Sum(b)
			nodes[id] = bytes.Clone(b)
			return id, nil
		}
	}
	before, after := map[chunk.ID][]byte{}, map[chunk.ID][]byte{}
	id, err := Encode(entries, store(before))
	if err != nil {
		t.Fatal(err)
	}
	_, leaves, err := Decode(before[id])
	if err != nil || len(leaves) < 3 {
		t.Fatalf("%d leaves: %v", len(leaves), err)
	}
	n := 0
	for _, l := range leaves {
		part, _, err := Decode(before[l.ID])
		if err != nil || part[0].Name != l.First {
			t.Fatal(err)
		}
		n += len(part)
	}
	if n != len(entries) {
		t.Errorf("%d entries in the leaves, want %d", n, len(entries))
	}
	entries[20_000].Name += "y"
	if _, err := Encode(entries, store(after)); err != nil {
		t.Fatal(err)
	}
	fresh, size := 0, 0
	for id := range after {
		if _, ok := before[id]; !ok {
			fresh++
			size += len(after[id])
		}
	}
	if fresh > 3 || size > 100_000 {
		t.Errorf("one name changed %d of %d chunks, with %d bytes", fresh, len(after), size)
	}
}

func TestLists(t *testing.T) {
	var ids []chunk.ID
	h := chunk.NewHasher([32]byte{})
	for i := range 60_000 {
		ids = append(ids, h.Sum(fmt.Append(nil, i)))
	}
	var got []chunk.ID
	count := 0
	_, err := StoreLists(ids, func(b []byte) (chunk.ID, error) {
		part, err := parseList(b)
		got = append(got, part...)
		count++
		return chunk.ID{}, err
	})
	if err != nil || !reflect.DeepEqual(got, ids) || count < 2 {
		t.Errorf("%d lists hold %d of %d ids: %v", count, len(got), len(ids), err)
	}
	for _, bad := range [][]byte{nil, make([]byte, 31), make([]byte, 33)} {
		if _, err := parseList(bad); !errors.Is(err, ErrFormat) {
			t.Errorf("%d bytes: %v", len(bad), err)
		}
	}
}

func TestVectors(t *testing.T) {
	want := map[string]error{"ok": nil, "format": ErrFormat, "version": ErrVersion}
	testvector.Each(t, 10, func(name, expect string, node []byte) {
		_, _, err := Decode(node)
		if w, known := want[expect]; !known || !errors.Is(err, w) {
			t.Errorf("%s: %v, want %s", name, err, expect)
		}
		if expect == "ok" {
			reencode(t, node)
		}
	})
}

// reencode checks that a parsed node is encoded to the same bytes again.
func reencode(t *testing.T, node []byte) {
	entries, leaves, err := Decode(node)
	if err != nil {
		if !errors.Is(err, ErrFormat) && !errors.Is(err, ErrVersion) {
			t.Errorf("an error without sentinel: %v", err)
		}
		return
	}
	var body []byte
	for i := range entries {
		body = entries[i].Append(body)
	}
	for _, l := range leaves {
		body = appendString(append(body, l.ID[:]...), l.First)
	}
	kind := byte(kindLeaf)
	if leaves != nil {
		kind = kindBranch
	}
	if got := appendNode(nil, kind, len(entries)+len(leaves), body); !bytes.Equal(got, node) {
		t.Errorf("encodes to\n%x\nwant\n%x", got, node)
	}
}

func FuzzDecode(f *testing.F) {
	testvector.Each(f, 10, func(_, _ string, node []byte) { f.Add(node) })
	f.Fuzz(func(t *testing.T, node []byte) { reencode(t, node) })
}

func FuzzLists(f *testing.F) {
	f.Add(make([]byte, 64))
	f.Fuzz(func(t *testing.T, b []byte) {
		ids, err := parseList(b)
		if err == nil && len(ids)*32 != len(b) {
			t.Errorf("%d ids of %d bytes", len(ids), len(b))
		}
	})
}

// Decode accepts the shortest possible entry. It compares the number of entries with the length of the data.
func TestShortestEntry(t *testing.T) {
	b := EncodeEntry(&Entry{Name: "a", Type: FIFO})
	if got, _, err := Decode(b); err != nil || len(got) != 1 || len(b) != 3+minEntry {
		t.Errorf("%d bytes: %v", len(b), err)
	}
}

// A node that readers refuse would make its whole directory unrestorable.
func TestEncodeRefusesUnreadableNode(t *testing.T) {
	for _, entries := range [][]Entry{
		{{Name: "..", Type: File}},
		{{Name: "a/b", Type: File}},
		{{Name: "a", Type: File}, {Name: "a", Type: File}},
	} {
		_, err := Encode(entries, func([]byte) (chunk.ID, error) { return chunk.ID{}, nil })
		if !errors.Is(err, ErrFormat) {
			t.Errorf("%q: got %v, want ErrFormat", entries[0].Name, err)
		}
	}
}
