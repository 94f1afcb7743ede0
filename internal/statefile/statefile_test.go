package statefile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"

	"coffer/test/testtrace"
)

type counts struct{ A, B int }

func newFile(t *testing.T) File[counts] {
	return JSON[counts](filepath.Join(t.TempDir(), "state", "counts.json"))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

func want(t *testing.T, f File[counts], want counts) {
	t.Helper()
	if got, err := f.Read(); got != want || err != nil {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestUpdatesExcludeEachOther(t *testing.T) {
	f := newFile(t)
	var wg sync.WaitGroup
	for range 20 {
		wg.Go(func() { must(t, f.Update(func(c *counts) { c.A++ })) })
	}
	wg.Wait()
	want(t, f, counts{A: 20})
}

func TestUnchangedValueIsNotWritten(t *testing.T) {
	f := newFile(t)
	want(t, f, counts{})
	must(t, f.Update(func(*counts) {}))
	if _, err := os.Stat(f.Path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("an empty value has created the file: %v", err)
	}

	must(t, f.Write(counts{A: 1}))
	before, beforeErr := os.Stat(f.Path)
	must(t, f.Update(func(c *counts) { c.A = 1 }))
	after, afterErr := os.Stat(f.Path)
	if err := errors.Join(beforeErr, afterErr); err != nil || !os.SameFile(before, after) {
		t.Errorf("the file was replaced: %v", err)
	}
}

func TestDamagedFileCountsAsEmpty(t *testing.T) {
	for _, content := range []string{"", "\x00\x00\x00", `{"A": 7, "B": "half of it decodes"}`} {
		f := newFile(t)
		must(t, f.Update(func(c *counts) { c.A++ }))
		must(t, os.WriteFile(f.Path, []byte(content), 0o600))
		if got, err := f.Read(); got != (counts{}) || !errors.Is(err, ErrDamaged) {
			t.Errorf("%q: got %+v, %v", content, got, err)
		}

		must(t, f.Update(func(c *counts) { c.B++ }))
		want(t, f, counts{B: 1})
	}
}

func TestUnreadableFileIsNotReplaced(t *testing.T) {
	f := newFile(t)
	must(t, os.MkdirAll(f.Path, 0o700)) // it can be opened, but not even root can read it
	err := f.Update(func(*counts) { t.Error("the value was taken for empty") })
	if err == nil || errors.Is(err, ErrDamaged) {
		t.Errorf("got %v", err)
	}
}

func TestOnlyOwnerCanRead(t *testing.T) {
	updated, written := newFile(t), newFile(t)
	must(t, updated.Update(func(c *counts) { c.A++ }))
	must(t, os.Mkdir(filepath.Dir(written.Path), 0o700))
	must(t, written.Write(counts{}))
	for _, path := range []string{filepath.Dir(updated.Path), updated.Path, written.Path} {
		if info, err := os.Stat(path); err != nil {
			t.Error(err)
		} else if runtime.GOOS != "windows" && info.Mode()&0o077 != 0 {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
	}
}

func TestChangesAreDurable(t *testing.T) {
	if !testtrace.Enter(t) {
		return
	}
	f := newFile(t)
	dir := filepath.Dir(f.Path)
	update := func() error { return f.Update(func(c *counts) { c.A++ }) }
	write := func() error { return f.Write(counts{B: 1}) }
	for _, change := range []func() error{update, write} {
		testtrace.Record(t, change).Want("sync "+dir+"/*", "rename "+dir+"/* "+f.Path, "sync "+dir)
	}
}
