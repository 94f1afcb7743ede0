package folder

import (
	"errors"
	"io/fs"
	"path"
	"syscall"
	"time"

	"coffer/upstream/layout"
)

// A power cut can leave a name without a file on NTFS, and each access to it fails. Such a name must neither hide the
// other objects of its folder, nor be left out silently. So a listing shows it as an empty object.

// readDamagedDir lists a folder after the usual listing has failed with EIO. It describes each entry separately, and
// shows an object whose file is broken as empty.
func (f *Backend) readDamagedDir(dir string) ([]fs.DirEntry, error) {
	names, err := f.names(dir)
	if err != nil {
		return nil, err
	}

	var entries []fs.DirEntry
	for _, name := range names {
		info, err := f.root.Lstat(path.Join(dir, name))
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case errors.Is(err, syscall.EIO) && layout.IsObject(name):
			info = brokenFile(name)
		case err != nil:
			return nil, err
		}
		entries = append(entries, fs.FileInfoToDirEntry(info))
	}
	return entries, f.checkMounted()
}

// names lists a folder without describing its entries.
func (f *Backend) names(dir string) ([]string, error) {
	d, err := f.root.Open("./" + dir)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	return d.Readdirnames(-1)
}

// brokenFile describes an empty file. It is always new, so that no waiting period ends because of it.
type brokenFile string

func (name brokenFile) Name() string  { return string(name) }
func (brokenFile) Size() int64        { return 0 }
func (brokenFile) Mode() fs.FileMode  { return 0 }
func (brokenFile) ModTime() time.Time { return time.Now() }
func (brokenFile) IsDir() bool        { return false }
func (brokenFile) Sys() any           { return nil }
