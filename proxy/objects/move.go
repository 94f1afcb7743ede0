package objects

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"reflect"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/internal/errhint"
	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

// copyWorkers is the number of versions that [Store.CopyTo] copies at once.
const copyWorkers = 4

var (
	// ErrNotIntact means that a store has lost versions or foreign files, so a copy would be incomplete.
	ErrNotIntact = errors.New("objects of the S3 gateway are lost or damaged")

	// ErrStaleListing means that the backend's eventually consistent listing may not show another gateway's last writes
	// yet.
	ErrStaleListing = errors.New("the drive may not list its newest objects yet, so try again in an hour")
)

// Progress describes a running [Store.CopyTo].
type Progress struct {
	Verifying             bool // all versions are copied
	Versions, AllVersions int64
	Bytes, AllBytes       int64
}

// CopyTo makes dst an exact mirror of the buckets and versions in s, deleting anything else, and then reads them all
// back. It skips what an earlier call already copied, and does not copy unfinished uploads.
//
// The caller must keep other writers out of both stores. Calls to progress are serialized.
func (s *Store) CopyTo(ctx context.Context, dst *Store, progress func(Progress)) error {
	if err := s.refuseStaleListing(); err != nil {
		return err
	}
	if err := s.CheckDestination(dst.backend.EventuallyConsistent()); err != nil {
		return err
	}
	if err := s.CheckIntact(ctx); err != nil {
		return err
	}

	// The copies keep their generations, which order the versions of a key.
	dst.index.ObserveGeneration(s.index.LastGeneration())

	// Damage in dst is not fatal: GiveUp deletes the affected versions and mirror copies them again.
	if err := dst.CheckIntact(ctx); err != nil && !errors.Is(err, ErrNotIntact) {
		return err
	}
	if err := dst.GiveUp(ctx); err != nil {
		return err
	}

	versions, size, err := s.Size(All)
	if err != nil {
		return err
	}
	done := Progress{AllVersions: versions, AllBytes: size}
	if err := s.mirror(ctx, dst, done, progress); err != nil {
		return err
	}

	progress(Progress{Verifying: true, AllVersions: done.AllVersions, AllBytes: done.AllBytes})
	if err := s.verifyCopy(ctx, dst); err != nil {
		return fmt.Errorf("verifying the copy: %w", err)
	}

	if err := errors.Join(dst.compactReplica(ctx), dst.storeDelta(ctx)); err != nil {
		return err
	}

	// The index of dst has seen all writes, so it needs no listing to be complete.
	return dst.index.SetTakeover(time.Time{})
}

// CheckIntact compares the index with the backend. It returns [ErrNotIntact] if an object version is missing or
// damaged, or if the backend has a file that belongs to no object.
func (s *Store) CheckIntact(ctx context.Context) error { return s.checkIntact(ctx, nil) }

// checkIntact is like CheckIntact, but also verifies the content of the object versions in the given subset.
func (s *Store) checkIntact(ctx context.Context, subset Subset) error {
	if err := s.resolveAll(ctx); err != nil {
		return err
	}
	if err := s.Compare(ctx, subset); err != nil {
		return err
	}

	lost, err := s.Lost()
	if err != nil {
		return err
	}
	if len(lost) > 0 {
		return fmt.Errorf("%q: %w", lost[0], ErrNotIntact)
	}
	if foreign := s.Foreign(); len(foreign) > 0 {
		return fmt.Errorf("%q: %w", foreign[0], ErrNotIntact)
	}
	return nil
}

// mirror makes dst match s. It copies the bucket settings, deletes whatever s lacks, and then copies the object
// versions concurrently. It adds each version to the given totals and reports them to the callback.
func (s *Store) mirror(ctx context.Context, dst *Store, done Progress, progress func(Progress)) error {
	if err := s.copyBuckets(ctx, dst); err != nil {
		return err
	}
	if err := s.copyDeletions(ctx, dst); err != nil {
		return err
	}

	var mu sync.Mutex
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(copyWorkers)
	err := s.eachVersion(func(loc location, o *index.Object) error {
		g.Go(func() error {
			if err := s.copyVersion(ctx, dst, &Version{Object: o, loc: loc}); err != nil {
				return fmt.Errorf("copying %q: %w", loc.Name(), err)
			}

			mu.Lock()
			defer mu.Unlock()
			done.Versions++
			done.Bytes += o.SealedSize
			progress(done)
			return nil
		})
		return context.Cause(ctx)
	})
	if failed := g.Wait(); failed != nil {
		return failed
	}
	return err
}

// allBuckets returns the settings of all buckets by name.
func (s *Store) allBuckets() (map[string]*index.Bucket, error) {
	all := make(map[string]*index.Bucket)
	err := s.index.Buckets(func(name string, b *index.Bucket) bool {
		all[name] = b
		return true
	})
	return all, err
}

