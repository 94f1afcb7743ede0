package folder

import (
	"errors"
	"io/fs"
	"path"
	"time"

	"coffer/upstream/layout"
)

// A file fails on every access if its inode is damaged, or if power loss has left a dangling directory entry on NTFS.
// Listings show it as an empty object, so that it neither hides the rest of the directory nor goes unnoticed.

// readDamagedDir lists a directory after a normal listing failed with a media error. It stats each entry separately and
// reports broken object files as empty.
func (b *Backend) readDamagedDir(dir string) ([]fs.DirEntry, error) {
	names, err := b.names(dir)
	if err != nil {
		return nil, err
	}

	var entries []fs.DirEntry
	for _, name := range names {
		info, err := b.root.Lstat(path.Join(dir, name))
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case isAnyOf(err, mediaErrors) && layout.IsObject(name):
			info = brokenFile(name)
		case err != nil:
			return nil, err
		}
		entries = append(entries, fs.FileInfoToDirEntry(info))
	}
	return entries, b.checkMounted()
}

// names lists a directory without calling stat on its entries.
func (b *Backend) names(dir string) ([]string, error) {
	d, err := b.root.Open("./" + dir)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	return d.Readdirnames(-1)
}

// brokenFile is the FileInfo of an empty file. Its modification time is always now, so that it never causes a grace
// period to expire.
type brokenFile string

func (f brokenFile) Name() string     { return string(f) }
func (brokenFile) Size() int64        { return 0 }
func (brokenFile) Mode() fs.FileMode  { return 0 }
func (brokenFile) ModTime() time.Time { return time.Now() }
func (brokenFile) IsDir() bool        { return false }
func (brokenFile) Sys() any           { return nil }
