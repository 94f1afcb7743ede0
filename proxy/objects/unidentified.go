package objects

import (
	"context"
	"fmt"
	"slices"

	"coffer/proxy/internal/index"
)

// A file that has lost both its envelope and its footer is unidentified: only the hash in its name says whose it is. This
// file matches such hashes against the keys in the index, and later against the keys that clients ask for, so that a
// damaged object is reported as lost instead of seeming never to have existed.

// addUnidentified sets aside a backend file that is too damaged to identify. A later step tries to find its object from
// the hash in the file name. If the name has no hash, the file is reported as unrecognized right away.
func (c *comparison) addUnidentified(f listedFile) {
	n, err := c.splitName(f.name)
	if err != nil || n.bucket != "" {
		c.reportForeign(f.name, c.opts)
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	f.fetched = nil // may hold the whole file
	c.unidentified[n.key] = append(c.unidentified[n.key], f)
}

// reconcileUnidentified tries to find the objects that badly damaged files belong to. It matches the hash in each file
// name against the keys in the index, and updates those objects. The remaining files are reported as unrecognized.
//
// After a takeover from another gateway, such a file may belong to a key that the index has never seen. It is then
// also saved for [Store.resolveUnidentified].
func (c *comparison) reconcileUnidentified(ctx context.Context) error {
	if len(c.unidentified) == 0 {
		return nil
	}

	err := c.index.EachObject(func(bucket, key string, _ *index.Object) error {
		hash := c.keys.HashName(bucket, key)
		files := c.unidentified[hash]
		delete(c.unidentified, hash)
		return c.eachLocation(bucket, key, files, func(loc location, files []file) error { return c.reconcileFiles(ctx, loc, files) })
	})
	if err != nil {
		return err
	}

	change := c.index.NewBatch()
	for _, files := range c.unidentified {
		for _, f := range files {
			c.reportForeign(f.name, c.opts)
			if c.opts.takeover {
				change.PutUnidentified(index.UnidentifiedFile{File: f.name, Size: f.size})
			}
		}
	}
	return change.Commit()
}

// eachLocation groups files of one key by their version, and calls fn for each group.
func (s *Store) eachLocation(bucket, key string, files []listedFile, fn func(location, []file) error) error {
	byVersion := make(map[string][]file)
	for _, f := range files {
		n, err := s.splitName(f.name)
		if err != nil {
			return err
		}
		f.generation = n.generation
		byVersion[n.version] = append(byVersion[n.version], f.file)
	}

	for version, files := range byVersion {
		loc, err := s.locate(bucket, key, version)
		if err != nil {
			return err
		}
		if err := fn(loc, files); err != nil {
			return err
		}
	}
	return nil
}

// unidentifiedOf returns the unidentified, damaged files that belong to an object, judging by the hash in their names. It
// searches only the files recorded when this gateway last took over the backend.
func (s *Store) unidentifiedOf(bucket, key string) ([]listedFile, error) {
	if !s.index.HasUnidentified() {
		return nil, nil
	}

	rows, err := s.index.Unidentified(s.keyPrefix(s.keys.HashName(bucket, key)))
	var files []listedFile
	for _, row := range rows {
		files = append(files, listedFile{name: row.File, size: row.Size})
	}
	return files, err
}

// resolveUnidentified finds the damaged files that belong to the object loc.key, and indexes them as lost versions. A
// file's name contains only a hash of the key, so these files cannot be identified until a request supplies the key.
// The caller must hold the key's lock.
func (s *Store) resolveUnidentified(ctx context.Context, loc location) error {
	files, err := s.unidentifiedOf(loc.bucket, loc.key)
	if err != nil || len(files) == 0 {
		return err
	}

	err = s.eachLocation(loc.bucket, loc.key, files, func(loc location, files []file) error {
		return s.reconcile(ctx, loc, files, reconcileOptions{takeover: true})
	})
	if err != nil {
		return fmt.Errorf("assigning a damaged file to its object: %w", err)
	}

	s.forgetForeign(files)
	return s.index.DropUnidentified(s.keyPrefix(s.keys.HashName(loc.bucket, loc.key)))
}

// forgetForeign removes files from the list of unrecognized files that [Store.Foreign] returns.
func (s *Store) forgetForeign(files []listedFile) {
	isAmongFiles := func(name string) bool {
		return slices.ContainsFunc(files, func(f listedFile) bool { return f.name == name })
	}

	for old := s.foreign.Load(); old != nil; old = s.foreign.Load() {
		rest := slices.DeleteFunc(slices.Clone(*old), isAmongFiles)
		if s.foreign.CompareAndSwap(old, &rest) {
			return
		}
	}
}