// copyBuckets writes the settings of all buckets to dst, unless dst has the same ones.
func (s *Store) copyBuckets(ctx context.Context, dst *Store) error {
	buckets, err := s.allBuckets()
	if err != nil {
		return err
	}

	for name, want := range buckets {
		err := dst.withBucket(ctx, name, func(loc location, old *index.Bucket) error {
			// Settings generations are specific to each store, and putBucket needs that of the file it replaces in
			// dst.
			b := *want
			b.Generation = 0
			if old != nil {
				b.Generation = old.Generation
				b.Format = old.Format
			}
			if old != nil && reflect.DeepEqual(&b, old) {
				return nil
			}
			return dst.putBucket(ctx, loc, &b)
		})
		if err != nil {
			return fmt.Errorf("copying bucket %q: %w", name, err)
		}
	}
	return nil
}

// copyDeletions removes the object versions and buckets that exist in dst but not in s. An earlier, interrupted copy
// can leave these behind. It also copies the tombstones, so that a delayed write from that copy cannot bring a deleted
// object back.
func (s *Store) copyDeletions(ctx context.Context, dst *Store) error {
	err := dst.eachVersion(func(loc location, o *index.Object) error {
		if wanted, err := s.hasSameVersion(loc, o); err != nil || wanted {
			return err
		}
		return dst.locked(ctx, loc, func() error { return dst.deleteVersion(ctx, loc) })
	})
	if err != nil {
		return err
	}

	// The buckets that s lacks are empty now, so they can be deleted.
	buckets, err := dst.allBuckets()
	if err != nil {
		return err
	}
	for name := range buckets {
		_, err := s.index.Bucket(name)
		if errors.Is(err, index.ErrNoBucket) {
			err = dst.DeleteBucket(ctx, name)
		}
		if err != nil {
			return err
		}
	}

	// Copy the tombstones, except for names that are in use again.
	return s.index.EachTombstone(func(n index.Name, t index.Tombstone) error {
		if exists, err := dst.exists(n); err != nil || exists {
			return err
		}

		// The next write of dst makes the change durable.
		c := dst.index.NewBatch()
		c.PutTombstone(n, index.Tombstone{Generation: dst.index.LastGeneration(), Time: t.Time})
		return c.CommitNoSync()
	})
}

// exists reports whether the index contains the object version n or, if n.Key is empty, the bucket n.Bucket.
func (s *Store) exists(n index.Name) (bool, error) {
	if n.Key != "" {
		o, err := s.index.Version(n.Bucket, n.Key, index.VersionID(n.Version))
		return o != nil, err
	}
	b, err := s.index.Bucket(n.Bucket)
	if errors.Is(err, index.ErrNoBucket) {
		return false, nil
	}
	return b != nil, err
}

// hasSameVersion reports whether s already has the object version o, with the same content and attributes. It uses only
// loc.bucket and loc.key, so the location may come from another store.
func (s *Store) hasSameVersion(loc location, o *index.Object) (bool, error) {
	own, err := s.index.Object(loc.bucket, loc.key, o.Generation)
	if err != nil || own == nil {
		return false, err
	}
	sameContent := own.DeleteMarker == o.DeleteMarker && own.Size == o.Size && own.ETag == o.ETag && own.Checksum == o.Checksum
	sameAttributes := own.Modified == o.Modified && maps.Equal(own.Headers, o.Headers) && maps.Equal(own.Meta, o.Meta)
	return own.Version == o.Version && sameContent && sameAttributes, nil
}

// copyVersion re-encrypts v into dst, unless dst already has it.
func (s *Store) copyVersion(ctx context.Context, dst *Store, v *Version) error {
	if copied, err := dst.hasSameVersion(v.loc, v.Object); err != nil || copied {
		return err
	}
	if err := s.CheckEpoch(ctx); err != nil {
		return err
	}
	loc, err := dst.locate(v.loc.bucket, v.loc.key, v.loc.version)
	if err != nil {
		return err
	}
	parts, err := s.Parts(v)
	if err != nil {
		return s.classifyReadError(ctx, v, err)
	}

	// The new file has the current attributes, so it needs no attribute file.
	generation, err := dst.index.NextGeneration()
	if err != nil {
		return err
	}
	o := v.Object.InNewFile(generation)
	content, err := s.Open(ctx, v, 0, o.Size)
	if err != nil {
		return s.classifyReadError(ctx, v, err)
	}
	defer content.Close()

	// If the copy fails, source shows whether the read from s was the cause.
	source := &errorRecorder{Reader: content}
	err = dst.locked(ctx, loc, func() error {
		old, err := dst.index.Version(loc.bucket, loc.key, o.VersionID())
		if err != nil {
			return err
		}
		send := func(ctx context.Context) error { return dst.sendCopy(ctx, loc, o, parts, source) }
		return dst.writeVersion(ctx, loc, old, o, parts, send)
	})
	if source.err != nil {
		return s.classifyReadError(ctx, v, source.err)
	}
	return err
}

// classifyReadError classifies an error from reading v, the source of a copy. If the file is missing or damaged, it
// marks v as lost and returns ErrNotIntact. If v has since been deleted or replaced, there is nothing to copy and it
// returns nil. Other errors are returned unchanged.
func (s *Store) classifyReadError(ctx context.Context, v *Version, failed error) error {
	if !missingOrDamaged(failed) {
		return failed
	}

	// The backend may have executed a deletion late.
	changed, err := s.Recheck(ctx, v, failed)
	if changed {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrNotIntact, err)
}

