package backendtest

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"coffer/upstream"
	"coffer/upstream/layout"
)

// RunLayout tests how a backend that uses the folder layout handles files that it did not write. open returns such a
// backend for a local folder.
func RunLayout(t *testing.T, open func(dir string) FolderBackend) {
	t.Run("DamagedTail", func(t *testing.T) { testDamagedTail(t, open) })
	t.Run("Download", func(t *testing.T) { testDownload(t, open) })
}

// FolderBackend is a backend that can create its folder.
type FolderBackend interface {
	upstream.Backend
	Create(context.Context) error
}

// If a file's trailer is damaged, Get still returns the content, but Head reports the damage so that a writer cannot
// confirm the object.
func testDamagedTail(t *testing.T, open func(string) FolderBackend) {
	dir := t.TempDir()
	b := open(dir)
	defer b.Close()
	must(t, b.Create(t.Context()))
	must(t, putText(t, b, "repo/pack", "data", upstream.PutOptions{}))
	path := filepath.Join(dir, "repo", "pack=")
	intact, err := os.ReadFile(path)
	must(t, err)

	for i := range layout.TailSize {
		damaged := slices.Clone(intact)
		damaged[len("data")+i] ^= 2
		must(t, os.WriteFile(path, damaged, 0o600))
		wantText(t, b, "repo/pack", "data")
		_, err := b.Head(t.Context(), "repo/pack")
		wantError(t, "Head", err, upstream.ErrDamaged)
	}

	must(t, os.Truncate(path, 0))
	_, err = GetError(t, b, "repo/pack", 0, -1)
	wantError(t, "Get of an empty file", err, upstream.ErrDamaged)
}

func testDownload(t *testing.T, open func(string) FolderBackend) {
	dir := t.TempDir()
	must(t, os.Mkdir(filepath.Join(dir, "repo"), 0o700))
	for _, name := range []string{"coffer.json", "repo/pack", "repo/.DS_Store"} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte("data"), 0o600))
	}
	b := open(dir)
	defer b.Close()

	var listed []upstream.Info
	must(t, b.List(t.Context(), "repo/", "", func(i upstream.Info) error {
		listed = append(listed, i)
		return nil
	}))
	if len(listed) != 1 || listed[0].Name != "repo/pack" || listed[0].Size != 4 {
		t.Errorf("the list is %+v", listed)
	}

	wantError(t, "Create", b.Create(t.Context()), layout.ErrDownload)
	wantError(t, "Put", putText(t, b, "repo/new", "x", upstream.PutOptions{Reserve: true}), layout.ErrDownload)
	wantError(t, "Delete", b.Delete(t.Context(), "repo/pack"), layout.ErrDownload)
	wantText(t, b, "repo/pack", "data")
	wantAbsent(t, b, "repo/new", "after a refused Put")
	_, err := os.Stat(filepath.Join(dir, layout.MetaDir))
	wantError(t, "the hidden folder", err, os.ErrNotExist)
}
