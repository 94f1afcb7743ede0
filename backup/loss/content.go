package loss

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"slices"

	"coffer/backup/tree"
)

// content identifies the content of a file.
type content struct {
	Key   Key       `cbor:"1,keyasint"`
	Sum   uint64    `cbor:"2,keyasint"` // of the ids of the chunks
	Size  int64     `cbor:"3,keyasint"`
	Mtime tree.Time `cbor:"4,keyasint"`
	Inode uint64    `cbor:"5,keyasint"`
	Name  uint32    `cbor:"6,keyasint"` // a checksum of the file's name
}

// contentOf describes a file in a backup with the given key.
func contentOf(e *tree.Entry, key Key) content {
	c := content{Key: key, Size: e.Size, Mtime: e.Mtime, Inode: e.Inode, Name: crc32.ChecksumIEEE([]byte(e.Name))}

	// The ids are keyed hashes, so any mixture of them is random enough. This is the prime of FNV.
	const prime = 1099511628211
	for i := range e.Content {
		c.Sum = c.Sum*prime + binary.LittleEndian.Uint64(e.Content[i][:])
	}
	return c
}

// fingerprints returns the parts of c by which a backup with the given key recognises the file. Two files count as
// equal if they share one fingerprint.
//
// With another key, the ids are different. Then the file must look as if it was moved: that keeps its size and its
// time, and also its inode or its name.
func (c content) fingerprints(key Key) []content {
	if c.Key == key {
		return []content{{Key: c.Key, Sum: c.Sum, Size: c.Size}}
	}

	fingerprints := []content{{Size: c.Size, Mtime: c.Mtime, Name: c.Name}}
	if c.Inode != 0 {
		fingerprints = append(fingerprints, content{Size: c.Size, Mtime: c.Mtime, Inode: c.Inode})
	}
	return fingerprints
}

// onDisk stands for the key of files that no backup has read.
const onDisk Key = 0

// search looks for some contents among the files of one backup.
type search struct {
	key       Key                  // of the backup
	otherKeys bool                 // some wanted contents have another key
	found     map[content][]string // has a key for each wanted fingerprint; the value lists paths that have it
}

func newSearch(key Key) *search { return &search{key: key, found: make(map[content][]string)} }

// want adds a content to look for. Call it before the search sees any file.
func (s *search) want(c content) {
	s.otherKeys = s.otherKeys || c.Key != s.key
	for _, fingerprint := range c.fingerprints(s.key) {
		s.found[fingerprint] = nil
	}
}

// lookIn examines all files of a backup.
func (s *search) lookIn(ctx context.Context, b Side) error {
	if len(s.found) == 0 {
		return nil
	}
	return b.eachFile(ctx, "/", &b.Root, s.see)
}

// see examines one file, and records its path under each of its fingerprints that is wanted.
func (s *search) see(name string, e *tree.Entry) {
	// A killed restore may have left the whole content under a temporary name. The file is still missing.
	if tree.IsTemporary(e.Name) {
		return
	}

	c := contentOf(e, s.key)
	fingerprints := c.fingerprints(s.key)
	if s.otherKeys {
		// All other keys give the same fingerprints, so the inverted key stands for them.
		fingerprints = append(fingerprints, c.fingerprints(^s.key)...)
	}

	for _, fingerprint := range fingerprints {
		// Two paths are enough to tell whether there is another one than a given path.
		if paths, wanted := s.found[fingerprint]; wanted && len(paths) < 2 {
			s.found[fingerprint] = append(paths, name)
		}
	}
}

// hasAt reports whether a wanted content is at a path that fits accepts.
func (s *search) hasAt(c content, fits func(name string) bool) bool {
	for _, fingerprint := range c.fingerprints(s.key) {
		if slices.ContainsFunc(s.found[fingerprint], fits) {
			return true
		}
	}
	return false
}

// has reports whether the search has seen a wanted content at any path.
func (s *search) has(c content) bool { return s.hasAt(c, func(string) bool { return true }) }
