package objects

import (
	"context"
	"errors"
	"fmt"
	"io"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

// Version is a version of an object, as [Store.Find] returns it.
type Version struct {
	Bucket *index.Bucket
	Object *index.Object
	loc    location
}

// Key returns the names of the version's bucket and object.
func (v *Version) Key() (bucket, key string) { return v.loc.bucket, v.loc.key }

// Find returns a version of a key by its ID, or the current one if id is "". If there is none, the error is ErrNoKey or
// ErrNoVersion. For a delete marker, Find returns the version and ErrDeleteMarker.
func (s *Store) Find(ctx context.Context, bucket, key, id string) (*Version, error) {
	settings, err := s.Bucket(bucket)
	if err != nil {
		return nil, err
	}
	if err := s.resolveKey(ctx, bucket, key); err != nil {
		return nil, err
	}

	o, err := s.lookup(bucket, key, id)
	switch {
	case err != nil:
		return nil, err
	case o == nil && id == "":
		return nil, ErrNoKey
	case o == nil:
		return nil, ErrNoVersion
	}

	loc, err := s.locate(bucket, key, o.Version)
	v := &Version{Bucket: settings, Object: o, loc: loc}
	if err != nil {
		return v, err
	}
	if o.DeleteMarker {
		return v, ErrDeleteMarker
	}
	return v, nil
}

// lookup returns the object version with the given ID, or the newest version if id is "". It returns nil if there is
// no such version.
func (s *Store) lookup(bucket, key, id string) (*index.Object, error) {
	if id != "" {
		return s.index.Version(bucket, key, id)
	}
	newest, err := s.index.Newest(bucket, key)
	if err != nil {
		return nil, err
	}
	return newest, refuseDoubtfulMarker(newest)
}

// refuseDoubtfulMarker returns an error if newest, which may be nil, is a lost delete marker that only the replica knows. A client
// may have removed that marker, so the gateway must not claim that the object does not exist.
func refuseDoubtfulMarker(newest *index.Object) error {
	if newest != nil && newest.DeleteMarker && newest.Lost && newest.Imported {
		return fmt.Errorf("the delete marker of the object is lost: %w", seal.ErrCorrupt)
	}
	return nil
}

// Parts returns the parts of a multipart object. For other objects, it returns nil.
func (s *Store) Parts(v *Version) ([]seal.PartInfo, error) {
	if v.Object.PartCount == 0 {
		return nil, nil
	}
	return s.partTable(v)
}

// partTable returns the list of parts needed to decrypt v. No lock is required. If a concurrent write has removed v,
// the error is upstream.ErrNotExist, so that [Store.Recheck] asks for a retry.
func (s *Store) partTable(v *Version) ([]seal.PartInfo, error) {
	parts, err := s.index.Parts(v.loc.bucket, v.loc.key, v.Object)
	if !errors.Is(err, index.ErrDamaged) {
		return parts, err
	}

	indexed, rowErr := s.unchangedRow(v)
	if indexed != nil || rowErr != nil {
		return nil, errors.Join(err, rowErr)
	}
	return nil, fmt.Errorf("the version was replaced or deleted: %w", upstream.ErrNotExist)
}

// Recheck reports whether a failed read of the object version v should be retried. It handles only errors about a
// missing or damaged file, and returns others unchanged.
//
// If v has since been replaced or deleted, it returns true, and the caller should look the object up again. Otherwise
// it marks v as lost and returns the read error.
func (s *Store) Recheck(ctx context.Context, v *Version, readErr error) (again bool, err error) {
	if !missingOrDamaged(readErr) {
		return false, readErr
	}

	err = s.locked(ctx, v.loc, func() (err error) {
		again, err = s.recheckLocked(ctx, v, readErr)
		return err
	})
	return again, err
}

// RecheckSource is like [Store.Recheck], but handles a failed copy of the object version v. The error could concern
// either the source or the destination, so RecheckSource reads v to find out.
func (s *Store) RecheckSource(ctx context.Context, v *Version, readErr error) (again bool, err error) {
	// A copy into a part fails with ErrNoUpload if the backend has dropped the upload. This says nothing about v.
	if !missingOrDamaged(readErr) || errors.Is(readErr, index.ErrNoUpload) {
		return false, readErr
	}

	if err := s.verify(ctx, v.loc, v.Object); err != nil {
		return s.Recheck(ctx, v, err)
	}
	return false, readErr
}

// recheckLocked implements [Store.Recheck] after a read has found v's file missing or damaged. It returns true if v
// has since been replaced or deleted. Otherwise, it marks v as lost and returns the read error. The caller must hold
// the key's lock.
func (s *Store) recheckLocked(ctx context.Context, v *Version, readErr error) (again bool, err error) {
	indexed, err := s.unchangedRow(v)
	if err != nil {
		return false, err
	}

	// The backend may have a newer file instead.
	if indexed != nil && errors.Is(readErr, upstream.ErrNotExist) {
		if err := s.reconcileListed(ctx, v.loc); err != nil {
			return false, err
		}
		indexed, err = s.unchangedRow(v)
		if err != nil {
			return false, err
		}
	}

	// If v is no longer in the index, the caller must find the version again. Otherwise, v is lost.
	if indexed == nil {
		return true, nil
	}
	const lost, noFingerprint = true, 0
	return false, errors.Join(readErr, s.setLost(ctx, v.loc, indexed, lost, noFingerprint))
}

// unchangedRow returns the current index row for v, or nil if v has been replaced, modified or deleted.
func (s *Store) unchangedRow(v *Version) (*index.Object, error) {
	indexed, err := s.index.Version(v.loc.bucket, v.loc.key, v.Object.VersionID())
	if err != nil || indexed == nil || !indexed.Same(v.Object) {
		return nil, err
	}
	return indexed, nil
}

// Open returns a reader for n bytes of an object starting at off. It fetches only the chunks it needs, authenticates
// all data before returning it, and also verifies the footer when reading the whole object. On disk targets, it
// repairs damage in memory using parity. It always asks the backend, unlike [Store.OpenCached].
func (s *Store) Open(ctx context.Context, v *Version, off, n int64) (io.ReadCloser, error) {
	body, err := s.openOnce(ctx, v, off, n)
	switch {
	case s.backend.Parity() == nil:
		return body, err
	case isDamage(err):
		return s.openOnce(upstream.WithRepair(ctx), v, off, n)
	case err != nil:
		return nil, err
	}

	resume := func(done int64) (io.ReadCloser, error) {
		ctx := upstream.WithRepair(ctx)
		if err := s.checkFooterOnResume(ctx, v, n, done); err != nil {
			return nil, err
		}
		return s.openOnce(ctx, v, off+done, n-done)
	}
	return &repairingReader{ReadCloser: body, resume: resume}, nil
}

// checkFooterOnResume verifies the footer if a read of n bytes is a read of the whole object, and continues as a range after
// done bytes. A range does not include the footer.
func (s *Store) checkFooterOnResume(ctx context.Context, v *Version, n, done int64) error {
	if n != v.Object.Size || done == 0 {
		return nil
	}
	return s.readOrRepair(ctx, func(ctx context.Context) error {
		_, err := seal.OpenObject(ctx, s.source(v.loc, v.Object), v.Object.SealedSize, s.keys, "")
		return err
	})
}

// repairingReader switches to another source when it first encounters damage: from the cache to the backend, or from the
// backend to its parity.
type repairingReader struct {
	io.ReadCloser
	resume func(done int64) (io.ReadCloser, error) // nil once it has been used
	done   int64
}

// recover tries to resume the read after err, and returns nil if it can continue.
func (r *repairingReader) recover(err error) error {
	if r.resume == nil || !isDamage(err) {
		return err
	}

	rest, err := r.resume(r.done)
	r.resume = nil
	if err != nil {
		return err
	}
	_ = r.ReadCloser.Close() // read-only, so nothing can be lost
	r.ReadCloser = rest
	return nil
}

func (r *repairingReader) Read(p []byte) (int, error) {
	for {
		n, err := r.ReadCloser.Read(p)
		r.done += int64(n)
		if err == nil {
			return n, nil
		}
		if err = r.recover(err); err != nil || n > 0 {
			return n, err
		}
	}
}

// WriteTo implements [io.WriterTo], so that [io.Copy] needs no buffer.
func (r *repairingReader) WriteTo(w io.Writer) (total int64, err error) {
	for {
		n, err := io.Copy(w, r.ReadCloser)
		r.done += n
		total += n
		if err == nil {
			return total, nil
		}
		if err := r.recover(err); err != nil {
			return total, err
		}
	}
}

// openOnce is like [Store.Open], but does not retry when it finds damage. It repairs data from parity only if ctx has
// repair enabled.
func (s *Store) openOnce(ctx context.Context, v *Version, off, n int64) (io.ReadCloser, error) {
	return s.decrypt(ctx, v, s.source(v.loc, v.Object), off, n)
}

// decrypt returns a reader for n bytes of v starting at off, which gets the sealed bytes from src.
func (s *Store) decrypt(ctx context.Context, v *Version, src seal.Source, off, n int64) (io.ReadCloser, error) {
	if !v.Object.HasMetadata() {
		return nil, errUnreadable
	}

	key, err := seal.OpenObjectKey(s.keys, v.Object.Header, "")
	if err != nil {
		return nil, err
	}
	parts, err := s.partTable(v)
	if err != nil {
		return nil, err
	}
	object, err := key.Object(src, parts, seal.Record{})
	if err != nil {
		return nil, err
	}

	if n == v.Object.Size {
		return object.NewWholeReader(ctx, v.Object.SealedSize)
	}
	return object.NewReader(ctx, off, n)
}