// errorRecorder records its reader's error, which the consumer might otherwise mask with its own.
type errorRecorder struct {
	io.Reader
	err error
}

func (r *errorRecorder) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != io.EOF {
		r.err = err
	}
	return n, err
}

// sendCopy encrypts content under a new data key and stores it as the file of o. On entry, o and parts describe the
// source; they are updated to describe the new file.
func (s *Store) sendCopy(
	ctx context.Context, loc location, o *index.Object, parts []seal.PartInfo, content io.Reader,
) error {
	key, err := seal.NewObjectKey(s.keys, seal.Options{Footer: true, Multipart: len(parts) > 0})
	if err != nil {
		return err
	}
	o.ID = key.ID()
	o.Header = key.Header()
	options, err := s.putOptions(loc, o, attributesInFooter)
	if err != nil {
		return err
	}

	name := loc.file(o.FileGeneration)
	if o.Size <= maxSmallObject {
		var sealed bytes.Buffer
		if err := sealCopy(&sealed, key, loc, o, parts, content); err != nil {
			return err
		}
		o.SealedSize = int64(sealed.Len())
		_, err := s.backend.Put(ctx, name, bytes.NewReader(sealed.Bytes()), o.SealedSize, options)
		return err
	}

	// Stream large objects, whose encrypted size is known only at the end.
	options.SizeHint = seal.SealedSize(o.Size)
	up := startTransfer(func(body io.Reader) error {
		_, err := s.backend.Put(ctx, name, body, -1, options)
		return err
	})
	if err := sealCopy(up, key, loc, o, parts, content); err != nil {
		return up.abort(err)
	}
	o.SealedSize = up.size
	return up.close()
}

// sealCopy encrypts content to w, with the same parts as its source. It records the new salts in o and parts.
func sealCopy(
	w io.Writer, key *seal.ObjectKey, loc location, o *index.Object, parts []seal.PartInfo, content io.Reader,
) error {
	if len(parts) == 0 {
		sw, err := key.NewWriter(w)
		if err != nil {
			return err
		}
		if _, err := io.Copy(sw, content); err != nil {
			return err
		}
		sw.SetRecord(footerRecord(loc, o))
		if err := sw.Close(); err != nil {
			return err
		}
		o.Salt = sw.Part().Salt
		return nil
	}

	for i, part := range parts {
		pw, err := key.NewPartWriter(w, part.Number)
		if err != nil {
			return err
		}
		if _, err := io.CopyN(pw, content, part.Size); err != nil {
			return err
		}
		if err := pw.Close(); err != nil {
			return err
		}
		parts[i].Salt = pw.Part().Salt
	}

	// The source verifies its footer when it reaches the end.
	if _, err := io.Copy(io.Discard, content); err != nil {
		return err
	}
	footer, err := key.Footer(parts, footerRecord(loc, o))
	if err != nil {
		return err
	}
	_, err = w.Write(footer)
	return err
}

// verifyCopy reads all versions of dst, and checks that both stores have the same ones.
func (s *Store) verifyCopy(ctx context.Context, dst *Store) error {
	// Do not report a damaged copy as data loss, since the next attempt replaces it.
	err := dst.checkIntact(ctx, All)
	if errors.Is(err, ErrNotIntact) {
		return errhint.Reword(upstream.ErrDamaged, "the new target did not return the data written to it")
	}
	if err != nil {
		return err
	}

	// Either store may have adopted a failed write that arrived late.
	if err := s.checkContainedIn(dst); err != nil {
		return err
	}
	return dst.checkContainedIn(s)
}

// checkContainedIn returns an error unless every object version in s also exists in the other store.
func (s *Store) checkContainedIn(other *Store) error {
	return s.eachVersion(func(loc location, o *index.Object) error {
		has, err := other.hasSameVersion(loc, o)
		if err != nil {
			return err
		}
		if !has {
			return fmt.Errorf("%q changed during the move", loc.Name())
		}
		return nil
	})
}

// Erase deletes all files and uploads of the store with the given ID, along with its index and spool in the state
// directory dir. The store must be closed.
func Erase(ctx context.Context, backend upstream.ObjectBackend, id seal.ID, dir string) error {
	if err := errors.Join(os.RemoveAll(index.Path(dir, id)), os.RemoveAll(spoolPath(dir, id))); err != nil {
		return fmt.Errorf("removing the old index: %w", err)
	}

	const batch = 1000
	var names []string
	err := backend.List(ctx, upstream.ObjectsFolder(id), "", func(info upstream.Info) error {
		names = append(names, info.Name)
		if len(names) < batch {
			return nil
		}
		full := names
		names = nil
		return upstream.DeleteAll(ctx, backend, full)
	})
	if err != nil {
		return err
	}
	if err := upstream.DeleteAll(ctx, backend, names); err != nil {
		return err
	}

	abort := func(u upstream.Upload) error { return backend.AbortMultipart(ctx, u.Name, u.ID) }
	return backend.ListMultipart(ctx, upstream.ObjectsFolder(id), abort)
}
