package objects

import (
	"bytes"
	"context"
	"time"

	"coffer/proxy/internal/index"
	"coffer/seal"
)

// DeleteRequest describes what to delete.
type DeleteRequest struct {
	Bucket, Key string
	ID          string // of a version; "" means the current version

	// Check, if not nil, can veto the deletion. It is called with the key locked, and only if the version exists.
	Check func(*index.Object) error
}

// DeleteResult is the result of a deletion.
type DeleteResult struct {
	Version      string // deleted version, or the delete marker that was created; "" in a bucket without versions
	DeleteMarker bool   // the version is a delete marker
}

// Delete deletes a version. Without a version ID, it deletes the object or, in a versioned bucket, adds a delete
// marker. Deleting an object that does not exist is not an error.
func (s *Store) Delete(ctx context.Context, d DeleteRequest) (DeleteResult, error) {
	bucket, err := s.index.Bucket(d.Bucket)
	if err != nil {
		return DeleteResult{}, err
	}

	// Check must see the result of earlier writes.
	if d.Check != nil {
		if err := s.resolveKey(ctx, d.Bucket, d.Key); err != nil {
			return DeleteResult{}, err
		}
	}

	release := s.pinBucket(d.Bucket)
	defer release()
	unlock, err := s.lockKey(ctx, d.Bucket, d.Key)
	if err != nil {
		return DeleteResult{}, err
	}
	defer unlock()

	if d.Check != nil {
		o, err := s.lookup(d.Bucket, d.Key, d.ID)
		if err != nil {
			return DeleteResult{}, err
		}
		absent := o == nil || (o.DeleteMarker && d.ID == "")
		if absent {
			return DeleteResult{}, nil
		}
		if err := d.Check(o); err != nil {
			return DeleteResult{}, err
		}
	}

	if d.ID == "" && bucket.Versioning != "" {
		return s.putMarker(ctx, d, bucket)
	}
	return s.deleteByID(ctx, d)
}

// deleteByID deletes the object version d.ID. An empty ID means S3's "null" version. The caller must hold the key's
// lock.
func (s *Store) deleteByID(ctx context.Context, d DeleteRequest) (DeleteResult, error) {
	version := d.ID
	if version == index.NullVersion {
		version = ""
	}
	if version != "" && !IsVersionID(version) {
		// No version can have this ID.
		return DeleteResult{Version: d.ID}, nil
	}

	loc, err := s.locate(d.Bucket, d.Key, version)
	if err != nil {
		return DeleteResult{}, err
	}
	o, err := s.deleteVersion(ctx, loc)
	return DeleteResult{Version: d.ID, DeleteMarker: o != nil && o.DeleteMarker}, err
}

// deleteVersion deletes an object version and returns its former index entry, if any. The deletion also applies to
// earlier writes that the index does not know about, such as a failed request that reaches the backend late.
func (s *Store) deleteVersion(ctx context.Context, loc location) (*index.Object, error) {
	if err := s.resolve(ctx, loc); err != nil {
		return nil, err
	}
	o, err := s.index.Version(loc.bucket, loc.key, index.VersionID(loc.version))
	if err != nil {
		return nil, err
	}

	// Find all files of the version, including those that the index does not reference.
	var known uint64
	if o != nil {
		known = o.FileGeneration
	}
	files, err := s.allFiles(ctx, loc, known, o != nil && o.Lost)
	if err != nil {
		return nil, err
	}

	updateIndex := func(c *index.Batch) {
		if o != nil {
			c.DropObject(loc.bucket, loc.key, o)
		}
		s.addOwnTombstone(c, loc)
	}

	// There is nothing to delete, but record a tombstone in case a failed write arrives late.
	if len(files) == 0 {
		c := s.index.NewBatch()
		updateIndex(c)
		return nil, c.Commit()
	}

	remove := func(ctx context.Context) error { return s.deleteFiles(ctx, loc, files) }
	return o, s.write(ctx, loc, noNewFile, remove, updateIndex)
}

// putMarker makes a delete marker the newest version. It also stores an empty object for the marker, so that a rebuild
// of the index finds it.
func (s *Store) putMarker(ctx context.Context, d DeleteRequest, b *index.Bucket) (DeleteResult, error) {
	w := &Write{Bucket: d.Bucket, Key: d.Key}

	// While versioning is suspended, the marker is the null version.
	if b.Versioning == "Enabled" {
		w.version = newRandomID()
	}
	loc, err := s.locate(d.Bucket, d.Key, w.version)
	if err != nil {
		return DeleteResult{}, err
	}

	o := &index.Object{DeleteMarker: true, Modified: time.Now().UnixNano()}
	err = s.replaceLocked(ctx, w, loc, o, nil, func(ctx context.Context) error { return s.sendMarker(ctx, loc, o) })
	return DeleteResult{Version: o.VersionID(), DeleteMarker: true}, err
}

// sendMarker stores the empty object of the delete marker o.
func (s *Store) sendMarker(ctx context.Context, loc location, o *index.Object) error {
	var sealed bytes.Buffer
	sealer, err := seal.NewWriter(&sealed, s.keys, seal.Options{Footer: true})
	if err != nil {
		return err
	}
	return s.putSealed(ctx, loc, o, sealer, &sealed)
}
