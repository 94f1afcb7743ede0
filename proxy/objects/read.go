package objects

import (
	"context"
	"errors"
	"io"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

// Version is a version of an object, as [Store.AddUnindexed] returns it.
type Version struct {
	Bucket *index.Bucket
	Object *index.Object
	at     location
}

// Key returns the names of the version's bucket and object.
func (v *Version) Key() (bucket, key string) { return v.at.bucket, v.at.key }

// Find returns a version of a key by its id, or the current one if id is "". If there is none, the error is ErrNoKey or
// ErrNoVersion. For a delete marker, Find returns the version and ErrMarker.
func (s *Store) Find(ctx context.Context, bucket, key, id string) (*Version, error) {
	b, err := s.ix.Bucket(bucket)
	if err != nil {
		return nil, err
	}
	if err := s.resolveKey(ctx, bucket, key); err != nil {
		return nil, err
	}
	var o *index.Object
	missing := ErrNoVersion
	if id != "" {
		o, err = s.ix.Version(bucket, key, id)
	} else {
		o, err = s.ix.Newest(bucket, key)
		missing = ErrNoKey
	}
	if err == nil && o == nil {
		err = missing
	}
	if err != nil {
		return nil, err
	}
	at, err := s.locate(bucket, key, o.Version)
	if err == nil && o.Marker {
		err = ErrMarker
	}
	return &Version{b, o, at}, err
}

// Parts returns the parts of a multipart object. For other objects, it returns nil.
func (s *Store) Parts(v *Version) ([]seal.Part, error) {
	if v.Object.PartCount == 0 {
		return nil, nil
	}
	return s.ix.Parts(v.at.bucket, v.at.key, v.Object)
}

// Refresh handles the error of a failed read of v. If another version has replaced v, in the index or in the backend,
// Refresh returns true: find the version again and repeat the read. Otherwise, it marks a damaged version as lost.
func (s *Store) Refresh(ctx context.Context, v *Version, failed error) (again bool, err error) {
	if !s.damaged(ctx, failed) && !errors.Is(failed, upstream.ErrNotExist) || errors.Is(failed, index.ErrNoUpload) {
		return false, failed
	}
	err = s.locked(ctx, v.at, func() error {
		known, err := s.ix.Version(v.at.bucket, v.at.key, v.Object.VersionID())
		if err == nil && known != nil && known.Same(v.Object) && errors.Is(failed, upstream.ErrNotExist) {
			if err := s.reconcileListed(ctx, v.at); err != nil {
				return err
			}
			known, err = s.ix.Version(v.at.bucket, v.at.key, v.Object.VersionID())
		}

		again = err == nil && (known == nil || !known.Same(v.Object))
		if err != nil || again {
			return err
		}
		return errors.Join(failed, s.mark(ctx, v.at, known, true, ""))
	})
	return again, err
}

// Open reads n bytes of an object from offset off. It verifies every byte before it returns it. For a range, it fetches
// only the chunks that contain the range. For a whole object, it also verifies the footer.
func (s *Store) Open(ctx context.Context, v *Version, off, n int64) (io.ReadCloser, error) {
	if !v.Object.Described() {
		return nil, errUnreadable
	}
	key, err := seal.OpenObjectKey(s.keys, v.Object.Header, "")
	if err != nil {
		return nil, err
	}
	parts, err := s.ix.Parts(v.at.bucket, v.at.key, v.Object)
	if err != nil {
		return nil, err
	}
	object, err := key.Object(s.source(v.at, v.Object), parts, seal.Record{})
	if err != nil {
		return nil, err
	}
	if n == v.Object.Size {
		return object.NewWholeReader(ctx, v.Object.Sealed)
	}
	return object.NewReader(ctx, off, n)
}
