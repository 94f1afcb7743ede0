//go:build linux

package folder_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/test/backendtest"
	"coffer/test/testuser"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// mount mounts a file system at dir until the test ends.
func mount(t *testing.T, source, dir string, flags uintptr, options string) {
	t.Helper()
	if err := unix.Mount(source, dir, "tmpfs", flags, options); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
}

// TestFolderReadOnly uses a disk that the kernel has made read-only, as after an error. Reading must
// work, and writing must work again later.
func TestFolderReadOnly(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	dir := t.TempDir()
	mount(t, dir, dir, unix.MS_BIND, "")
	f, err := folder.Create(dir)
	if err == nil {
		_, err = f.Put(t.Context(), "object", strings.NewReader("data"), 4, upstream.PutOptions{})
		err = errors.Join(err, f.Close(), unix.Mount("", dir, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	}
	if err != nil {
		t.Fatal(err)
	}
	if f, err = folder.Open(dir); err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if b, _ := backendtest.Get(t, f, "object", 0, -1); string(b) != "data" {
		t.Errorf("read %q", b)
	}
	_, errPut := f.Put(t.Context(), "object", strings.NewReader("new"), 3, upstream.PutOptions{})
	for _, err := range []error{errPut, f.Delete(t.Context(), "object")} {
		if !errors.Is(err, syscall.EROFS) || !errors.Is(err, upstream.ErrWriteProtected) {
			t.Errorf("writing: %v", err)
		}
	}
	if err := unix.Mount("", dir, "", unix.MS_BIND|unix.MS_REMOUNT, ""); err != nil {
		t.Fatal(err)
	}
	if _, err := f.Put(t.Context(), "object", strings.NewReader("new"), 3, upstream.PutOptions{}); err != nil {
		t.Errorf("writable again: %v", err)
	}
}

// A user who may only read the folder can restore from it.
func TestFolderOfOtherUser(t *testing.T) {
	dir := t.TempDir()
	f, err := folder.Create(dir)
	if err == nil {
		_, err = f.Put(t.Context(), "object", strings.NewReader("data"), 4, upstream.PutOptions{})
		err = errors.Join(err, f.Close())
	}
	allow := func(file, dirs os.FileMode) error {
		return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return errors.Join(err, os.Chmod(path, dirs))
			}
			return os.Chmod(path, file)
		})
	}
	if err = errors.Join(err, allow(0o444, 0o555), os.Chmod(filepath.Dir(dir), 0o755)); err != nil {
		t.Fatal(err)
	}
	runtime.LockOSThread() // root may write everywhere, so this thread becomes another user
	_ = unix.Setfsuid(65534)
	defer func() {
		_ = unix.Setfsuid(os.Geteuid())
		runtime.UnlockOSThread()
		if err := allow(0o600, 0o700); err != nil {
			t.Error(err)
		}
	}()
	if f, err = folder.Open(dir); err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if info, err := f.Head(t.Context(), "object"); err != nil || info.Size != 4 {
		t.Errorf("reading: %+v, %v", info, err)
	}
	_, errPut := f.Put(t.Context(), "object", strings.NewReader("new"), 3, upstream.PutOptions{})
	_, errCreate := folder.Create(dir)
	for _, err := range []error{errPut, errCreate, f.Delete(t.Context(), "object")} {
		if !errors.Is(err, fs.ErrPermission) {
			t.Errorf("writing: %v", err)
		}
	}
}

// An upload is complete when its object is stored, even if its parts cannot be removed.
func TestPartsNotRemoved(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	dir := t.TempDir()
	f, err := folder.Create(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	id := backendtest.StartMultipart(t, f, "object")
	part := backendtest.PutPart(t, f, "object", id, 1, []byte("data"))
	busy := filepath.Join(dir, ".coffer/parts", id, "mounted")
	if err := os.Mkdir(busy, 0o700); err != nil {
		t.Fatal(err)
	}
	mount(t, "tmpfs", busy, 0, "")
	if _, err := f.CompleteMultipart(t.Context(), "object", id, []upstream.Part{part}, upstream.PutOptions{}); err != nil {
		t.Error(err)
	}
	if got, _ := backendtest.Get(t, f, "object", 0, -1); string(got) != "data" {
		t.Errorf("got %q", got)
	}
}
