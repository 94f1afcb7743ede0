package objects

import (
	"context"
	"math"
	"time"

	"coffer/proxy/internal/index"
)

// Copy makes a server-side copy of src at the destination w. The content is not re-encrypted. The copy only gets new
// encrypted metadata, which binds the content to its new name.
//
// The update callback runs with the source locked, and sets the attributes of w. If they do not fit in the backend's
// metadata, Copy returns seal.ErrTooLarge without changing anything.
func (s *Store) Copy(
	ctx context.Context, w *Write, src *Version, update func(source *index.Object) error,
) (*index.Object, error) {
	loc, err := s.locate(w.Bucket, w.Key, w.version)
	if err != nil {
		return nil, err
	}

	release := s.pinBucket(w.Bucket)
	defer release()
	unlock, err := s.lockKeys(ctx, src.loc, loc)
	if err != nil {
		return nil, err
	}
	defer unlock()

	// The source may have changed before it was locked.
	if err := s.resolve(ctx, src.loc); err != nil {
		return nil, err
	}
	source, err := s.index.Version(src.loc.bucket, src.loc.key, src.Object.VersionID())
	if err != nil {
		return nil, err
	}
	if source == nil || source.DeleteMarker {
		return nil, ErrNoKey
	}
	if err := update(source); err != nil {
		return nil, err
	}
	src.Object = source

	if src.loc == loc {
		if o, done, err := s.copyInPlace(ctx, w, src); done || err != nil {
			return o, err
		}
	}

	o := w.copyOf(source)
	parts, err := s.index.Parts(src.loc.bucket, src.loc.key, source)
	if err != nil {
		return nil, err
	}

	// Check that the attributes fit before changing anything. The generations are not known yet, so assume the
	// largest.
	trial := *o
	trial.Generation = math.MaxUint64
	trial.FileGeneration = math.MaxUint64
	if _, err := s.envelope(loc, &trial, attributesInEnvelope); err != nil {
		return nil, err
	}

	return o, s.replaceLocked(ctx, w, loc, o, parts, func(ctx context.Context) error {
		return s.copyFile(ctx, src, loc, o)
	})
}

// copyInPlace carries out the copy of a null version onto itself by storing an attribute file, which is how clients change
// metadata. It does nothing and returns false if the copy needs a new file. The caller must hold the key's lock.
func (s *Store) copyInPlace(ctx context.Context, w *Write, src *Version) (o *index.Object, done bool, err error) {
	bucket, err := s.index.Bucket(w.Bucket)
	if err != nil {
		return nil, false, err
	}
	newest, err := s.checkWrite(w)
	if err != nil {
		return nil, false, err
	}

	// Only a new file can move the version ahead of others.
	keepsPlace := newest.Same(src.Object) && bucket.Versioning != "Enabled"
	if !keepsPlace || newest.Lost || !s.usesAttributeFile(bucket, newest) {
		return nil, false, nil
	}
	o, err = s.putAttributes(ctx, src.loc, newest, w.copyOf(newest).Attributes())
	return o, true, err
}

// copyOf returns the description of a new version with the attributes of w and the content of source.
func (w *Write) copyOf(source *index.Object) *index.Object {
	o := w.object()
	o.Modified = time.Now().UnixNano()
	o.Size = source.Size
	o.ETag = source.ETag
	o.Checksum = source.Checksum
	o.ID = source.ID
	o.Header = source.Header
	o.Salt = source.Salt
	o.SealedSize = source.SealedSize
	o.PartCount = source.PartCount
	return o
}

// copyFile creates the backend file for the new version o as a server-side copy of src's file. The copy gets a new
// envelope (encrypted metadata) that holds o's attributes.
func (s *Store) copyFile(ctx context.Context, src *Version, loc location, o *index.Object) error {
	options, err := s.putOptions(loc, o, attributesInEnvelope)
	if err != nil {
		return err
	}

	// A copy of damaged bytes would get parity of its own, and could never be repaired once the source is deleted.
	from := src.loc.file(src.Object.FileGeneration)
	if s.backend.Parity() != nil {
		err := s.readOrHeal(ctx, from, func(ctx context.Context) error { return s.readWhole(ctx, src.loc, src.Object) })
		if err != nil {
			return err
		}
	}

	// Without this check, the envelope of the copy might authenticate another object.
	info, err := s.backend.Head(ctx, from)
	if err != nil {
		return err
	}
	if err := s.checkStored(src.loc, src.Object, info); err != nil {
		return err
	}

	options.Source = info.Meta
	_, err = s.backend.Copy(ctx, loc.file(o.FileGeneration), from, options)
	return err
}
