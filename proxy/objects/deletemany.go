package objects

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"coffer/proxy/internal/index"
	"coffer/upstream"
)

// parallelDeletes is the number of keys for which a deletion sends separate requests at once.
const parallelDeletes = 8

// deletion is the removal of one version, which may be part of a batch.
type deletion struct {
	loc   location
	check lockCheck
	row   *index.Object // nil if the index lacks the version
	files []uint64      // see [Store.allFiles]
	err   error
}

// result describes d to a client that has asked for the version id.
func (d *deletion) result(id string) DeleteResult {
	return DeleteResult{Version: id, DeleteMarker: d.row != nil && d.row.DeleteMarker}
}

// DeleteMany is like calling [Store.Delete] for each request, but passes unconditional deletions on to the backend in bulk.
// It returns a result and an error for each request.
func (s *Store) DeleteMany(ctx context.Context, requests []DeleteRequest) ([]DeleteResult, []error) {
	results := make([]DeleteResult, len(requests))
	failures := make([]error, len(requests))

	// Requests for the same version share a deletion.
	batch := make(map[location]*deletion)
	batched := make(map[int]*deletion)
	var single errgroup.Group
	single.SetLimit(parallelDeletes)
	for i, d := range requests {
		if loc, ok := s.locateForBatch(d); ok {
			if batch[loc] == nil {
				batch[loc] = &deletion{loc: loc, check: d.lockCheck()}
			}
			batched[i] = batch[loc]
			continue
		}
		single.Go(func() error {
			results[i], failures[i] = s.Delete(ctx, d)
			return nil
		})
	}
	_ = single.Wait() // the errors are in failures

	err := s.deleteBatch(ctx, slices.Collect(maps.Values(batch)))
	if err == nil && len(batch) > 0 {
		err = s.storeDeletions(ctx)
	}
	for i, d := range batched {
		results[i], failures[i] = d.result(requests[i].ID), cmp.Or(d.err, err)
	}
	return results, failures
}

// locateForBatch returns the version that d removes. It returns false if d needs [Store.Delete], because it has a condition,
// creates a delete marker or is invalid.
func (s *Store) locateForBatch(d DeleteRequest) (location, bool) {
	bucket, err := s.Bucket(d.Bucket)
	version, valid := storedVersion(d.ID)
	if err != nil || !valid || d.Check != nil || d.createsMarker(bucket) {
		return location{}, false
	}
	loc, err := s.locate(d.Bucket, d.Key, version)
	return loc, err == nil
}

// deleteBatch locks the keys of distinct versions and deletes them. An error applies to all of them.
func (s *Store) deleteBatch(ctx context.Context, batch []*deletion) error {
	var locs []location
	for _, d := range batch {
		locs = append(locs, d.loc)
	}
	unlock, err := s.lockKeys(ctx, locs...)
	if err != nil {
		return err
	}
	defer unlock()
	return s.deleteVersions(ctx, batch)
}

// deleteVersions deletes distinct versions, whose keys the caller has locked, with the steps of [Store.write]. The deletions
// also apply to earlier writes that the index does not know about, such as a failed request that reaches the backend late.
//
// It records the failure of a version in its err field, and returns an error that applies to all.
func (s *Store) deleteVersions(ctx context.Context, batch []*deletion) error {
	var resolving keyLocks
	var lookups errgroup.Group
	lookups.SetLimit(parallelDeletes)
	for _, d := range batch {
		lookups.Go(func() error {
			if d.err = s.resolveInTurn(ctx, &resolving, d.loc); d.err == nil {
				d.err = s.findFiles(ctx, d)
			}
			return nil
		})
	}
	_ = lookups.Wait() // the errors are in the batch

	withFiles := slices.DeleteFunc(slices.Clone(batch), func(d *deletion) bool { return d.err != nil || len(d.files) == 0 })
	if err := s.removeFiles(ctx, withFiles); err != nil {
		return err
	}

	// A version without files gets a tombstone too, in case a failed write arrives late.
	c := s.index.NewBatch()
	for _, d := range batch {
		if d.err != nil {
			continue
		}
		if d.row != nil {
			c.DropObject(d.loc.bucket, d.loc.key, d.row)
		}
		s.addOwnTombstone(c, d.loc)
		c.Resolve(d.loc.Name())
	}
	return c.Commit()
}

