package objects

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"go.uber.org/zap"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

// Changing the headers or metadata of a large object stores an attribute file instead of copying the content. Its name is that
// of the content's file followed by ".a" and a generation, and it is sealed under that name, so it applies to no other file.

const (
	attributeTag = ".a"

	// maxAttributeFile is the maximum size of an attribute file in bytes.
	maxAttributeFile = 128 << 10
)

// attributeFile identifies an attribute file of a location.
type attributeFile struct {
	content    uint64 // see [index.Object.FileGeneration]
	generation uint64
}

// attributeFileOf returns the attribute file of o. It returns false if o is nil or has none.
func attributeFileOf(o *index.Object) (attributeFile, bool) {
	if o == nil {
		return attributeFile{}, false
	}
	return attributeFile{content: o.FileGeneration, generation: o.AttributeGeneration}, o.AttributeGeneration != 0
}

func (loc location) attributeFile(f attributeFile) string {
	return withGeneration(loc.file(f.content)+attributeTag, f.generation)
}

// splitAttributeName parses the name of an attribute file, and returns false for any other name.
func (s *Store) splitAttributeName(name string) (version string, f attributeFile, ok bool) {
	if !strings.HasSuffix(name[:max(len(name)-generationDigits, 0)], attributeTag) {
		return "", f, false
	}
	rest, generation, ok := cutGeneration(name)
	n, err := s.splitName(strings.TrimSuffix(rest, attributeTag))
	return n.version, attributeFile{content: n.generation, generation: generation}, ok && err == nil && n.bucket == ""
}

// attributeFormat is the version of FORMAT.md that has introduced attribute files.
const attributeFormat = 3

// usesAttributeFile reports whether a change to the attributes of o is stored in an attribute file.
//
// A small object is rewritten instead, which keeps it in one file. So is an object whose deletion has failed and may still take
// effect, and one whose bucket does not yet stop the releases that would ignore attribute files.
func (s *Store) usesAttributeFile(b *index.Bucket, o *index.Object) bool {
	return o.Size > s.maxRewrite && !o.Deleting && b.Format >= attributeFormat
}

// putAttributes replaces the attributes of the version old, and returns its new row. The caller must hold the key's lock and have
// called [Store.resolve].
func (s *Store) putAttributes(ctx context.Context, loc location, old *index.Object, a index.Attributes) (*index.Object, error) {
	// As with a copy, the change must not succeed if the content is gone.
	if err := s.readOrRepair(ctx, func(ctx context.Context) error { return s.checkFile(ctx, loc, old) }); err != nil {
		return nil, err
	}
	generation, err := s.index.NextGeneration()
	if err != nil {
		return nil, err
	}
	o := old.WithAttributes(&a, generation)
	send, err := s.sealAttributes(loc, o)
	if err != nil {
		return nil, err
	}

	intent := index.Intent{Name: loc.Name(), FileGeneration: o.FileGeneration, AttributeGeneration: generation}
	if err := s.write(ctx, intent, send, func(c *index.Batch) { c.UpdateObject(loc.bucket, loc.key, o) }); err != nil {
		return nil, err
	}
	s.deleteAttributeFiles(ctx, attributeNames(loc, old))
	return o, nil
}

// sealAttributes returns the request that stores the attribute file of o.
func (s *Store) sealAttributes(loc location, o *index.Object) (backendChange, error) {
	a := o.Attributes()
	a.Bucket = loc.bucket
	a.Key = loc.key
	a.Generation = o.Generation
	plain, err := a.Marshal()
	if err != nil {
		return nil, fmt.Errorf("encoding attributes: %w", err)
	}

	f, _ := attributeFileOf(o)
	name := loc.attributeFile(f)
	sealed := s.keys.Seal(name, plain)
	if len(sealed) > maxAttributeFile {
		return nil, fmt.Errorf("attributes of %d bytes: %w", len(plain), seal.ErrTooLarge)
	}
	return func(ctx context.Context) error {
		_, err := s.backend.Put(ctx, name, bytes.NewReader(sealed), int64(len(sealed)), upstream.PutOptions{})
		return err
	}, nil
}

