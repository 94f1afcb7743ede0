//go:build unix

package backup_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/maintenance"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
)

// edit makes one random change below dir. There are few names, so files are often replaced by directories
// or links, or deleted. It does not follow links that lead out of the root.
func edit(t *rapid.T, root *os.Root) {
	name := func(label string) string {
		parts := rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "\xffc", "d e"}), 1, 3).Draw(t, label)
		return strings.Join(parts, "/")
	}
	p := name("path")
	root.MkdirAll(filepath.Dir(p), 0o755) // if a file has this name, the edit changes nothing
	switch rapid.SampledFrom([]string{"write", "write", "write", "append", "insert", "remove", "link", "symlink", "rename", "mode", "sparse", "mtime"}).Draw(t, "edit") {
	case "write":
		size := rapid.SampledFrom([]int{0, 1, 100, 1024, 1025, 5000, 40_000, 120_000}).Draw(t, "size")
		root.WriteFile(p, backuptest.Random(rapid.Uint64Range(0, 5).Draw(t, "seed"), size), 0o644)
	case "append":
		if f, err := root.OpenFile(p, os.O_APPEND|os.O_WRONLY, 0); err == nil {
			f.Write(backuptest.Random(9, rapid.IntRange(1, 3000).Draw(t, "more")))
			f.Close()
		}
	case "insert":
		if b, err := root.ReadFile(p); err == nil {
			root.WriteFile(p, slices.Insert(b, len(b)/2, 'x'), 0o644)
		}
	case "remove":
		root.RemoveAll(p)
	case "link":
		if i, err := root.Lstat(p); err == nil && i.Mode().IsRegular() {
			root.Link(p, name("to"))
		}
	case "symlink":
		root.Symlink(rapid.SampledFrom([]string{"..", "/", "\xfe", "a/b"}).Draw(t, "target"), p)
	case "rename":
		root.Rename(p, name("to"))
	case "mode":
		if i, err := root.Lstat(p); err == nil && i.Mode()&os.ModeSymlink == 0 {
			root.Chmod(p, os.FileMode(0o700|rapid.Uint32Range(0, 0o77).Draw(t, "mode")))
		}
	case "sparse":
		if f, err := root.OpenFile(p, os.O_CREATE|os.O_WRONLY, 0o600); err == nil {
			f.Truncate(rapid.Int64Range(0, 200_000).Draw(t, "length"))
			f.WriteAt([]byte("data"), rapid.Int64Range(0, 100_000).Draw(t, "at"))
			f.Close()
		}
	case "mtime":
		ts := unix.Timespec{Sec: rapid.Int64Range(-1<<33, 1<<34).Draw(t, "sec"), Nsec: 5}
		if _, err := root.Lstat(p); err == nil {
			unix.UtimesNanoAt(unix.AT_FDCWD, filepath.Join(root.Name(), p), []unix.Timespec{ts, ts}, unix.AT_SYMLINK_NOFOLLOW)
		}
	}
}

// dirTimes matches the times of directories, which undo changes when it moves files.
var dirTimes = regexp.MustCompile(`(type 2 .*) mtime \S+`)

// TestRandomTrees makes random edits and backs up after each one, with and without a cache. Each snapshot must
// restore the tree of its time, although several edits may have the same time. Undo must bring back what a restore
// replaced.
func TestRandomTrees(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		f := backuptest.NewFixture(t)
		root, err := os.OpenRoot(f.Src)
		if err != nil {
			rt.Fatal(err)
		}
		defer root.Close()
		want := make(map[string]map[string]string)
		for range rapid.IntRange(1, 4).Draw(rt, "snapshots") {
			for range rapid.IntRange(0, 8).Draw(rt, "edits") {
				edit(rt, root)
			}
			if rapid.IntRange(0, 3).Draw(rt, "lose the cache") == 0 {
				f.LoseCache()
			}
			s, rep := f.Backup(func(o *backup.BackupOptions) { o.AllowUnmounted = true })
			if len(rep.Failed)+len(rep.Warnings) > 0 {
				rt.Fatalf("failed %v, warnings %v", rep.Failed, rep.Warnings)
			}
			want[s.ID] = backuptest.Describe(t, f.Src)
		}
		out := filepath.Join(t.TempDir(), "out")
		all, err := f.Repo.Snapshots(t.Context())
		if err != nil {
			rt.Fatal(err)
		}
		searchLikeDiff(rt, f, all)
		record := filepath.Join(t.TempDir(), "record")
		for i, s := range all { // restores to the same folder, so each restore replaces the previous one
			again := func() {
				rep, err := f.Repo.Restore(t.Context(), s, restore.Options{To: out, Exact: true, UndoLog: record})
				if err != nil || len(rep.Failed) > 0 {
					rt.Fatal(rep.Failed, err)
				}
			}
			if i > 0 {
				before := backuptest.Describe(t, out)
				os.Remove(record) // a restore that changes nothing would leave the previous one to undo
				again()
				if rep, err := restore.Undo(record); err != nil && !errors.Is(err, restore.ErrNoUndo) || len(rep.Failed) > 0 {
					rt.Fatal(rep.Failed, err)
				}
				if got, want := dirTimes.ReplaceAllString(lines(backuptest.Describe(t, out)), "$1"), dirTimes.ReplaceAllString(lines(before), "$1"); got != want {
					rt.Fatalf("undone\n%s\nwant\n%s", got, want)
				}
			}
			again()
			if got := backuptest.Describe(t, out); !maps.Equal(got, want[s.ID]) {
				rt.Fatalf("restored\n%s\nwant\n%s", lines(got), lines(want[s.ID]))
			}
		}
		if rep, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true}); err != nil || len(rep.Problems)+len(rep.Rollbacks) > 0 {
			rt.Fatal(rep.Problems, rep.Rollbacks, err)
		}
	})
}

// searchLikeDiff checks that a search finds what a comparison of all directories finds.
func searchLikeDiff(t *rapid.T, f *backuptest.Fixture, all []*snapshot.Snapshot) {
	match := func(name string) bool { return name == "a" || name == "\xffc" }
	var got, want []string
	if err := f.Repo.Search(f.TB.Context(), all, match, func(s *snapshot.Snapshot, c snapshot.Change) { got = append(got, s.ID+c.Kind+c.Path) }); err != nil {
		t.Fatal(err)
	}
	for i, s := range all {
		note := func(c snapshot.Change) error {
			if match(filepath.Base(c.Path)) && c.Kind != "metadata" {
				want = append(want, s.ID+c.Kind+c.Path)
			}
			return nil
		}
		var err error
		if i == 0 {
			err = f.Repo.Walk(f.TB.Context(), s, "/", func(path string, _ snapshot.Entry) error { return note(snapshot.Change{Path: path, Kind: "added"}) })
		} else {
			err = f.Repo.Diff(f.TB.Context(), all[i-1], s, "/", note)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("search found\n%q\nwant\n%q", got, want)
	}
}

func lines(m map[string]string) string {
	var b strings.Builder
	for _, p := range slices.Sorted(maps.Keys(m)) {
		fmt.Fprintf(&b, "%q %s\n", p, m[p])
	}
	return b.String()
}
