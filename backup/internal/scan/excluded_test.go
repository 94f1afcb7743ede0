//go:build unix

package scan_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/snapshot"
)

// FindExcluded lists exactly the files that a backup with the same options excludes.
func TestFindExcluded(t *testing.T) {
	f := backuptest.NewFixture(t)
	src := filepath.Join(t.TempDir(), "src")
	for name, size := range map[string]int{
		"a.txt": 10, "b.tmp": 20, "keep/c.tmp": 30, "keep/d.log": 40, "node_modules/x/y.js": 1000, "node_modules/z.js": 500,
		"cache/CACHEDIR.TAG": 0, "cache/big": 70000, "large": 5000, "sub/node_modules/q": 1,
	} {
		file := filepath.Join(src, name)
		text := strings.Repeat("x", size)
		if filepath.Base(name) == "CACHEDIR.TAG" {
			text = "Signature: 8a477f597d28d172789f06886806bc55\n"
		}
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	o := backup.BackupOptions{Source: "s", Path: src, Exclude: []string{"*.tmp", "!/keep/c.tmp", "node_modules/", "*.log"}, ExcludeCaches: true, ExcludeLarger: 4000}
	got, err := backup.FindExcluded(t.Context(), o.Input)
	if err != nil {
		t.Fatal(err)
	}
	_, report, err := f.Repo.Backup(t.Context(), o)
	if err != nil || len(report.Failed) > 0 {
		t.Fatal(err, report.Failed)
	}
	if got.IncludedFiles != report.Files || got.IncludedBytes != report.Bytes {
		t.Errorf("FindExcluded expects %d files and %d bytes; the backup saved %d and %d", got.IncludedFiles, got.IncludedBytes, report.Files, report.Bytes)
	}
	var list []string
	for _, p := range got.Largest {
		list = append(list, fmt.Sprint(strings.TrimPrefix(p.Path, src+"/"), " ", p.Dir, p.Files, p.Bytes))
	}
	want := "cache/big false 1 70000, large false 1 5000, node_modules true 2 1500, keep/d.log false 1 40, b.tmp false 1 20, sub/node_modules true 1 1"
	if text := strings.Join(list, ", "); text != want || got.Files != 7 || got.Bytes != 76561 || got.Paths != 6 || got.Partial {
		t.Errorf("got %s\n%+v", text, got)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if got, err := backup.FindExcluded(ended, o.Input); err != nil || !got.Partial {
		t.Errorf("after the context ended: %+v, %v; want a partial result", got, err)
	}
	if _, err := backup.FindExcluded(t.Context(), backup.Input{Source: "s", Path: src + "/none"}); err == nil {
		t.Error("FindExcluded accepts a missing path")
	}
	if got, err := backup.FindExcluded(t.Context(), backup.Input{Source: "s", Path: src + "/a.txt"}); err != nil || got.IncludedFiles != 1 || got.IncludedBytes != 10 {
		t.Errorf("a file: %+v, %v", got, err)
	}
}

// list returns the paths in the newest snapshot.
func list(f *backuptest.Fixture) []string {
	f.TB.Helper()
	s, err := backuptest.Latest(context.Background(), f.Repo, "")
	must(f.TB, err)
	var out []string
	must(f.TB, f.Repo.Walk(context.Background(), s, "", func(p string, e snapshot.Entry) error {
		if p != "/" {
			out = append(out, p)
		}
		return nil
	}))
	return out
}

func TestExcludes(t *testing.T) {
	f := backuptest.NewFixture(t)
	for _, name := range []string{"a.o", "a.c", "build/x", "sub/build/y", "sub/keep.o", "sub/z.tmp", "cache/data", "cache/deep/data", "big"} {
		f.Write(name, []byte(name))
	}
	f.Write("big", make([]byte, 5000))
	f.Write("cache/CACHEDIR.TAG", []byte("Signature: 8a477f597d28d172789f06886806bc55\nmade by a test"))
	f.Write("false/CACHEDIR.TAG", []byte("not a tag"))
	f.Backup(func(o *backup.BackupOptions) {
		o.Exclude = []string{"*.o", "/build/", "*.tmp", "!keep.o"}
		o.ExcludeCaches = true
		o.ExcludeLarger = 4999
	})
	want := []string{"/a.c", "/cache", "/cache/CACHEDIR.TAG", "/false", "/false/CACHEDIR.TAG", "/sub",
		"/sub/build", "/sub/build/y", "/sub/keep.o"}
	if got := list(f); !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// Patterns such as "*", "!*/" and "!*.txt" include folders again, but never coffer's own folders. Otherwise, each
// backup would contain the earlier ones.
func TestAlwaysExclude(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("docs/a.txt", nil)
	f.Write("docs/store/b.txt", nil)
	private := func(o *backup.BackupOptions) {
		o.Exclude, o.AlwaysExclude = []string{"*", "!*/", "!*.txt"}, []string{"/docs/store"}
	}
	f.Backup(private)
	if got, want := list(f), []string{"/docs", "/docs/a.txt"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	o := backup.BackupOptions{Source: "src", Path: f.Src}
	private(&o)
	if l, err := backup.FindExcluded(t.Context(), o.Input); err != nil || l.IncludedFiles != 1 {
		t.Errorf("%+v, %v", l, err)
	}
}
