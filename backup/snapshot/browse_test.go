//go:build unix

package snapshot_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/backup/backuptest"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/test/testfiles"
)

var must = testfiles.Must

// A backup can be listed and read, by the process that wrote it and by a new machine with the key.
func TestBackupAndRead(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Settle()
	s, rep := f.Backup()
	if rep.Files != 63 || rep.New != 63 || len(rep.Failed) > 0 {
		t.Errorf("report %+v", rep)
	}
	for _, lose := range []bool{false, true} {
		if lose {
			f.LoseCache()
		}
		s, err := backuptest.WithID(t.Context(), f.Repo, s.ID[:8])
		if err != nil {
			t.Fatal(err)
		}
		files := 0
		err = f.Repo.Walk(t.Context(), s, "/", func(p string, e snapshot.Entry) error {
			if e.Type != "file" {
				return nil
			}
			files++
			want, err := os.ReadFile(filepath.Join(f.Src, p))
			if err != nil {
				return err
			}
			if got := backuptest.ReadAll(t, f.Repo, s, p, 0, -1); string(got) != string(want) {
				t.Errorf("%s: read %d wrong bytes, the source has %d", p, len(got), len(want))
			}
			return nil
		})
		if err != nil || files != 63 {
			t.Errorf("walked over %d files, want 63: %v", files, err)
		}
	}
	large := backuptest.Random(1000, 300<<10)
	for _, r := range [][2]int64{{0, 10}, {5000, 100_000}, {299 << 10, -1}, {300 << 10, 5}, {1 << 30, 1}} {
		want := large[min(int(r[0]), len(large)):]
		if r[1] >= 0 {
			want = want[:min(int(r[1]), len(want))]
		}
		if got := backuptest.ReadAll(t, f.Repo, s, "large", r[0], r[1]); string(got) != string(want) {
			t.Errorf("range %v: %d bytes, want %d", r, len(got), len(want))
		}
	}
}

func TestDiff(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Settle()
	a, _ := f.Backup()
	f.Write("dir1/new/file", []byte("new"))
	f.Write("text", []byte("changed"))
	must(t, os.Remove(filepath.Join(f.Src, "dir2/file2")))
	must(t, os.RemoveAll(filepath.Join(f.Src, "dir3")))
	must(t, os.WriteFile(filepath.Join(f.Src, "dir3"), nil, 0o644))
	must(t, os.Chmod(filepath.Join(f.Src, "large"), 0o600))
	f.Settle()
	b, rep := f.Backup()
	if stored := f.PackBytes(); rep.Used != stored {
		t.Errorf("the backups use %d bytes, but the report says %d", stored, rep.Used)
	}
	var got []string
	collect := func(c snapshot.Change) error {
		if c.Kind != "metadata" || c.New.Type != "dir" {
			got = append(got, c.Kind+" "+c.Path)
		}
		return nil
	}
	must(t, f.Repo.Diff(t.Context(), a, b, "/", collect))
	want := []string{"added /dir1/new", "added /dir1/new/file", "removed /dir2/file2", "type /dir3"}
	for _, n := range []string{"10", "17", "24", "3", "31", "38", "45", "52", "59"} {
		want = append(want, "removed /dir3/file"+n)
	}
	want = append(want, "metadata /large", "content /text")
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	got = nil
	must(t, f.Repo.Diff(t.Context(), a, a, "/", collect))
	must(t, f.Repo.Diff(t.Context(), a, b, "dir1", collect))
	if want = want[:2]; !slices.Equal(got, want) {
		t.Errorf("below dir1: %q", got)
	}
}

// TestFileNamedLikeItsFolder backs up the folder /x, which contains only the file /x/x. The snapshot must count as a backup
// of the folder /x, and not of a file with that path.
func TestFileNamedLikeItsFolder(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write(f.Src, nil)
	s, _ := f.Backup()
	s, err := backuptest.WithID(t.Context(), f.Repo, s.ID)
	must(t, err)
	if at := s.TopDir(); at != f.Src {
		t.Errorf("%s was at %s", f.Src, at)
	}
}

// A file that the backup could not read must not pass for an empty one, nor a lost one for zeros.
func TestFileWithoutContentFailsToRead(t *testing.T) {
	f := backuptest.NewFixture(t)
	files, err := f.Repo.RootHandle(backuptest.DamagedSnapshot(t, f.Repo, "/src")).Children(t.Context())
	must(t, err)
	for _, h := range files {
		file, err := h.Open(t.Context())
		if err == nil {
			_, err = file.ReadAt(t.Context(), make([]byte, file.Size()), 0)
		}
		if (err == nil) != (h.Name == "sound") || (h.ContentID() == "") != (h.Name == "never") {
			t.Errorf("%s: got the content ID %q and the error %v", h.Name, h.ContentID(), err)
		}
	}
}

func TestMatchesFileComparesDataAndHoles(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	s, _ := f.Backup()
	letter, err := f.Repo.Store.Child(t.Context(), s.Root.Subtree, "letter")
	must(t, err)
	letter.Holes = []tree.Hole{{Off: 4, Len: 2}}
	letter.Size += 2

	for content, want := range map[string]bool{"dear\x00\x00": true, "deer\x00\x00": false, "dear\x00!": false, "dea": false} {
		if got := f.Repo.MatchesFile(t.Context(), &letter, strings.NewReader(content)); got != want {
			t.Errorf("%q: got %t", content, got)
		}
	}
}