// restoreAttributeFile stores the attribute file of a version again if it is missing. The file keeps its generation, since a new
// one could override a change that is not listed yet. The caller must hold the key's lock.
func (s *Store) restoreAttributeFile(ctx context.Context, loc location) error {
	o, err := s.index.Version(loc.bucket, loc.key, index.VersionID(loc.version))
	if err != nil || o == nil || o.AttributeGeneration == 0 {
		return err
	}
	if lacking, err := s.lacksAttributeFile(ctx, loc, o); err != nil || !lacking {
		return err
	}
	send, err := s.sealAttributes(loc, o)
	if err != nil {
		return err
	}

	// The index still has the attributes, so a target that refuses writes must not fail the comparison.
	err = s.CheckEpoch(ctx)
	if err == nil {
		err = s.inEpoch(ctx, send)
	}
	s.log.Warn("an attribute file was missing; storing it again", zap.Error(err))
	return nil
}

// lacksAttributeFile reports whether the backend has the file of o without any attribute file. The attributes of o may come from
// the replica, so they must not displace those of another file.
func (s *Store) lacksAttributeFile(ctx context.Context, loc location, o *index.Object) (bool, error) {
	if _, err := s.backend.Head(ctx, attributeNames(loc, o)[0]); !errors.Is(err, upstream.ErrNotExist) {
		return false, ignoreLoss(err)
	}
	if err := s.checkFile(ctx, loc, o); err != nil {
		return false, ignoreLoss(err)
	}

	hasOthers := false
	err := s.backend.List(ctx, loc.file(o.FileGeneration)+attributeTag, "", func(upstream.Info) error {
		hasOthers = true
		return nil
	})
	return !hasOthers, err
}

// ignoreLoss returns err unless it means that a file is missing or damaged.
func ignoreLoss(err error) error {
	if missingOrDamaged(err) {
		return nil
	}
	return err
}

// attributeNames returns the name of the attribute file of o, or nothing if o is nil or has none.
func attributeNames(loc location, o *index.Object) []string {
	if f, ok := attributeFileOf(o); ok {
		return []string{loc.attributeFile(f)}
	}
	return nil
}

// deleteAttributeFiles deletes attribute files that no longer apply. It leaves failures to the next comparison.
func (s *Store) deleteAttributeFiles(ctx context.Context, names []string) {
	if err := cmp.Or(s.deleteEach(ctx, names)...); err != nil {
		s.log.Info("an outdated attribute file will be deleted later", zap.Error(err))
	}
}

// readAttributes reads an attribute file, and heals it if parity can repair it.
func (s *Store) readAttributes(ctx context.Context, name string) (*index.Attributes, error) {
	a := new(index.Attributes)
	err := s.readOrHeal(ctx, name, func(ctx context.Context) error {
		plain, err := s.readSealed(ctx, name, maxAttributeFile)
		if err == nil && a.Unmarshal(plain) != nil {
			return fmt.Errorf("attributes: %w", seal.ErrCorrupt)
		}
		return err
	})
	return a, err
}

// findAttributes is like readAttributes, but returns nil if the file is missing, or damaged and therefore foreign.
func (s *Store) findAttributes(ctx context.Context, name string, opts reconcileOptions) (*index.Attributes, error) {
	a, err := s.readAttributes(ctx, name)
	switch {
	case errors.Is(err, upstream.ErrNotExist):
		return nil, nil
	case isDamage(err):
		s.reportForeign(name, opts)
		return nil, nil
	case err != nil:
		return nil, err
	}
	return a, nil
}

// reconcileAttributeFiles reconciles the listed attribute files that no row refers to, or that are due for verification.
func (c *comparison) reconcileAttributeFiles(ctx context.Context) error {
	return c.inParallel(ctx, func(start func(task) error) error {
		for _, name := range c.attributeFiles {
			if err := start(func(ctx context.Context) error { return c.reconcileAttributeFile(ctx, name) }); err != nil {
				return err
			}
		}
		return nil
	})
}

