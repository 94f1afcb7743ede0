//go:build unix

package scan

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/backup/report"
	"coffer/backup/tree"
	"coffer/test/need"
)

// flatStore is an object store without folders. It maps each name to its version, which is also its content.
type flatStore struct {
	objects map[string]uint64
	stats   atomic.Int64
	onOpen  func(name string) // may be nil
}

func (s *flatStore) Names() ([]string, error)         { return slices.Sorted(maps.Keys(s.objects)), nil }
func (*flatStore) Details(string, *tree.Entry) error  { return nil }
func (*flatStore) Dir(string) (tree.SourceDir, error) { return nil, fs.ErrNotExist }
func (*flatStore) Close() error                       { return nil }

func (s *flatStore) Stat(name string, e *tree.Entry) error {
	s.stats.Add(1)
	version, exists := s.objects[name]
	switch {
	case name == "":
		e.Type = tree.Dir
	case !exists:
		return fs.ErrNotExist
	default:
		*e = tree.Entry{Type: tree.File, Size: int64(len(fmt.Sprint(version))), Inode: version, Ctime: tree.Time{Sec: 1}}
	}
	return nil
}

func (s *flatStore) File(name string) (tree.SourceFile, error) {
	if s.onOpen != nil {
		s.onOpen(name)
	}
	return flatObject{io.NopCloser(strings.NewReader(fmt.Sprint(s.objects[name]))), s, name}, nil
}

func (s *flatStore) options(o *Options) {
	o.Path, o.Files, o.ObjectStore = "/flat", s, true
}

type flatObject struct {
	io.ReadCloser
	store *flatStore
	name  string
}

func (o flatObject) Stat(e *tree.Entry) error { return o.store.Stat(o.name, e) }
func (flatObject) Details(*tree.Entry) error  { return nil }

func newFlatStore(count int) *flatStore {
	s := &flatStore{objects: make(map[string]uint64)}
	for i := range count {
		s.objects[flatName(2*i)] = 1
	}
	return s
}

func flatName(i int) string { return fmt.Sprintf("object-%06d", i) }

// versions returns what a result has of a [flatStore], after checking the order and the totals of its root.
func (f *fixture) versions(r *Result) map[string]uint64 {
	f.Helper()
	entries, err := f.st.Dir(f.Context(), r.Root.Subtree)
	must(f.T, err)
	all := make(map[string]uint64)
	for i, e := range entries {
		if i > 0 && e.Name <= entries[i-1].Name {
			f.Fatalf("%s follows %s", e.Name, entries[i-1].Name)
		}
		all[e.Name] = e.Inode
	}
	if size, count := Totals(entries); size != r.Root.Size || count != r.Root.Count {
		f.Fatalf("the root claims %d bytes in %d entries, but has %d in %d", r.Root.Size, r.Root.Count, size, count)
	}
	return all
}

func TestPartialScanOfPages(t *testing.T) {
	const count = 2*maxPage + 100
	f, random := newFixture(t), rand.New(rand.NewPCG(1, 2))
	s := newFlatStore(count)
	f.scan(s.options)

	for round := range need.Rounds(t, 6, 30) {
		// Each round changes a range of names, which is sometimes longer than a leaf.
		touched := []string{}
		first, remove := random.IntN(2*count+200)-100, round%2 == 0
		for i := range 1 << random.IntN(12) {
			name := flatName(first + i)
			touched = append(touched, "/flat/"+name)
			s.objects[name] = uint64(100 * round)
			if remove {
				delete(s.objects, name)
			}
		}

		s.stats.Store(0)
		partial := f.scan(s.options, func(o *Options) { o.Touched = touched })
		if stats := s.stats.Load(); stats > int64(3*len(touched)+1) || !maps.Equal(f.versions(partial), s.objects) {
			t.Fatalf("round %d: wrong result after %d calls of Stat for %d names", round, stats, len(touched))
		}
		if full := f.scan(s.options); full.Root.Subtree != partial.Root.Subtree || full.Report.Read > 0 {
			t.Fatalf("round %d: a full scan finds a difference", round)
		}
	}

	clear(s.objects)
	if left := f.versions(f.scan(s.options)); len(left) > 0 {
		t.Errorf("%d objects are left", len(left))
	}
}

// A checkpoint has each object in its old or its new version, wherever the scan is.
func TestCheckpointOfPages(t *testing.T) {
	const count = 3000
	f := newFixture(t)
	s := newFlatStore(count)
	f.scan(s.options)
	for name := range s.objects {
		s.objects[name] = 22
	}

	stop, saved := make(chan struct{}), make(chan struct{})
	s.onOpen = func(name string) {
		if name == flatName(count) {
			close(stop)
		}
		if name >= flatName(count) {
			<-saved
		}
	}
	var checkpoint *Result
	_, err := f.try(s.options, func(o *Options) {
		o.Stop = stop
		o.Checkpoint = func(_ context.Context, r *Result) error {
			checkpoint = r
			close(saved)
			return report.ErrStopped
		}
	})
	if !errors.Is(err, report.ErrStopped) {
		t.Fatal(err)
	}

	byVersion := make(map[uint64]int)
	for _, version := range f.versions(checkpoint) {
		byVersion[version]++
	}
	if byVersion[22] == 0 || byVersion[1] < count/2 || byVersion[1]+byVersion[22] != count {
		t.Errorf("the checkpoint has these numbers of each version: %v", byVersion)
	}
}
