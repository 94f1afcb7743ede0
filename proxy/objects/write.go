package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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

// backendChange changes the files of one location in the backend.
type backendChange func(context.Context) error

// replace makes o the newest version of its key. It locks the key, checks w's preconditions, runs the callback to write
// to the backend, and updates the index. A write without a version ID overwrites the previous such write (S3's "null"
// version).
func (s *Store) replace(
	ctx context.Context, w *Write, loc location, o *index.Object, parts []seal.PartInfo, do backendChange,
) error {
	release := s.pinBucket(w.Bucket)
	defer release()
	return s.locked(ctx, loc, func() error { return s.replaceLocked(ctx, w, loc, o, parts, do) })
}

// replaceLocked is like replace. The caller has called pinBucket, and holds the lock of the key.
func (s *Store) replaceLocked(
	ctx context.Context, w *Write, loc location, o *index.Object, parts []seal.PartInfo, do backendChange,
) error {
	bucket, err := s.index.Bucket(w.Bucket)
	if err != nil {
		return err
	}
	if err := s.resolve(ctx, loc); err != nil {
		return err
	}

	// Until a comparison is complete, the backend may have an object that the index lacks. The check must see it.
	if w.IfAbsent && !s.compared.Load() {
		if err := s.reconcileListed(ctx, loc); err != nil {
			return err
		}
	}

	newest, err := s.checkWrite(w)
	if err != nil {
		return err
	}
	old, err := s.replacedVersion(loc, newest)
	if err != nil {
		return err
	}

	// Versioning was enabled after this write started, so it must no longer overwrite the null version.
	replacesNullVersion := old != nil && loc.version == ""
	if replacesNullVersion && bucket.Versioning == "Enabled" {
		return ErrVersioningEnabled
	}

	// Assign the version its place in the write order. The file gets the same generation, unless it is already being
	// uploaded under an earlier one.
	o.Version = loc.version
	o.Generation, err = s.index.NextGeneration()
	if err != nil {
		return err
	}
	o.FileGeneration = cmp.Or(o.FileGeneration, o.Generation)
	return s.writeVersion(ctx, loc, old, o, parts, do)
}

// checkWrite runs w.Check on the key's newest version, which it also returns and which may be nil.
func (s *Store) checkWrite(w *Write) (newest *index.Object, err error) {
	newest, err = s.index.Newest(w.Bucket, w.Key)
	if err != nil || w.Check == nil {
		return newest, err
	}
	if err := refuseDoubtfulMarker(newest); err != nil {
		return nil, err
	}
	return newest, w.Check(newest)
}

// replacedVersion returns the object version that would be overwritten by writing to the given location, or nil if
// there is none. The caller passes the key's newest version, or nil if the key has no versions.
func (s *Store) replacedVersion(loc location, newest *index.Object) (*index.Object, error) {
	switch {
	case newest == nil, newest.Version == loc.version:
		return newest, nil
	case loc.version == "":
		return s.index.Version(loc.bucket, loc.key, index.NullVersion)
	default:
		// A version with a new id replaces nothing.
		return nil, nil
	}
}

// writeVersion stores the object version o, replacing the old version if there is one. It runs the callback to create
// the new backend file, updates the index, and has the previous file deleted. The caller must hold the key's lock and
// have called [Store.resolve].
func (s *Store) writeVersion(ctx context.Context, loc location, old, o *index.Object, parts []seal.PartInfo,
	do backendChange) error {
	// Collect the generations of the files that are deleted after the write.
	var replaced []uint64
	if old != nil {
		replaced = []uint64{old.FileGeneration}
	}
	if old != nil && old.Lost {
		// The backend may have an older file instead.
		listed, err := s.listFiles(ctx, loc)
		if err != nil {
			return err
		}
		replaced = prependGenerations(replaced, listed)
	}
	if old != nil && o.DeleteMarker {
		due, err := s.replacedFiles(loc)
		if err != nil {
			return err
		}
		replaced = prependGenerations(replaced, due)
	}

	// All attempts to complete an upload share one file name, which the index may already have adopted. Do not delete
	// it.
	replaced = slices.DeleteFunc(replaced, func(file uint64) bool { return file == o.FileGeneration })

	updateIndex := func(c *index.Batch) {
		c.ReplaceObject(loc.bucket, loc.key, old, o, parts)
		for _, generation := range replaced {
			c.PutReplacedFile(loc.replacedFile(generation))
		}
	}
	if err := s.write(ctx, loc.intent(o.FileGeneration), do, updateIndex); err != nil {
		return err
	}

	if len(replaced) == 0 {
		return nil
	}

	// A delete marker confirms a deletion, so it waits for the files. So does the rare write that leaves an attribute file, which
	// the index does not record.
	attributeFiles := attributeNames(loc, old)
	deleteReplaced := func() { s.deleteReplaced(loc, replaced, attributeFiles) }
	mustWait := o.DeleteMarker || len(attributeFiles) > 0
	if mustWait || !s.background.tryGo(deleteReplaced) {
		deleteReplaced()
	}
	return nil
}

// noNewFile is the generation in the intent of a deletion.
const noNewFile = 0

// intent returns the write-ahead record for the file of loc with the given generation, or for noNewFile.
func (loc location) intent(generation uint64) index.Intent {
	return index.Intent{Name: loc.Name(), FileGeneration: generation}
}

