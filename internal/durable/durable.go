// Package durable writes files so that they survive a crash or power loss with either their old or their new content,
// never a partial write. Paths are resolved by package safepath.
package durable

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"coffer/internal/safepath"
)

// WriteFile atomically and durably replaces the file at path. On error the old file is unchanged, unless only the
// final directory sync failed, in which case the new content is in place but may not survive a crash.
//
// The umask does not apply to perm. When root writes into another user's directory, the file is given to that user so
// that their programs can read it. An existing file keeps its group where the system allows.
func WriteFile(path string, data []byte, perm os.FileMode) error {
	dir, err := safepath.OpenRoot(filepath.Dir(path))
	if err != nil {
		return fmt.Errorf("writing %s: %w", path, err)
	}
	defer dir.Close()

	if err := writeIn(dir, filepath.Base(path), data, perm); err != nil {
		return fmt.Errorf("writing %s: %w", path, err)
	}
	return nil
}

func writeIn(dir *os.Root, name string, data []byte, perm os.FileMode) error {
	temp := tempPrefix(name) + rand.Text()
	f, err := dir.OpenFile(temp, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	setOwner(f, dir, name)

	err = errors.Join(writeAndSync(f, data, perm), f.Close())
	if err == nil {
		err = rename(dir, temp, name)
	}
	if err != nil {
		// If the removal fails, too, the first error is more useful.
		_ = dir.Remove(temp)
		return err
	}

	names, err := dir.Open(".")
	if err != nil {
		return err
	}
	return syncAndClose(names)
}

func writeAndSync(f *os.File, data []byte, perm os.FileMode) error {
	if _, err := f.Write(data); err != nil {
		return err
	}
	if err := f.Chmod(perm); err != nil {
		return err
	}
	return f.Sync()
}

// Remove removes the file at path, if it exists, and the temporary files of interrupted writes. Call [SyncDir] to make
// this durable.
func Remove(path string) error {
	dir := filepath.Dir(path)
	all, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}

	for _, e := range all {
		if e.Name() != filepath.Base(path) && !strings.HasPrefix(e.Name(), tempPrefix(path)) {
			continue
		}
		if err := safepath.Remove(filepath.Join(dir, e.Name())); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// SyncDir makes changes to the entries of dir durable.
func SyncDir(dir string) error {
	f, err := safepath.OpenFile(dir, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	return syncAndClose(f)
}

func syncAndClose(dir *os.File) error { return errors.Join(Flush(dir), SyncOpenDir(dir), dir.Close()) }

// Flush syncs the entire file system containing f if [NeedsFlush] requires it, which can take minutes. The request
// may not reach a FUSE driver, so callers must still sync individual files and directories.
func Flush(f *os.File) error {
	if !NeedsFlush(f) {
		return nil
	}
	if err := syncFS(f); err != nil {
		return &os.PathError{Op: "flush", Path: f.Name(), Err: err}
	}
	return nil
}

// MkdirAll creates dir and its parents, and makes their names durable.
func MkdirAll(dir string, perm os.FileMode) error {
	if _, err := os.Stat(dir); err == nil {
		return safepath.CheckDir(dir)
	}

	parent := filepath.Dir(dir)
	if parent != dir {
		if err := MkdirAll(parent, perm); err != nil {
			return err
		}
	}
	if err := safepath.Mkdir(dir, perm); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return SyncDir(parent)
}

// tempPrefix returns the name prefix of temporary files for path, truncated to fit the 255-byte limit on file names.
func tempPrefix(path string) string {
	base := filepath.Base(path)
	return "." + base[:min(len(base), 200)] + ".tmp"
}
