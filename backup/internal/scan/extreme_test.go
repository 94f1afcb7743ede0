//go:build unix

package scan_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"weak"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/tree"
	"coffer/test/exhaustive"
	"coffer/test/need"
	"coffer/test/testuser"
)

// fakeEntry is a file or directory of a source that reports values which few real file systems allow.
type fakeEntry struct {
	tree.Entry
	data     string // the end of a file, behind a hole
	children map[string]*fakeEntry
}

func (f *fakeEntry) child(name string) *fakeEntry {
	if name == "" {
		return f
	}
	return f.children[name]
}

func (f *fakeEntry) Names() ([]string, error)                { return slices.Sorted(maps.Keys(f.children)), nil }
func (f *fakeEntry) Dir(name string) (tree.SourceDir, error) { return f.children[name], nil }
func (f *fakeEntry) Close() error                            { return nil }

func (f *fakeEntry) Stat(name string, e *tree.Entry) error {
	*e = f.child(name).Entry
	e.Xattrs = nil
	return nil
}

func (f *fakeEntry) Details(name string, e *tree.Entry) error {
	e.Xattrs = slices.Clone(f.child(name).Xattrs)
	return nil
}

func (f *fakeEntry) File(name string) (tree.SourceFile, error) {
	return fakeFile{f.children[name], strings.NewReader(f.children[name].data)}, nil
}

type fakeFile struct {
	*fakeEntry
	io.Reader
}

func (f fakeFile) Stat(e *tree.Entry) error       { return f.fakeEntry.Stat("", e) }
func (f fakeFile) Details(e *tree.Entry) error    { return f.fakeEntry.Details("", e) }
func (f fakeFile) Seek(int64, int) (int64, error) { return 0, nil }
func (f fakeFile) Holes(int64) ([]tree.Hole, error) {
	return []tree.Hole{{Len: f.Size - int64(len(f.data))}}, nil
}

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

// randomEntry returns a random directory. If depth is 0, it returns a file.
func randomEntry(r *rand.Rand, depth int) *fakeEntry {
	e := &fakeEntry{Type: tree.File, Mode: oneOf[uint32](r, 0o700, 0o7777), UID: oneOf[uint32](r, 0, math.MaxUint32-1),
		Inode: r.Uint64(), Mtime: tree.Time{Sec: oneOf[int64](r, math.MinInt64, -1<<31, -1, 0, 1<<31, 1<<40, math.MaxInt64), Nsec: oneOf[uint32](r, 0, 999_999_999)}}
	attributes := oneOf(r, [2]int{}, [2]int{}, [2]int{3, 0}, [2]int{3, 100}, [2]int{5000, 1}, [2]int{50, 64 << 10}, [2]int{140, 64 << 10}, [2]int{2, 9 << 20})
	value := make([]byte, attributes[1])
	for i := range attributes[0] {
		e.Xattrs = append(e.Xattrs, tree.Xattr{Name: fmt.Sprint("user.", oneOf(r, i, i, i, i, 0)), Value: value}) // unsorted and repeated
	}
	if depth == 0 {
		e.data = string(backuptest.Random(r.Uint64(), oneOf(r, 0, 1, 1000)))
		e.Size = int64(len(e.data)) + oneOf[int64](r, 0, 1<<32, 1<<40)
		return e
	}
	e.Type, e.children = tree.Dir, make(map[string]*fakeEntry)
	for i := range oneOf(r, 1, 2, 4) {
		name := oneOf(r, " ", "...", "\n", "\xff\xfe", "-", strings.Repeat("é", 127), `\*?`) + fmt.Sprint(i)
		e.children[name] = randomEntry(r, r.IntN(depth))
	}
	for i := range oneOf(r, 0, 0, 0, 0, 0, 2500) { // several leaves
		e.children[fmt.Sprintf("%0255d", i)] = &fakeEntry{Type: tree.File, Mode: 0o600}
	}
	return e
}

// Whatever a source reports, a backup stores only what a new machine can restore, and reports what it has omitted.
func TestExtremeDirectories(t *testing.T) {
	need.Slow(t)
	for seed := range uint64(exhaustive.Rounds(6, 60)) {
		f, top := backuptest.NewFixture(t), randomEntry(rand.New(rand.NewPCG(seed, 1)), 3)
		top.children["impossible"] = &fakeEntry{Type: tree.File, Mtime: tree.Time{Nsec: 1e9}}
		s, rep := f.Backup(func(o *backup.BackupOptions) { o.Files, o.Path = top, "/made-up" })
		if len(rep.Failed) != 1 || rep.Failed[0].Path != "/made-up/impossible" || !s.Partial {
			t.Errorf("seed %d: not saved: %v", seed, rep.Failed)
		}
		delete(top.children, "impossible")
		f.LoseCache()
		out := filepath.Join(t.TempDir(), "out")
		if got, err := f.Repo.Restore(t.Context(), s, restore.Options{To: out}); err != nil || len(got.Failed) > 0 {
			t.Fatalf("seed %d: not restored: %.300v, %v", seed, got.Failed, err)
		}
		var compare func(path string, want *fakeEntry, got *tree.Entry)
		compare = func(path string, want *fakeEntry, got *tree.Entry) {
			all := make(map[string][]byte)
			for _, x := range want.Xattrs {
				all[x.Name] = x.Value
			}
			warned := slices.ContainsFunc(rep.Warnings, func(e report.FileError) bool { return e.Path == "/made-up"+path })
			wrong := slices.ContainsFunc(got.Xattrs, func(x tree.Xattr) bool { return !bytes.Equal(x.Value, all[x.Name]) })
			if wrong || warned != (len(got.Xattrs) < len(all)) || got.Mtime != want.Mtime || got.Mode != want.Mode || got.UID != want.UID {
				t.Errorf("seed %d: %q has %d of %d attributes, time %v, warning: %v", seed, path, len(got.Xattrs), len(all), got.Mtime, warned)
			}
			file, err := os.Open(out + path)
			must(t, err)
			defer file.Close()
			if want.Type == tree.File {
				end, err := io.ReadAll(io.NewSectionReader(file, want.Size-int64(len(want.data)), 2000))
				if info, _ := file.Stat(); err != nil || string(end) != want.data || info.Size() != want.Size {
					t.Errorf("seed %d: %q has a wrong content: %v", seed, path, err)
				}
				return
			}
			entries, err := f.Repo.Store.Dir(t.Context(), got.Subtree)
			if err != nil || len(entries) != len(want.children) {
				t.Fatalf("seed %d: %q has %d of %d entries: %v", seed, path, len(entries), len(want.children), err)
			}
			for _, e := range entries {
				compare(path+"/"+e.Name, want.children[e.Name], &e)
			}
		}
		compare("", top, &s.Root)
	}
}

// The service keeps a Baseline between backups, which must not keep the listing of a bucket in memory.
func TestBaselineReleasesSource(t *testing.T) {
	baseline, top := new(backup.Baseline), &fakeEntry{Type: tree.Dir, Mode: 0o700}
	source := weak.Make(top)
	backuptest.NewFixture(t).Backup(func(o *backup.BackupOptions) { o.Files, o.Path, o.Baseline = top, "/made-up", baseline })

	// The backup's goroutines may still be ending.
	testuser.Retry(t, "the release of the source", func() error {
		runtime.GC()
		if source.Value() != nil {
			return errors.New("it is still in memory")
		}
		return nil
	})
	runtime.KeepAlive(baseline)
}
