package local

import (
	"bytes"
	"os"
	"sync"
	"testing"

	"coffer/backup/internal/chunk"
)

func sum(b []byte) chunk.ID { return chunk.NewHasher([32]byte{}).Sum(b) }

var nodes = [][]byte{[]byte("one"), []byte("two"), {3}}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// open opens the cache like a new process, and adds nodes to it.
func open(t testing.TB, dir string, nodes ...[]byte) *Trees {
	trees := &Trees{Dir: dir, Sum: sum}
	t.Cleanup(trees.close)
	for _, n := range nodes {
		trees.Add(sum(n), n)
	}
	return trees
}

// count returns how many of the nodes the cache has, and fails the test if it returns a wrong one.
func count(t *testing.T, trees *Trees, nodes ...[]byte) (found int) {
	t.Helper()
	for _, n := range nodes {
		got := trees.Node(sum(n))
		if got == nil {
			continue
		}
		if !bytes.Equal(got, n) {
			t.Errorf("got %q, want %q", got, n)
		}
		found++
	}
	return found
}

func content(t testing.TB, trees *Trees) []byte {
	raw, err := os.ReadFile(trees.path())
	must(t, err)
	return raw
}

// Whatever happens to the file, the cache never returns a wrong node, and accepts the lost ones again.
func FuzzTrees(f *testing.F) {
	raw := content(f, open(f, f.TempDir(), nodes...))
	f.Add(append(bytes.Clone(raw[:50]), make([]byte, 100)...))
	for at := range raw {
		flipped := bytes.Clone(raw)
		flipped[at] ^= 1
		f.Add(flipped)
		f.Add(raw[:at])
	}

	f.Fuzz(func(t *testing.T, damaged []byte) {
		dir := t.TempDir()
		running := open(t, dir, nodes...)
		must(t, os.WriteFile(running.path(), damaged, 0o600))
		count(t, running, nodes...)

		next := open(t, dir)
		for _, n := range nodes {
			// The first attempt may only complete a partial entry of the same node.
			for range 2 {
				count(t, next, n)
				next.Add(sum(n), n)
			}
			if count(t, open(t, dir), n) != 1 {
				t.Errorf("%q cannot be cached again", n)
			}
		}
	})
}

func TestProcessesShareNodes(t *testing.T) {
	dir := t.TempDir()
	service := open(t, dir, nodes...)
	var all [][]byte
	for i := range byte(100) {
		all = append(all, bytes.Repeat([]byte{i}, 5000))
	}

	var wg sync.WaitGroup
	wg.Go(func() { open(t, dir, all[:50]...) })
	wg.Go(func() { open(t, dir, all[50:]...) })
	wg.Wait()
	if n := count(t, service, all...); n != len(all) {
		t.Errorf("found %d of %d nodes", n, len(all))
	}

	must(t, open(t, dir).Trim(func(id chunk.ID) bool { return id == sum(all[0]) }, false))
	later := []byte("later")
	service.Add(sum(later), later)
	if next := open(t, dir); count(t, next, all[0], later) != 2 || count(t, next, all[1:]...) != 0 {
		t.Error("after a trim, the cache does not have exactly the needed node and the later one")
	}
}

func TestHasReadsNoNode(t *testing.T) {
	trees := open(t, t.TempDir(), nodes[0])
	trees.Sum = nil
	if !trees.Has(sum(nodes[0])) || trees.Has(sum(nodes[1])) {
		t.Error("Has does not report exactly the added node")
	}
}

func TestFailedWriteKeepsOtherNodes(t *testing.T) {
	dir := t.TempDir()
	trees := open(t, dir, nodes...)
	readOnly, err := os.Open(trees.path())
	must(t, err)
	must(t, trees.file.Close())
	trees.file = readOnly

	later := []byte("later")
	trees.Add(sum(later), later)
	if n := count(t, open(t, dir), nodes...); n != len(nodes) {
		t.Errorf("found %d of %d nodes", n, len(nodes))
	}
}
