package snapshot_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"coffer/backup/backuptest"
	"coffer/backup/snapshot"
	"coffer/test/testfiles"
)

// newFolders returns a fixture whose source has 30 directories of 10 files, all named by numbers.
func newFolders(t *testing.T) *backuptest.Fixture {
	f := backuptest.NewFixture(t)
	for i := range 300 {
		f.Write(fmt.Sprint(i/10, "/", i%10), fmt.Append(nil, i))
	}
	return f
}

func TestFolderScanRemoved(t *testing.T) {
	f := newFolders(t)
	path := func(name string) string { return filepath.Join(f.Src, name) }

	// Some file systems and tools keep the time of a directory whose entries change.
	backUp := func() *snapshot.Snapshot {
		testfiles.Must(t, os.Chtimes(path("1"), time.Unix(1e9, 0), time.Unix(1e9, 0)))
		s, _ := f.Backup()
		return s
	}
	old := backUp()
	testfiles.Must(t, os.Rename(path("1/3"), path("1/renamed")))
	f.Write("2/0", []byte("edited"))
	f.Write("2/new", []byte("edited"))
	testfiles.Must(t, os.RemoveAll(path("3")))
	testfiles.Must(t, os.RemoveAll(path("4")))
	f.Write("4", []byte("edited"))
	fresh := backUp()

	all := []string{"0", "1", "2", "3", "4", "5", "6", "7", "8", "9"}
	cache := new(snapshot.FolderCache)
	for _, cached := range []bool{false, true} {
		scan := snapshot.FolderScan{Cache: cache}
		for dir, want := range map[string][]string{"/": {"3"}, "/0": nil, "/1": {"3"}, "/2": nil, "/4": all} {
			before, err := scan.Stat(t.Context(), f.Repo.Browser, old, dir)
			testfiles.Must(t, err)
			after, err := scan.Stat(t.Context(), f.Repo.Browser, fresh, dir)
			testfiles.Must(t, err)
			removed, err := scan.Removed(t.Context(), f.Repo.Browser, before, f.Repo.Browser, after)
			testfiles.Must(t, err)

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
	f := newFolders(t)
	old, _ := f.Backup()

	// This changes only the ctime.
	touched := filepath.Join(f.Src, "1/3")
	info, err := os.Stat(touched)
	testfiles.Must(t, err)
	testfiles.Must(t, os.Chmod(touched, info.Mode()))
	ctimeOnly, _ := f.Backup()
	f.Write("2/0", []byte("edited"))
	edited, _ := f.Backup()

	for _, c := range []struct {
		in   *snapshot.Snapshot
		dir  string
		want bool
	}{{ctimeOnly, "/", true}, {ctimeOnly, "/1", true}, {edited, "/", false}, {edited, "/1", true}, {edited, "/2", false}} {
		scan := snapshot.FolderScan{Cache: new(snapshot.FolderCache)}
		before, err := scan.Stat(t.Context(), f.Repo.Browser, old, c.dir)
		testfiles.Must(t, err)
		after, err := scan.Stat(t.Context(), f.Repo.Browser, c.in, c.dir)
		testfiles.Must(t, err)
		if got, err := scan.Same(t.Context(), f.Repo.Browser, before, f.Repo.Browser, after); got != c.want || err != nil {
			t.Errorf("Same(%s) = %v, %v; want %v", c.dir, got, err, c.want)
		}
	}
}