// resolveInTurn calls [Store.resolve] for one version of a key at a time. That may update the rows of all its versions, so a
// concurrent call could replace a row by one that lacks its lock.
func (s *Store) resolveInTurn(ctx context.Context, turns *keyLocks, loc location) error {
	unlock, err := turns.lock(ctx, lockName(loc.bucket, loc.key))
	if err != nil {
		return err
	}
	defer unlock()
	return s.resolve(ctx, loc)
}

// findFiles looks up the row of d and all its files, including those that the index does not reference. It fails if
// the version is locked.
func (s *Store) findFiles(ctx context.Context, d *deletion) (err error) {
	if err := s.checkLock(ctx, d); err != nil {
		return err
	}
	d.row, err = s.index.Version(d.loc.bucket, d.loc.key, index.VersionID(d.loc.version))
	if err != nil {
		return err
	}

	var known uint64
	if d.row != nil {
		known = d.row.FileGeneration
	}
	d.files, err = s.allFiles(ctx, d.loc, known, d.row != nil && d.row.Lost)
	return err
}

// removeFiles logs the intents of the deletions, removes their files, and resolves those that fail.
func (s *Store) removeFiles(ctx context.Context, batch []*deletion) error {
	if len(batch) == 0 {
		return nil
	}
	if err := s.CheckEpoch(ctx); err != nil {
		return err
	}
	var intents []index.Intent
	for _, d := range batch {
		intents = append(intents, d.loc.intent(noNewFile))
	}
	if err := s.index.LogIntent(intents...); err != nil {
		return err
	}

	// The current files go last, so that an interruption cannot leave an older file looking current.
	s.removeGroup(ctx, batch, func(files []uint64) []uint64 { return files[:len(files)-1] })
	s.removeGroup(ctx, batch, func(files []uint64) []uint64 { return files[len(files)-1:] })
	var attributeFiles []string
	for _, d := range batch {
		if d.err == nil {
			attributeFiles = append(attributeFiles, attributeNames(d.loc, d.row)...)
		}
	}
	s.deleteAttributeFiles(ctx, attributeFiles)

	// If another gateway has taken over meanwhile, its index may still have these versions.
	epochErr := s.CheckEpoch(ctx)
	var failed []index.Intent
	for _, d := range batch {
		if d.err != nil {
			s.strays.add(d.loc, d.files...)
		}
		if d.err = cmp.Or(d.err, epochErr); d.err != nil {
			failed = append(failed, d.loc.intent(noNewFile))
		}
	}
	s.resolveFailed(ctx, failed...)
	return nil
}

// removeGroup deletes the selected files of the deletions that have not failed yet, and records new failures.
func (s *Store) removeGroup(ctx context.Context, batch []*deletion, selected func(files []uint64) []uint64) {
	var names []string
	var owners []*deletion
	for _, d := range batch {
		if d.err != nil {
			continue
		}
		for _, generation := range selected(d.files) {
			names = append(names, d.loc.file(generation))
			owners = append(owners, d)
		}
	}
	for i, err := range s.deleteEach(ctx, names) {
		owners[i].err = cmp.Or(owners[i].err, err)
	}
}

// deleteEach deletes files in any order, unless another gateway has taken over the backend, and returns an error or nil for each.
func (s *Store) deleteEach(ctx context.Context, names []string) (failures []error) {
	if len(names) == 0 {
		return nil
	}
	if err := s.CheckEpoch(ctx); err != nil {
		return slices.Repeat([]error{err}, len(names))
	}

	err := s.inEpoch(ctx, func(ctx context.Context) error {
		failures = upstream.DeleteEach(ctx, s.backend, names)
		return cmp.Or(failures...)
	})
	if errors.Is(err, ErrEpochEnded) {
		return slices.Repeat([]error{err}, len(names))
	}
	return failures
}
