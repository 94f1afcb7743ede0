package parity

import (
	"errors"
	"io"
	"strings"

	"coffer/upstream"
	"coffer/upstream/layout"
)

// A record applies to a file of one length, but damage can change the length: a power cut truncates a file, and repair
// tools pad it to a whole cluster. Such a file has no valid tail, and counts as having the length of its latest record.

// Latest returns the records that were most recently made for the named object, whatever the length of its file is now.
// It returns nil for an object of the S3 gateway. Such an object can be rewritten, so the records may be for an earlier
// version.
func (c *Contents) Latest(name string) (records []Location) {
	if !strings.HasPrefix(name, "repo/") {
		return nil
	}
	key, ok := c.latest[firstKey(name, 0).name]
	for ; ok; key.span++ {
		var at Location
		if at, ok = c.Records[key]; ok {
			records = append(records, at)
		}
	}
	return records
}

// findLatest fills c.latest from c.Records.
func (c *Contents) findLatest() {
	c.latest = make(map[[16]byte]Key)
	for key, at := range c.Records {
		old, ok := c.latest[key.name]
		if key.span == 0 && (!ok || at.Written > c.Records[old].Written) {
			c.latest[key.name] = key
		}
	}
}

// withOriginalLength returns the file of the named object, cut or extended to the length that it had before any damage.
func (idx *Index) withOriginalLength(disk Disk, name string, file File) File {
	if _, err := layout.ReadTail(file, file.Length()); !errors.Is(err, upstream.ErrDamaged) || FolderOf(name) == "" {
		return file
	}

	// If the disk fails, so will the next read.
	idx.mu.Lock()
	defer idx.mu.Unlock()
	raw, _, err := idx.read(disk, name, firstKey(name, file.Length()))
	if raw != nil || err != nil {
		return file
	}
	if records := idx.folders[FolderOf(name)].Latest(name); records != nil {
		return resized{file, records[0].length}
	}
	return file
}

// resized is a file with another length. The part that it lacks is unreadable.
type resized struct {
	File
	length int64
}

func (r resized) Length() int64 { return r.length }

func (r resized) ReadAt(p []byte, off int64) (int, error) {
	n, err := io.NewSectionReader(r.File, 0, r.length).ReadAt(p, off)
	if err == io.EOF && off+int64(n) < r.length {
		err = upstream.ErrDamaged
	}
	return n, err
}
