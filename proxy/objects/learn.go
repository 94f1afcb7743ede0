package objects

import (
	"bytes"
	"context"
	"errors"
	"io"

	"go.uber.org/zap"

	"coffer/proxy/index"
	"coffer/seal"
	"coffer/upstream"
)

// smallSealed is the largest encrypted object that is fetched as a whole when only its description is needed.
const smallSealed = 128 << 10

// look says why and how [Store.learn] looks at a stored object.
type look struct {
	deleted  bool // this gateway has tried to delete the object
	takeover bool // another gateway may have deleted it
	rebuild  bool // the index does not have it
	read     bool // verify the content, too

	size  int64  // in a listing; 0 if unknown
	stamp string // see [index.Object.Stamp]
}

// learn compares one stored object with the index. It is the only way by which the index learns from the storage:
//
//   - It adopts an object that opens with the key and is newer than what the index knows, also than a deletion.
//   - It drops a missing object only if a gateway may have deleted it.
//   - Any other object that is missing, damaged or older stays in the index, and is marked as lost.
//
// The caller holds the lock of the key, or of the bucket.
func (s *Store) learn(ctx context.Context, at location, how look) (err error) {
	if at.key == "" {
		_, err := s.learnBucket(ctx, at, look{deleted: how.deleted})
		return err
	}
	var known *index.Object
	if !how.rebuild { // the search takes long for a key with many versions
		if known, err = s.ix.Version(at.bucket, at.key, index.VersionID(at.version)); err != nil {
			return err
		}
	}
	stored, parts, err := s.inspect(ctx, at, known, how.size)
	if err == nil && (known == nil || stored.Newer(known)) {
		if deleted, err := s.ix.Deletion(at.Name()); err != nil || stored.Generation <= deleted {
			return err
		}
		s.ix.Seen(max(stored.Generation, stored.Envelope))
		c := s.ix.Change()
		c.ReplaceObject(at.bucket, at.key, known, stored, parts)
		if err := c.CommitLater(); err != nil {
			return err
		}
		known = stored
	}
	if err == nil && !stored.Same(known) {
		err = ErrOther
	}
	if err == nil && (how.read || known.Lost) {
		if how.stamp == "" && !how.read {
			return nil // only a comparison has the time to read it
		}
		err = s.verify(ctx, at, known)
	}
	gone := errors.Is(err, upstream.ErrNotExist)
	switch {
	case err != nil && !gone && !s.damaged(ctx, err):
		return err
	case known == nil && !gone:
		s.log.Warn("an object in the storage does not open and is left out of the index", zap.String("name", at.name), zap.Error(err))
		return nil
	case known == nil:
		return nil
	case gone && (how.deleted || how.takeover && !known.Lost):
		c := s.ix.Change()
		c.DropObject(at.bucket, at.key, known)
		s.bury(c, at, known.Generation, how.deleted)
		return c.Commit()
	}
	return s.mark(ctx, at, known, err != nil, how.stamp)
}

// mark records whether a version is lost.
func (s *Store) mark(ctx context.Context, at location, o *index.Object, lost bool, stamp string) error {
	if lost {
		if err := s.CheckTerm(ctx); err != nil { // another gateway may have deleted it
			return err
		}
	}
	c := s.ix.Change()
	c.MarkObject(at.bucket, at.key, o, lost, stamp)
	return c.CommitLater()
}

// bury records that the version with this generation is gone. If the deletion is sure, no earlier write may come back,
// not even a failed one. Otherwise, the storage may only have hidden this version, so it may come back.
func (s *Store) bury(c *index.Change, at location, generation uint64, sure bool) {
	upTo := generation - 1
	if sure {
		upTo = s.ix.Last()
	}
	c.PutDeletion(at.Name(), upTo)
}

// learnBucket is like learn, for the settings of a bucket. It returns the settings in the index if they are lost.
func (s *Store) learnBucket(ctx context.Context, at location, how look) (lost *index.Bucket, err error) {
	known, err := s.ix.Bucket(at.bucket)
	if err != nil && !errors.Is(err, index.ErrNoBucket) {
		return nil, err
	}
	stored, err := s.readBucket(ctx, at.name)
	gone := errors.Is(err, upstream.ErrNotExist)
	switch {
	case err != nil && !gone && !s.damaged(ctx, err):
		return nil, err
	case gone && (how.deleted || how.takeover) && known != nil:
		c := s.ix.Change()
		c.DropBucket(at.bucket)
		s.bury(c, at, known.Generation, how.deleted)
		return nil, c.Commit()
	case err != nil || known != nil && stored.Generation < known.Generation:
		return known, nil
	}
	if deleted, err := s.ix.Deletion(at.Name()); err != nil || stored.Generation <= deleted {
		return nil, err
	}
	s.ix.Seen(stored.Generation)
	c := s.ix.Change()
	c.PutBucket(at.bucket, stored)
	return nil, c.CommitLater()
}

// inspect reads the description of a stored object. It returns known if the envelope belongs to it. The error is
// upstream.ErrNotExist if there is no object. If listed is the size of a small, unknown object, one request is enough.
func (s *Store) inspect(ctx context.Context, at location, known *index.Object, listed int64) (*index.Object, []seal.Part, error) {
	if known != nil || listed == 0 || listed > smallSealed {
		info, err := s.storage.Head(ctx, at.name)
		if err != nil || known != nil && s.checkStored(at, known, info) == nil {
			return known, nil, err
		}
		return s.inspectWith(ctx, at, info, s.unchanged(at.name, info))
	}
	body, info, err := s.storage.Get(ctx, at.name, 0, smallSealed)
	if err != nil {
		return nil, nil, err
	}
	defer body.Close()
	data, err := io.ReadAll(body)
	if err != nil {
		return nil, nil, err
	}
	if info.Size != int64(len(data)) { // it has grown since the listing
		return s.inspect(ctx, at, nil, 0)
	}
	return s.inspectWith(ctx, at, info, func(_ context.Context, off, n int64) (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(data[off : off+n])), nil
	})
}

// verify reads the whole object.
func (s *Store) verify(ctx context.Context, at location, o *index.Object) error {
	r, err := s.Open(ctx, &Version{Object: o, at: at}, 0, o.Size)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(io.Discard, r)
	return err
}
