package objects

import (
	"bytes"
	"cmp"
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

	BypassGovernance bool // the client may and wants to delete a version under governance retention
	ignoreLock       bool // only for [Store.RemoveBucket]
}

// createsMarker reports whether d adds a delete marker instead of removing a version.
func (d DeleteRequest) createsMarker(b *index.Bucket) bool { return d.ID == "" && b.Versioning != "" }

// DeleteResult is the result of a deletion.
type DeleteResult struct {
	Version      string // deleted version, or the delete marker that was created; "" in a bucket without versions
	DeleteMarker bool   // the version is a delete marker
}

// Delete deletes a version. Without a version ID, it deletes the object or, in a versioned bucket, adds a delete
// marker. Deleting an object that does not exist is not an error.
func (s *Store) Delete(ctx context.Context, d DeleteRequest) (DeleteResult, error) {
	bucket, err := s.Bucket(d.Bucket)
	if err != nil {
		return DeleteResult{}, err
	}
	result, err := s.deleteInBucket(ctx, d, bucket)
	if err != nil || d.createsMarker(bucket) {
		return result, err
	}
	return result, s.storeDeletions(ctx)
}

// deleteInBucket is like [Store.Delete], but does not update the replica.
func (s *Store) deleteInBucket(ctx context.Context, d DeleteRequest, bucket *index.Bucket) (DeleteResult, error) {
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

	if d.createsMarker(bucket) {
		return s.putMarker(ctx, d, bucket)
	}
	return s.deleteByID(ctx, d)
}

// deleteByID deletes the object version d.ID. An empty ID means S3's "null" version. The caller must hold the key's
// lock.
func (s *Store) deleteByID(ctx context.Context, d DeleteRequest) (DeleteResult, error) {
	version, valid := storedVersion(d.ID)
	if !valid {
		return DeleteResult{Version: d.ID}, nil
	}

	loc, err := s.locate(d.Bucket, d.Key, version)
	if err != nil {
		return DeleteResult{}, err
	}
	removal := &deletion{loc: loc, check: d.lockCheck()}
	err = s.deleteVersions(ctx, []*deletion{removal})
	return removal.result(d.ID), cmp.Or(removal.err, err)
}

// storedVersion converts a client's version ID to that of a [location]. It returns false if no version can have the ID.
func storedVersion(id string) (version string, valid bool) {
	if id == "" || id == index.NullVersion {
		return "", true
	}
	return id, IsVersionID(id)
}

// deleteVersion is like [Store.deleteVersions], for one version. It ignores Object Lock.
func (s *Store) deleteVersion(ctx context.Context, loc location) error {
	d := &deletion{loc: loc}
	err := s.deleteVersions(ctx, []*deletion{d})
	return cmp.Or(d.err, err)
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
	if err := finishSealing(loc, o, sealer, &sealed); err != nil {
		return err
	}
	return s.putSealed(ctx, loc, o, sealed.Bytes())
}
