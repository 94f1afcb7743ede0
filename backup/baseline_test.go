package backup_test

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/upstream/folder"
)

// tracked is a source whose backups share a Baseline.
type tracked struct {
	t             *testing.T
	repo          *backup.Repo
	target, cache string
	options       backup.BackupOptions
}

// newTracked makes the first backup of a source with the given number of files, ten in each directory.
func newTracked(t *testing.T, files int) *tracked {
	s := &tracked{t: t, target: filepath.Join(t.TempDir(), "target"), cache: t.TempDir()}
	backend, err := folder.Create(s.target)
	s.must(err)
	t.Cleanup(func() { backend.Close() })
	s.repo, err = backup.Open(backup.Config{Backend: backend, Keys: seal.NewKey().Keys(seal.NewID()), CacheDir: s.cache})
	s.must(err)

	s.options = backup.BackupOptions{Source: "docs", Path: t.TempDir(), Baseline: new(backup.Baseline), RereadDir: t.TempDir()}
	for i := range files {
		s.write(fmt.Sprint(i/10, "/", i%10))
	}
	s.backup()
	return s
}

func (tr *tracked) must(err error) {
	tr.t.Helper()
	if err != nil {
		tr.t.Fatal(err)
	}
}

// write gives a file a new content, and returns its path.
func (tr *tracked) write(name string) string {
	path := filepath.Join(tr.options.Path, name)
	tr.must(os.MkdirAll(filepath.Dir(path), 0o700))
	tr.must(os.WriteFile(path, []byte(name+time.Now().String()), 0o600))
	return path
}

func (tr *tracked) backup(touched ...string) *snapshot.Snapshot {
	tr.t.Helper()
	o := tr.options
	o.Touched = append(o.Touched, touched...)
	snapshot, _, err := tr.repo.Backup(tr.t.Context(), o)
	tr.must(err)
	return snapshot
}

// files describes the files below dir whose folder has the name parent. An empty name accepts all.
func (tr *tracked) files(dir, parent string) map[string]fs.FileInfo {
	all := make(map[string]fs.FileInfo)
	tr.must(filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() && (parent == "" || filepath.Base(filepath.Dir(path)) == parent) {
			all[path] = info
		}
		return err
	}))
	return all
}

// A partial backup reads one file, writes two directories to the cache, and does not move the rounds of rereading.
func TestPartialBackupCostsItsChange(t *testing.T) {
	s := newTracked(t, 300)
	before, rounds := s.files(s.cache, "trees"), s.files(s.options.RereadDir, "")
	s.write("2/unreported")
	letter := s.write("1/letter")

	got := s.backup(letter).Stats
	if b := s.options.Baseline; got.Files != 301 || got.New != 1 || !slices.Equal(b.Changed, []string{filepath.ToSlash(letter)}) {
		t.Errorf("got %+v, with the changes %q", got, b.Changed)
	}
	if got.Read > 1000 || len(rounds) == 0 {
		t.Errorf("%d bytes were read, and the state of rereading has %d files", got.Read, len(rounds))
	}

	var whole, written int64
	for path, info := range s.files(s.cache, "trees") {
		if old := before[path]; old != nil && os.SameFile(old, info) {
			whole += old.Size()
			written -= old.Size()
		}
		written += info.Size()
	}
	if written == 0 || written > whole/4 {
		t.Errorf("%d bytes were written to a cache of %d bytes", written, whole)
	}

	for path, info := range s.files(s.options.RereadDir, "") {
		if !os.SameFile(rounds[path], info) {
			t.Error("the state of rereading was written")
		}
	}
}

// A directory of many leaves is compared only where they differ, which must not hide a change.
func TestChangesInHugeDirectory(t *testing.T) {
	const files = 6000
	s := newTracked(t, 0)
	for i := range files {
		s.write(fmt.Sprint(i))
	}
	root := s.backup().Root
	if _, leaves, err := store.Decode(root.Subtree, s.repo.Store.CachedNode(root.Subtree), nil); len(leaves) < 4 {
		t.Fatalf("the directory has only %d leaves: %v", len(leaves), err)
	}

	deleted := filepath.Join(s.options.Path, "5000")
	s.must(os.Remove(deleted))
	changed := []string{s.write("1"), deleted, s.write("new"), s.write("newer")}
	got := s.backup(changed...).Stats
	for i := range changed {
		changed[i] = filepath.ToSlash(changed[i])
	}
	if b := s.options.Baseline; !b.Partial || got.Files != files+1 || !slices.Equal(b.Changed, changed) {
		t.Errorf("got %+v, with the changes %q", got, b.Changed)
	}
}

// A partial backup keeps ordinary files whose names look like those of the logs of a database.
func TestPartialBackupKeepsNamesOfLogs(t *testing.T) {
	s := newTracked(t, 40)
	names := []string{"1-journal", "2-wal", "plain", "plain-shm"}
	for _, name := range names {
		s.write(name)
	}
	s.backup()

	root := s.backup(s.write("1/letter")).Root
	for _, name := range names {
		if _, err := s.repo.Store.Child(t.Context(), root.Subtree, name); err != nil || !s.options.Baseline.Partial {
			t.Errorf("%s in a partial backup: %v", name, err)
		}
	}
}

// A backup scans everything if it cannot rely on the last one.
func TestPartialBackupNeedsItsBaseline(t *testing.T) {
	causes := map[string]func(s *tracked){
		"new rules":               func(s *tracked) { s.options.Exclude = []string{"*.tmp"} },
		"rereading everything":    func(s *tracked) { s.options.RereadAll = true },
		"path outside the source": func(s *tracked) { s.options.Touched = []string{s.options.Path + "2/file"} },
		"failed backup": func(s *tracked) {
			o := s.options
			o.Exclude = []string{"*"}
			if _, _, err := s.repo.Backup(s.t.Context(), o); err == nil {
				s.t.Fatal("an empty source was backed up")
			}
		},
		"damage found by a check": func(s *tracked) {
			packs, err := s.repo.Store.ListNames(s.t.Context(), store.PackDir)
			s.must(err)
			s.repo.RecordDamage([]string{store.PackName(packs[0])}, nil)
		},
		"backup by another process": func(s *tracked) {
			o := s.options
			o.Baseline = nil
			_, _, err := s.repo.Backup(s.t.Context(), o)
			s.must(err)
		},
		"lost packs": func(s *tracked) {
			for path := range s.files(s.target, "") {
				if slices.Contains(strings.Split(filepath.ToSlash(path), "/"), "packs") {
					s.must(os.Remove(path))
				}
			}
			s.options.LossSuspectedAt = time.Now()
		},
		"hard link": func(s *tracked) {
			s.must(os.Link(s.write("1/letter"), filepath.Join(s.options.Path, "3/link")))
			s.must(os.Remove(filepath.Join(s.options.Path, "3/0")))
		},
	}
	for name, cause := range causes {
		t.Run(name, func(t *testing.T) {
			s := newTracked(t, 40)
			s.write("2/unreported")
			cause(s)
			got := s.backup(s.write("1/letter"))
			if s.options.Baseline.Partial || got.Stats.Files != 42 {
				t.Errorf("the backup has %d files, want 42 from a full scan", got.Stats.Files)
			}
		})
	}
}