// write changes the backend and the index in a crash-safe way. It logs its intent, runs the first callback to change
// the backend, and then commits the changes from updateIndex. Once the backend has changed, it commits even if the
// client has disconnected.
//
// The caller must hold the key's lock and have called [Store.resolve].
func (s *Store) write(ctx context.Context, intent index.Intent, do backendChange, updateIndex func(*index.Batch)) error {
	// Only the gateway of the current epoch may write.
	if err := s.CheckEpoch(ctx); err != nil {
		return err
	}

	// After a crash, the intent makes the store ask the backend for the result.
	if err := s.index.LogIntent(intent); err != nil {
		return err
	}

	if err := s.inEpoch(ctx, do); err != nil {
		s.resolveFailed(ctx, intent)
		return err
	}

	// If another gateway has taken over during a long write, its index may lack this object.
	if err := s.CheckEpoch(ctx); err != nil {
		s.resolveFailed(ctx, intent)
		return err
	}

	c := s.index.NewBatch()
	updateIndex(c)
	c.Resolve(intent.Name)
	return c.Commit()
}

// resolveFailed marks failed writes as unresolved and checks whether they reached the backend anyway. It tries for up
// to resolveTimeout, even if the client has disconnected. The caller must hold the locks of their keys.
func (s *Store) resolveFailed(ctx context.Context, intents ...index.Intent) {
	for _, intent := range intents {
		s.index.MarkUnresolved(intent)
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resolveTimeout)
	defer cancel()

	// After an error, the remaining writes are resolved before their names are used again.
	for _, intent := range intents {
		loc, err := s.locate(intent.Bucket, intent.Key, intent.Version)
		if err != nil || s.resolve(ctx, loc) != nil {
			return
		}
	}
}

// resolve brings the index entry of an object version or bucket up to date before it is used. If a write was
// interrupted, resolve asks the backend whether the write took effect. It also indexes any damaged, previously
// unidentifiable files that belong to the object key, and catches up with the previous gateway during a takeover. The caller
// must hold the lock of the key or bucket.
func (s *Store) resolve(ctx context.Context, loc location) error {
	if err := s.catchUp(ctx, loc); err != nil {
		return err
	}
	if err := s.resolveUnidentified(ctx, loc); err != nil {
		return err
	}
	return s.resolveIntent(ctx, loc)
}

// resolveIntent is the part of [Store.resolve] that concerns an interrupted write.
func (s *Store) resolveIntent(ctx context.Context, loc location) error {
	intent, ok := s.index.Unresolved(loc.Name())
	if !ok {
		return nil
	}

	if err := s.findOutcome(ctx, loc, intent); err != nil {
		return fmt.Errorf("resolving an unfinished write: %w", err)
	}

	c := s.index.NewBatch()
	c.Resolve(loc.Name())
	return c.Commit()
}

// findOutcome updates the index with whatever part of an interrupted write has reached the backend.
func (s *Store) findOutcome(ctx context.Context, loc location, intent index.Intent) error {
	switch {
	case intent.AttributeGeneration != 0:
		return s.resolveAttributes(ctx, loc, attributeFile{content: intent.FileGeneration, generation: intent.AttributeGeneration})
	case intent.FileGeneration == noNewFile:
		return s.reconcile(ctx, loc, nil, reconcileOptions{triedToDelete: true})
	}

	// If the file is missing now, it may still arrive.
	s.strays.add(loc, intent.FileGeneration)
	return s.reconcile(ctx, loc, []file{{generation: intent.FileGeneration}}, reconcileOptions{})
}

// locked calls do while holding the lock of the location's object key or bucket. If an earlier write to the location
// was interrupted, locked first updates the index with the outcome of that write.
func (s *Store) locked(ctx context.Context, loc location, do func() error) error {
	unlock, err := s.lockKey(ctx, loc.bucket, loc.key)
	if err != nil {
		return err
	}
	defer unlock()

	if err := s.resolve(ctx, loc); err != nil {
		return err
	}
	return do()
}

// resolveKey updates the index with the outcome of any interrupted writes to an object key, or to the bucket's
// settings if key is empty. Usually there are no such writes.
func (s *Store) resolveKey(ctx context.Context, bucket, key string) error {
	unidentified, err := s.unidentifiedOf(bucket, key)
	if err != nil {
		return err
	}
	if len(unidentified) > 0 || s.isBehind(bucket, key) {
		if err := s.resolveName(ctx, index.Name{Bucket: bucket, Key: key}); err != nil {
			return err
		}
	}
	return s.resolveMatching(ctx, func(n index.Name) bool { return n.Bucket == bucket && n.Key == key })
}

// resolveAll asks the backend for the outcome of every interrupted write and updates the index accordingly.
func (s *Store) resolveAll(ctx context.Context) error {
	return s.resolveMatching(ctx, func(index.Name) bool { return true })
}

// resolveBeforeListing updates the index with the outcome of a bucket's interrupted writes, before the bucket is
// listed. An unresponsive backend is not an error: the listing may safely omit these writes, because no client was
// told that they succeeded.
func (s *Store) resolveBeforeListing(ctx context.Context, bucket string) error {
	limited, cancel := context.WithTimeout(ctx, listingTimeout)
	defer cancel()

	err := s.resolveMatching(limited, func(n index.Name) bool { return n.Bucket == bucket })
	if errors.Is(err, upstream.ErrUnavailable) || limited.Err() != nil {
		return ctx.Err()
	}
	return err
}

// resolveMatching updates the index with the outcome of each interrupted write whose name satisfies match.
func (s *Store) resolveMatching(ctx context.Context, match func(index.Name) bool) error {
	for _, name := range s.index.AllUnresolved(match) {
		if err := s.resolveName(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// resolveName locks a name and determines the outcome of any unfinished write to it; see [Store.resolve].
func (s *Store) resolveName(ctx context.Context, name index.Name) error {
	loc, err := s.locate(name.Bucket, name.Key, name.Version)
	if err != nil {
		return err
	}

	// locked resolves the location, so nothing else is left to do.
	return s.locked(ctx, loc, func() error { return nil })
}