func (c *comparison) reconcileAttributeFile(ctx context.Context, name string) error {
	a, err := c.findAttributes(ctx, name, c.opts)
	if a == nil {
		return err
	}
	version, f, _ := c.splitAttributeName(name)
	loc, err := c.locate(a.Bucket, a.Key, version)
	if err != nil {
		return err
	}
	return c.withKey(ctx, loc, func(opts reconcileOptions) error { return c.reconcileAttributes(ctx, loc, f, a, opts) })
}

// resolveAttributes finds out whether an interrupted call of [Store.putAttributes] has stored f. The caller must hold the key's lock.
func (s *Store) resolveAttributes(ctx context.Context, loc location, f attributeFile) error {
	a, err := s.findAttributes(ctx, loc.attributeFile(f), reconcileOptions{})
	if a == nil {
		return err
	}
	return s.reconcileAttributes(ctx, loc, f, a, reconcileOptions{})
}

// reconcileAttributes applies a, the content of f, if f is the newest attribute file of the indexed file. Otherwise, it deletes f
// if that is certainly outdated, and reports f if its content is missing. The caller must hold the key's lock.
func (s *Store) reconcileAttributes(
	ctx context.Context, loc location, f attributeFile, a *index.Attributes, opts reconcileOptions,
) error {
	if err := s.observe(ctx, f.generation); err != nil {
		return err
	}
	row, err := s.rowAfterSeeking(ctx, loc, f.content, opts)
	if err != nil {
		return err
	}

	belongsToRow := row != nil && row.FileGeneration == f.content
	if belongsToRow && f.generation == row.AttributeGeneration {
		return nil
	}
	if belongsToRow && f.generation > row.AttributeGeneration {
		batch := s.index.NewBatch()
		batch.UpdateObject(loc.bucket, loc.key, row.WithAttributes(a, f.generation))
		if err := batch.CommitNoSync(); err != nil {
			return err
		}
		s.deleteAttributeFiles(ctx, attributeNames(loc, row))
		return nil
	}

	// The row may come from the replica, so only the backend's own files can prove that f is outdated.
	var outdated bool
	if belongsToRow {
		_, err = s.readAttributes(ctx, attributeNames(loc, row)[0])
		outdated = err == nil
	} else {
		outdated, err = s.isSuperseded(ctx, loc, row, &index.Object{Generation: a.Generation, FileGeneration: f.content})
	}
	switch {
	case err != nil && !missingOrDamaged(err):
		return err
	case outdated:
		s.deleteAttributeFiles(ctx, []string{loc.attributeFile(f)})
	case !belongsToRow:
		s.reportForeign(loc.attributeFile(f), opts)
	}
	return nil
}

// rowAfterSeeking returns the row of loc, or nil. If that does not refer to the file with the given generation, it first asks the
// backend for this file, which a listing may have omitted.
func (s *Store) rowAfterSeeking(
	ctx context.Context, loc location, generation uint64, opts reconcileOptions,
) (*index.Object, error) {
	row, err := s.index.Version(loc.bucket, loc.key, index.VersionID(loc.version))
	if err != nil || (row != nil && row.FileGeneration == generation) {
		return row, err
	}
	if err := s.reconcile(ctx, loc, []file{{generation: generation}}, opts); err != nil {
		return nil, err
	}
	return s.index.Version(loc.bucket, loc.key, index.VersionID(loc.version))
}

// isSuperseded reports whether this index has deleted the write o, or the file of row, which may be nil, is newer than o.
func (s *Store) isSuperseded(ctx context.Context, loc location, row, o *index.Object) (bool, error) {
	tombstone, err := s.index.Tombstone(loc.Name())
	if err != nil {
		return false, err
	}
	if tombstone.Covers(o) && !tombstone.Imported {
		return true, nil
	}
	if row == nil {
		return false, nil
	}
	stored, _, err := s.inspect(ctx, loc, file{generation: row.FileGeneration})
	return err == nil && stored.NewerThan(o), err
}
