//go:build linux

package folder_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"coffer/test/backendtest"
	"coffer/test/testuser"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// TestFolderOnFullDisk fills a real disk of 8 MB. The error must say so, no object may be damaged, and
// deleting must make room.
func TestFolderOnFullDisk(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	dir := t.TempDir()
	mount(t, "tmpfs", dir, 0, "size=8m")
	f, err := folder.Create(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	acked := make(map[string][]byte)
	write := func(name string, size int) error {
		data := backendtest.Bytes(size)
		_, err := f.Put(t.Context(), name, backendtest.Stream(bytes.NewReader(data)), int64(len(data)), upstream.PutOptions{Meta: map[string]string{"k": "v"}})
		if err == nil {
			acked[name] = data
		}
		return err
	}
	for i := 0; err == nil; i++ {
		err = write(fmt.Sprintf("object-%d", i), 700_000)
	}
	if !errors.Is(err, upstream.ErrFull) || len(acked) < 8 {
		t.Fatalf("after %d objects: %v", len(acked), err)
	}
	if err := write("object-0", 2_000_000); !errors.Is(err, upstream.ErrFull) { // replaces an object
		t.Errorf("replacing: %v", err)
	}
	id, err := f.StartMultipart(t.Context(), "parts", upstream.PutOptions{})
	if err == nil {
		_, err = f.PutPart(t.Context(), "parts", id, 1, bytes.NewReader(make([]byte, 6<<20)), 6<<20)
	}
	if !errors.Is(err, upstream.ErrFull) {
		t.Errorf("a part: %v", err)
	}
	if id != "" {
		if err := f.AbortMultipart(t.Context(), "parts", id); err != nil {
			t.Errorf("aborting on a full disk: %v", err)
		}
	}
	intact := func() {
		t.Helper()
		if names := backendtest.List(t, f, "", ""); len(names) != len(acked) {
			t.Errorf("%d objects are listed, %d were acknowledged", len(names), len(acked))
		}
		for name, want := range acked {
			if got, info := backendtest.Get(t, f, name, 0, -1); !bytes.Equal(got, want) || info.Meta["k"] != "v" {
				t.Errorf("%s: %d bytes", name, len(got))
			}
		}
	}
	intact()
	for _, sub := range []string{"tmp", "parts"} {
		if left, err := filepath.Glob(filepath.Join(dir, ".coffer", sub, "*")); err != nil || len(left) > 0 {
			t.Errorf("left behind: %q, %v", left, err)
		}
	}
	for _, name := range []string{"object-1", "object-2"} {
		if err := f.Delete(t.Context(), name); err != nil {
			t.Fatal(err)
		}
		delete(acked, name)
	}
	if err := write("new", 1_100_000); err != nil {
		t.Errorf("a write fails although there is room again: %v", err)
	}
	intact()
	// There was no room for the reserve. It is created as soon as there is room.
	for name := range acked {
		if err := f.Delete(t.Context(), name); err != nil {
			t.Fatal(err)
		}
	}
	if err := write("last", 1_100_000); err != nil {
		t.Error(err)
	}
	if reserve, err := os.Stat(filepath.Join(dir, ".coffer", "reserve")); err != nil || reserve.Size() == 0 {
		t.Errorf("the reserve file is missing: %v", err)
	}
}

// On a full disk, only a write that asks for the reserve succeeds. Without it, coffer could not delete any backup.
func TestReserveOnFullDisk(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	dir := t.TempDir()
	mount(t, "tmpfs", dir, 0, "size=8m")
	f, err := folder.Create(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	put := func(name string, size int, o upstream.PutOptions) error {
		_, err := f.Put(t.Context(), name, bytes.NewReader(backendtest.Bytes(size)), int64(size), o)
		return err
	}

	// The first large object creates the reserve.
	if err := put("pack", 2<<20, upstream.PutOptions{}); err != nil {
		t.Fatal(err)
	}
	if os.WriteFile(filepath.Join(dir, "film"), make([]byte, 8<<20), 0o600) == nil {
		t.Fatal("the disk is not full")
	}

	if err := put("tombstone", 1000, upstream.PutOptions{}); !errors.Is(err, upstream.ErrFull) {
		t.Errorf("without the reserve: %v", err)
	}
	if err := put("tombstone", 1000, upstream.PutOptions{Reserve: true}); err != nil {
		t.Errorf("with the reserve: %v", err)
	}
	if err := put("large", 2<<20, upstream.PutOptions{Reserve: true}); !errors.Is(err, upstream.ErrFull) {
		t.Errorf("with more than the reserve: %v", err)
	}
}
