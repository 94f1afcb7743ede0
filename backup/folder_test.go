package backup

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"coffer/backup/snapshot"
)

func TestFolderScanRemoved(t *testing.T) {
	s := newTracked(t)
	path := func(name string) string { return filepath.Join(s.options.Path, name) }

	// Some file systems and tools keep the time of a directory whose entries change.
	backUp := func() *snapshot.Snapshot {
		s.must(os.Chtimes(path("1"), time.Unix(1e9, 0), time.Unix(1e9, 0)))
		return s.backup()
	}
	old := backUp()
	s.must(os.Rename(path("1/3"), path("1/renamed")))
	s.write("2/0")
	s.write("2/new")
	s.must(os.RemoveAll(path("3")))
	s.must(os.RemoveAll(path("4")))
	s.write("4")
	fresh := backUp()

	all := []string{"0", "1", "2", "3", "4", "5", "6", "7", "8", "9"}
	cache := new(snapshot.FolderCache)
	for _, cached := range []bool{false, true} {
		scan := snapshot.FolderScan{Cache: cache}
		for dir, want := range map[string][]string{"/": {"3"}, "/0": nil, "/1": {"3"}, "/2": nil, "/4": all} {
			before, err := scan.Stat(t.Context(), s.repo.Browser, old, dir)
			s.must(err)
			after, err := scan.Stat(t.Context(), s.repo.Browser, fresh, dir)
			s.must(err)
			removed, err := scan.Removed(t.Context(), s.repo.Browser, before, s.repo.Browser, after)
			s.must(err)

			var got []string
			for _, e := range removed {
				got = append(got, e.Name)
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s has lost %q, want %q", dir, got, want)
			}
		}
		if cached != (scan.Work == 0) {
			t.Errorf("cached is %v, and the work is %d", cached, scan.Work)
		}
	}
}

func TestFolderScanSame(t *testing.T) {
	s := newTracked(t)
	old := s.backup()

	// This changes only the ctime.
	touched := filepath.Join(s.options.Path, "1/3")
	info, err := os.Stat(touched)
	s.must(err)
	s.must(os.Chmod(touched, info.Mode()))
	ctimeOnly := s.backup()
	s.write("2/0")
	edited := s.backup()

	for _, c := range []struct {
		in   *snapshot.Snapshot
		dir  string
		want bool
	}{{ctimeOnly, "/", true}, {ctimeOnly, "/1", true}, {edited, "/", false}, {edited, "/1", true}, {edited, "/2", false}} {
		scan := snapshot.FolderScan{Cache: new(snapshot.FolderCache)}
		before, err := scan.Stat(t.Context(), s.repo.Browser, old, c.dir)
		s.must(err)
		after, err := scan.Stat(t.Context(), s.repo.Browser, c.in, c.dir)
		s.must(err)
		if got, err := scan.Same(t.Context(), s.repo.Browser, before, s.repo.Browser, after); got != c.want || err != nil {
			t.Errorf("Same(%s) = %v, %v; want %v", c.dir, got, err, c.want)
		}
	}
}
