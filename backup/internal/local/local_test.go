package local

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"coffer/backup/internal/chunk"
)

func sum(b []byte) chunk.ID { return chunk.NewHasher([32]byte{}).Sum(b) }

func TestTrees(t *testing.T) {
	path := filepath.Join(t.TempDir(), "trees")
	nodes := [][]byte{[]byte("one"), []byte("two"), {3}}
	w := NewTreeWriter(path)
	for _, n := range nodes {
		w.Add(sum(n), n)
		w.Add(sum(n), n)
	}
	if err := w.Commit(); err != nil {
		t.Fatal(err)
	}
	read := func() (found int) {
		trees := OpenTrees(path, sum)
		defer trees.Close()
		for _, n := range nodes {
			if got := trees.Node(sum(n)); got != nil && bytes.Equal(got, n) {
				found++
			}
		}
		return found
	}
	if n := read(); n != 3 {
		t.Errorf("%d of 3 nodes", n)
	}
	// A line that a bad disk has changed is ignored. The lines after it still count.
	raw, _ := os.ReadFile(path)
	for at := range raw {
		bad := bytes.Clone(raw)
		bad[at] ^= 1
		os.WriteFile(path, bad, 0o600)
		trees := OpenTrees(path, sum)
		for _, n := range nodes {
			if got := trees.Node(sum(n)); got != nil && !bytes.Equal(got, n) {
				t.Errorf("byte %d flipped: %q, want %q", at, got, n)
			}
		}
		trees.Close()
	}
	for n := range raw {
		os.WriteFile(path, raw[:n], 0o600)
		if n < len(raw)-1 && read() == 3 {
			t.Errorf("a cache that was cut to %d bytes still returns all nodes", n)
		}
	}
	if a := NewTreeWriter(path); a.Commit() != nil {
		t.Error("Commit of an empty cache failed")
	}
	a := NewTreeWriter(path)
	a.Abort()
	if _, err := os.Stat(path + ".new"); !os.IsNotExist(err) {
		t.Errorf("the file of an aborted cache is left: %v", err)
	}
}

// If the cache is cut or overwritten while it is open, only nodes are lost: nothing crashes, and what
// was read stays correct.
func TestTreesChange(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "trees")
	node, big := []byte("node"), bytes.Repeat([]byte("big "), 5000)
	write := func() {
		w := NewTreeWriter(path)
		w.Add(sum(node), node)
		w.Add(sum(big), big)
		if err := w.Commit(); err != nil {
			t.Fatal(err)
		}
	}
	write()
	trees := OpenTrees(path, sum)
	defer trees.Close()
	write()
	if got := trees.Node(sum(big)); !bytes.Equal(got, big) {
		t.Error("replacing the cache lost a node of the open one")
	}
	trees = OpenTrees(path, sum)
	defer trees.Close()
	got := trees.Node(sum(node))
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(bytes.Repeat([]byte{0xff}, 1000), 0); err != nil {
		t.Fatal(err)
	}
	if bad := trees.Node(sum(node)); bad != nil || !bytes.Equal(got, node) {
		t.Errorf("after an overwrite, the cache returns %q; before, it returned %q", bad, got)
	}
	if err := f.Truncate(0); err != nil {
		t.Fatal(err)
	}
	if bad := trees.Node(sum(big)); bad != nil {
		t.Errorf("an emptied cache still returns %q", bad)
	}
}

// A Folder that stays open for weeks finds the nodes of later backups, and those that were kept since.
func TestFolderStaysCurrent(t *testing.T) {
	f := &Folder{Dir: t.TempDir(), Sum: sum}
	for i := range byte(5) {
		saved, fetched := []byte{1, i}, bytes.Repeat([]byte{2, i}, 1500)
		w := NewTreeWriter(filepath.Join(f.Dir, "source"))
		w.Add(sum(saved), saved)
		w.buffer.Flush()
		if f.Node(sum(saved)) != nil || f.Node(sum(fetched)) != nil {
			t.Error("found a node of an unfinished run, or one that nobody has added")
		}
		AppendShared(f.Dir, sum(fetched), fetched)
		if err := w.Commit(); err != nil || f.Node(sum(saved)) == nil || f.Node(sum(fetched)) == nil {
			t.Errorf("round %d: a new node is missing: %v", i, err)
		}
	}
}

// FuzzTrees: if the cache of directories is damaged, it never returns a wrong node.
func FuzzTrees(f *testing.F) {
	path := filepath.Join(f.TempDir(), "seed")
	node := []byte("node")
	w := NewTreeWriter(path)
	w.Add(sum(node), node)
	if err := w.Commit(); err != nil {
		f.Fatal(err)
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(raw)
	f.Fuzz(func(t *testing.T, b []byte) {
		path := filepath.Join(t.TempDir(), "trees")
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		trees := OpenTrees(path, sum)
		defer trees.Close()
		for id := range trees.extents {
			if got := trees.Node(id); got != nil && sum(got) != id {
				t.Errorf("node %s is %q", id, got)
			}
		}
	})
}

func TestUncachedReadsNoNode(t *testing.T) {
	hashed := 0
	f := &Folder{Dir: t.TempDir(), Sum: func(node []byte) chunk.ID {
		hashed++
		return sum(node)
	}}
	nodes := [][]byte{[]byte("one"), []byte("two"), []byte("three")}
	ids := []chunk.ID{sum(nodes[0]), sum(nodes[1]), sum(nodes[2])}

	for i, node := range nodes {
		AppendShared(f.Dir, sum(node), node)
		if got, want := f.Uncached(ids), ids[i+1:]; !slices.Equal(got, want) {
			t.Errorf("with %d nodes kept, Lacking = %v, want %v", i+1, got, want)
		}
	}
	if hashed != 0 {
		t.Errorf("Lacking hashed %d nodes, want 0", hashed)
	}
}
