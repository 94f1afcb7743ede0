package objects

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"path/filepath"

	"coffer/proxy/internal/cache"
	"coffer/proxy/internal/index"
	"coffer/seal"
)

// The cache holds what clients have recently written and read. Only [Store.OpenCached] reads from it, so everything that judges
// the backend bypasses it. The index drops the blocks of each row that it removes, and [Store.sweepCache] catches those that a
// crash or another gateway has left behind.

// CachePath returns the directory of the cache within the state directory dir.
func CachePath(dir string) string { return filepath.Join(dir, "cache") }

// CacheSize returns how many bytes of the disk the cache uses, and how many it may use at present.
func (s *Store) CacheSize() (used, limit int64) { return s.cache.Size() }

// CachedReader is the result of [Store.OpenCached].
type CachedReader struct {
	repairingReader
	store *Store
	v     *Version

	missed bool
}

// OpenCached is like [Store.Open], but uses the cache. If that returns damaged data, the read continues from the backend.
func (s *Store) OpenCached(ctx context.Context, v *Version, off, n int64, mode cache.Mode) (*CachedReader, error) {
	r := &CachedReader{store: s, v: v}
	fromBackend := func(done int64) (io.ReadCloser, error) {
		r.missed = true
		if err := s.checkFooterOnResume(ctx, v, n, done); err != nil {
			return nil, err
		}
		return s.Open(ctx, v, off+done, n-done)
	}

	// Only the backend can tell whether such a version still exists.
	var err error
	if _, limit := s.cache.Size(); limit == 0 || v.Object.Lost || v.Object.Deleting {
		r.ReadCloser, err = fromBackend(0)
		return r, err
	}

	// The damage may also come from the backend, and have been added to the cache on its way.
	r.resume = func(done int64) (io.ReadCloser, error) {
		s.cache.Drop(v.Object.ID)
		return fromBackend(done)
	}
	origin := func(ctx context.Context, off, n int64) (io.ReadCloser, error) {
		r.missed = true
		return s.source(v.loc, v.Object)(ctx, off, n)
	}
	r.ReadCloser, err = s.decrypt(ctx, v, s.cache.Source(v.Object.ID, mode, origin), off, n)
	if isDamage(err) {
		r.resume = nil
		r.ReadCloser, err = fromBackend(0)
	}
	return r, err
}

// Hit reports whether the read has needed no request so far.
func (r *CachedReader) Hit() bool { return !r.missed }

// Close ends the read.
func (r *CachedReader) Close() error {
	err := r.ReadCloser.Close()
	if r.missed {
		r.store.dropIfGone(r.v)
	}
	return err
}

// dropIfGone drops the blocks of v unless its row still has that content. Whoever adds blocks without holding the key's lock must
// call it afterwards, because the version may have been removed in the meantime.
func (s *Store) dropIfGone(v *Version) {
	id := v.Object.ID
	if !s.cache.Has(id) {
		return
	}
	row, err := s.index.Object(v.loc.bucket, v.loc.key, v.Object.Generation)
	if err != nil || row == nil || row.ID != id {
		s.cache.Drop(id)
	}
}

// cacheBytes adds the bytes at an offset of a sealed object to the cache.
func (s *Store) cacheBytes(id seal.ObjectID, off int64, sealed []byte) {
	w := s.cache.NewWriter(id, off, int64(len(sealed)))
	defer w.Close()
	_, _ = w.Write(sealed) // never fails
}

// partID returns the ID under which the cache keeps a part until its upload is complete. Nothing reads it from there.
func partID(object seal.ObjectID, number int) seal.ObjectID {
	binary.BigEndian.PutUint16(object[:], binary.BigEndian.Uint16(object[:])^uint16(number))
	return object
}

// cachePart returns a writer that replaces a part in the cache. It keeps nothing if the object is going to be too large,
// assuming that all parts have the same size.
func (s *Store) cachePart(in *incomingPart) *cache.Writer {
	id := partID(in.upload.Object.ID, in.part.Number)
	s.cache.Drop(id)
	size := seal.SealedSize(in.body.Size())
	if !s.cache.Accepts(size * int64(in.part.Number)) {
		size = 0
	}
	return s.cache.NewWriter(id, 0, size)
}

// joinCachedParts turns the cached parts of o, whose upload is complete, into blocks of o.
func (s *Store) joinCachedParts(o *index.Object, table []seal.PartInfo, footer []byte) {
	if !s.cache.Accepts(o.SealedSize) {
		return
	}
	var off int64
	for _, part := range table {
		s.cache.Move(partID(o.ID, part.Number), o.ID, off)
		off += part.Sealed()
	}
	s.cacheBytes(o.ID, off, footer)
}

// dropCachedParts drops what the cache has of an upload that has ended.
func (s *Store) dropCachedParts(u *index.Upload, parts []index.UploadedPart) {
	for _, part := range parts {
		s.cache.Drop(partID(u.Object.ID, part.Number))
	}
}

var errAllFound = errors.New("all cached objects are in the index")

// sweepCache drops the blocks of all objects that the index lacks.
func (s *Store) sweepCache(ctx context.Context) error {
	unknown := s.cache.Objects()
	err := s.index.EachObject(func(_, _ string, o *index.Object) error {
		delete(unknown, o.ID)
		if len(unknown) == 0 {
			return errAllFound
		}
		return ctx.Err()
	})
	if err != nil && !errors.Is(err, errAllFound) {
		return err
	}
	for id := range unknown {
		s.cache.Drop(id)
	}
	return nil
}
