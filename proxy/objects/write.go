package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

const (
	resolveTimeout = 10 * time.Second // right after a write failed
	listingTimeout = 5 * time.Second  // before a listing, which does not depend on the result
)

// replace makes o the newest version of its key. It locks the key and calls the check of w. If this succeeds, it
// assigns a generation, calls do to change the backend, and commits the change of the index. A null version replaces
// the previous null version.
func (s *Store) replace(ctx context.Context, w *Write, at location, o *index.Object, parts []seal.Part, do func(context.Context) error) error {
	defer s.keepBucket(w.Bucket)()
	return s.locked(ctx, at, func() error { return s.replaceLocked(ctx, w, at, o, parts, do) })
}

func (s *Store) replaceLocked(ctx context.Context, w *Write, at location, o *index.Object, parts []seal.Part, do func(context.Context) error) error {
	b, err := s.ix.Bucket(w.Bucket)
	if err != nil {
		return err
	}
	if err := s.resolve(ctx, at); err != nil {
		return err
	}
	if w.Absent && !s.compared.Load() {
		if err := s.reconcileListed(ctx, at); err != nil {
			return err
		}
	}
	newest, err := s.ix.Newest(w.Bucket, w.Key)
	if err == nil && w.Check != nil {
		err = w.Check(newest)
	}
	if err != nil {
		return err
	}
	old := newest
	if newest != nil && newest.Version != at.version {
		old = nil // o replaces nothing, or an older null version
		if at.version == "" {
			if old, err = s.ix.Version(w.Bucket, w.Key, index.NullVersion); err != nil {
				return err
			}
		}
	}
	if old != nil && at.version == "" && b.Versioning == "Enabled" {
		return ErrVersioning
	}
	o.Version = at.version
	if o.Generation, err = s.ix.Next(); err != nil {
		return err
	}
	o.Envelope = cmp.Or(o.Envelope, o.Generation)
	return s.writeVersion(ctx, at, old, o, parts, do)
}

// writeVersion calls do to create the file of o, whose envelope has a new generation. Then o replaces old in the index,
// and the file of old is deleted. old may be nil. The caller holds the lock of the key and has called resolve.
func (s *Store) writeVersion(ctx context.Context, at location, old, o *index.Object, parts []seal.Part,
	do func(context.Context) error) error {
	var replaced []uint64
	if old != nil {
		replaced = []uint64{old.Envelope}
	}
	if old != nil && old.Lost {
		// The backend may have an older file instead.
		listed, err := s.listFiles(ctx, at)
		if err != nil {
			return err
		}
		replaced = withFiles(replaced, listed)
	}

	// All attempts to complete an upload have the same file, and the index may have learned an earlier one.
	replaced = slices.DeleteFunc(replaced, func(file uint64) bool { return file == o.Envelope })

	err := s.write(ctx, at, o.Envelope, do, func(c *index.Change) { c.ReplaceObject(at.bucket, at.key, old, o, parts) })
	if err != nil {
		return err
	}

	// The write has succeeded. If the deletion fails, Tidy repeats it.
	_ = s.sweep(ctx, at, replaced)
	return nil
}

// write creates the file with a generation, or deletes the files of a location if the generation is 0. It records the
// intent and calls do. Then it calls keep, which adds the result to a change of the index, and commits this change.
// The caller holds the lock of the key and has called resolve. Once do has returned nil, the result is committed even if
// the client is gone.
func (s *Store) write(ctx context.Context, at location, generation uint64, do func(context.Context) error,
	keep func(*index.Change)) error {
	if err := s.CheckEpoch(ctx); err != nil {
		return err
	}
	in := index.Intent{Name: at.Name(), File: generation}
	if err := s.ix.Begin(at.name, in); err != nil {
		return err
	}
	err := s.inEpoch(ctx, do)
	if err == nil {
		err = s.CheckEpoch(ctx) // if another endpoint has taken over during a long write, its index may lack this object
	}
	if err != nil {
		s.ix.MarkUnresolved(at.name, in)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resolveTimeout)
		defer cancel()
		_ = s.resolve(ctx, at) // if this fails, the write is resolved before the name is used again
		return err
	}
	c := s.ix.Change()
	keep(c)
	c.Resolve(at.name)
	return c.Commit()
}

// resolve asks the backend for the result of an unfinished write, and corrects the index. The caller holds the lock of
// the key, or of the bucket.
func (s *Store) resolve(ctx context.Context, at location) error {
	in, ok := s.ix.Unresolved(at.name)
	if !ok {
		return nil
	}

	var files []file
	if in.File != 0 {
		files = []file{{generation: in.File}}

		// If the file is missing now, it may still arrive.
		s.strays.add(at, in.File)
	}
	if err := s.reconcile(ctx, at, files, reconcileOptions{deleted: in.File == 0}); err != nil {
		return fmt.Errorf("resolving an unfinished write: %w", err)
	}

	c := s.ix.Change()
	c.Resolve(at.name)
	return c.Commit()
}

// locked locks the key or bucket of a location, resolves its unfinished write, and calls do.
func (s *Store) locked(ctx context.Context, at location, do func() error) error {
	unlock, err := s.lockKey(ctx, at.bucket, at.key)
	if err != nil {
		return err
	}
	defer unlock()
	if err := s.resolve(ctx, at); err != nil {
		return err
	}
	return do()
}

// resolveKey resolves the unfinished writes of one key, "" for the bucket itself. Usually there are none.
func (s *Store) resolveKey(ctx context.Context, bucket, key string) error {
	return s.resolveMatching(ctx, func(in index.Intent) bool { return in.Bucket == bucket && in.Key == key })
}

// resolveBeforeListing resolves the unfinished writes of a bucket before it is listed. If the backend does not answer, the
// listing ignores these writes. This is correct, because no client was told that they succeeded.
func (s *Store) resolveBeforeListing(ctx context.Context, bucket string) error {
	within, cancel := context.WithTimeout(ctx, listingTimeout)
	defer cancel()
	err := s.resolveMatching(within, func(in index.Intent) bool { return in.Bucket == bucket })
	if errors.Is(err, upstream.ErrUnavailable) || within.Err() != nil {
		return ctx.Err()
	}
	return err
}

func (s *Store) resolveMatching(ctx context.Context, some func(index.Intent) bool) error {
	waiting := s.ix.AllUnresolved(some)
	for _, name := range slices.Sorted(maps.Keys(waiting)) {
		in := waiting[name]
		if err := s.locked(ctx, location{in.Bucket, in.Key, in.Version, name}, func() error { return nil }); err != nil {
			return err
		}
	}
	return nil
}
