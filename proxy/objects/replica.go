package objects

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// This file writes the replica, and replicaread.go reads it. DESIGN.md explains why neither can lose an object.

const (
	// maxReplicaFiles is the number of files above which deltas are merged.
	maxReplicaFiles = 32

	// mergeFactor is how much larger than all later files together a file may be, and still be merged with them.
	mergeFactor = 4

	// tombstoneLife is how long a tombstone stays in the replica at least, and how often a base removes the older ones.
	tombstoneLife = 7 * 24 * time.Hour

	// closeTimeout limits the last delta. Docker kills a container 10 seconds after asking it to stop.
	closeTimeout = 3 * time.Second
)

// replica is what the store knows about the replica of its index.
type replica struct {
	// turn guards files. It is held while a delta is stored, so that concurrent deletions share the next one.
	turn  *semaphore.Weighted
	files []index.ReplicaFile // those that this index has stored and still needs, oldest first

	// refused is set while the backend refuses deltas. Deletions then leave them to Maintain, because each would otherwise encode and
	// send all pending changes in vain.
	refused atomic.Bool

	upkeep sync.Mutex // serializes surveys and compactions, and guards the fields below; acquired before turn

	// others holds the names of all other files that have been read or found damaged. The value is true once a stored file has
	// replaced that one, so that it can be deleted.
	others map[string]bool

	surveyed bool      // others is known
	broken   bool      // one of files is missing or damaged
	cleanAt  time.Time // start of the last complete comparison that has found no file under a tombstone
}

// ownReplicaFiles returns a copy of s.replica.files.
func (s *Store) ownReplicaFiles(ctx context.Context) ([]index.ReplicaFile, error) {
	if err := s.replica.turn.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.replica.turn.Release(1)
	return slices.Clone(s.replica.files), nil
}

// storeDeletions makes the tombstones that have been committed so far part of the replica. Call it before confirming a deletion,
// without holding a key's lock, or the next gateway could report the object as lost.
func (s *Store) storeDeletions(ctx context.Context) error {
	if s.replica.refused.Load() {
		return s.CheckEpoch(ctx)
	}
	err := s.storeDelta(ctx)

	// Deleting must remain possible on a full target, which some providers report as a lack of permission.
	if isRefusal(err) {
		s.log.Warn("the target refuses writes, so another gateway could report deleted objects as lost", zap.Error(err))
		err = nil
	}
	if err != nil {
		return err
	}
	return s.CheckEpoch(ctx)
}

// isRefusal reports whether err means that the backend accepts no new files, so that a client's retry would not help.
func isRefusal(err error) bool { return errors.Is(err, upstream.ErrFull) || s3.IsDenied(err) }

// storeDelta stores the changes that have been committed so far, unless the replica already has them.
func (s *Store) storeDelta(ctx context.Context) (err error) {
	r := &s.replica
	period := s.index.Period()
	if err := r.turn.Acquire(ctx, 1); err != nil {
		return err
	}
	defer r.turn.Release(1)

	var f index.ReplicaFile
	if len(r.files) > 0 {
		f.From = r.files[len(r.files)-1].Generation
	}
	if f.From > period {
		return nil
	}
	if changed, err := s.index.HasChanges(f.From); err != nil || !changed {
		r.refused.Store(false)
		return err
	}

	if f.Generation, err = s.index.EndPeriod(); err != nil {
		return err
	}
	err = s.putDelta(ctx, &f)
	r.refused.Store(isRefusal(err))
	if err != nil {
		return fmt.Errorf("storing changes of the index: %w", err)
	}
	return s.recordReplicaFile(f, nil)
}

// putDelta uploads the delta f from memory, so that the backend can repeat the request. It streams a large one, such as that of
// a move, which has the whole index.
func (s *Store) putDelta(ctx context.Context, f *index.ReplicaFile) error {
	if err := s.epoch.confirm(ctx, toWrite); err != nil {
		return err
	}
	var sealed smallFile
	err := s.sealReplicaFile(&sealed, f, 0)
	if errors.Is(err, errNotSmall) {
		return s.streamReplicaFile(ctx, f, 0)
	}
	if err != nil {
		return err
	}
	f.Size = int64(len(sealed))
	_, err = s.backend.Put(ctx, s.replicaName(*f), bytes.NewReader(sealed), f.Size, upstream.PutOptions{})
	return err
}

// smallFile is a buffer that refuses to grow beyond maxSmallObject.
type smallFile []byte

var errNotSmall = errors.New("the file is too large for its buffer")

func (f *smallFile) Write(p []byte) (int, error) {
	if len(*f)+len(p) > maxSmallObject {
		return 0, errNotSmall
	}
	*f = append(*f, p...)
	return len(p), nil
}

// streamReplicaFile uploads f, which may be too large for the memory. See [index.Index.Export] for expired.
func (s *Store) streamReplicaFile(ctx context.Context, f *index.ReplicaFile, expired int64) error {
	if err := s.epoch.confirm(ctx, toWrite); err != nil {
		return err
	}
	name := s.replicaName(*f)
	return s.inEpoch(ctx, func(ctx context.Context) error {
		up := startTransfer(func(body io.Reader) error {
			_, err := s.backend.Put(ctx, name, body, -1, upstream.PutOptions{})
			return err
		})
		if err := s.sealReplicaFile(up, f, expired); err != nil {
			return up.abort(err)
		}
		f.Size = up.size
		return up.close()
	})
}

// sealReplicaFile writes the encrypted records of f to w.
func (s *Store) sealReplicaFile(w io.Writer, f *index.ReplicaFile, expired int64) error {
	f.Written = time.Now().Unix()
	sealer, err := seal.NewWriter(w, s.keys, seal.Options{Name: s.replicaName(*f)})
	if err != nil {
		return err
	}
	if err := s.index.Export(sealer, f, expired); err != nil {
		return err
	}
	return sealer.Close()
}

// recordReplicaFile adds the stored file f to the list, in place of the files that it replaces. The caller must hold the turn.
func (s *Store) recordReplicaFile(f index.ReplicaFile, replaced []index.ReplicaFile) error {
	batch := s.index.NewBatch()
	batch.DropReplicaFiles(replaced)
	batch.PutReplicaFile(f)

	// If a crash undoes this, the journal still has the changes, and the next comparison finds the file.
	if err := batch.CommitNoSync(); err != nil {
		return err
	}

	r := &s.replica
	if len(replaced) == 0 && !f.Base {
		r.files = append(r.files, f)
		return nil
	}

	// Deltas may have been stored in the meantime, so f need not be the last file.
	files, err := s.index.ReplicaFiles()
	if err == nil {
		r.files = files
	}
	return err
}

// compactReplica merges deltas or writes a base if that is due, and deletes the replaced files. It does nothing before the first
// comparison, which merges the files of other gateways into the index.
func (s *Store) compactReplica(ctx context.Context) error {
	r := &s.replica
	r.upkeep.Lock()
	defer r.upkeep.Unlock()
	if !r.surveyed {
		return nil
	}

	f, replaced, err := s.planReplicaFile(ctx)
	if err == nil && f != nil {
		err = s.replaceReplicaFiles(ctx, f, replaced)
	}
	if err != nil {
		return fmt.Errorf("storing the index: %w", err)
	}
	return s.deleteReplacedFiles(ctx)
}

// planReplicaFile returns the file that a compaction should write, or nil, and the files that it replaces.
func (s *Store) planReplicaFile(ctx context.Context) (f *index.ReplicaFile, replaced []index.ReplicaFile, err error) {
	r := &s.replica
	if err := r.turn.Acquire(ctx, 1); err != nil {
		return nil, nil, err
	}
	defer r.turn.Release(1)

	// A store that has never had an object needs no replica.
	if len(r.files) == 0 && len(r.others) == 0 {
		if used, err := s.index.HasObjects(); err != nil || !used {
			return nil, nil, err
		}
	}

	first := firstToMerge(r.files, time.Now())
	if r.broken || r.hasUnreplacedOthers() {
		first = 0
	}
	if first < 0 {
		return nil, nil, nil
	}

	f = &index.ReplicaFile{Base: first == 0}
	if !f.Base {
		f.From = r.files[first].From
	}
	f.Generation, err = s.index.EndPeriod()
	return f, slices.Clone(r.files[first:]), err
}

func (r *replica) hasUnreplacedOthers() bool {
	for _, replaced := range r.others {
		if !replaced {
			return true
		}
	}
	return false
}

// firstToMerge returns the position from which the files should be replaced by one, or -1. Position 0 means a new base.
//
// Because a file is rewritten only together with a fixed fraction of its size, a change is uploaded a logarithmic number of times.
func firstToMerge(files []index.ReplicaFile, now time.Time) int {
	if len(files) == 0 || !files[0].Base {
		return 0
	}
	hasTombstones := slices.ContainsFunc(files, func(f index.ReplicaFile) bool { return f.HasTombstones })
	if hasTombstones && now.Sub(time.Unix(files[0].Written, 0)).Abs() >= tombstoneLife {
		return 0
	}
	if len(files) <= maxReplicaFiles {
		return -1
	}

	first := -1
	var later int64
	for i, f := range slices.Backward(files) {
		if f.Size <= mergeFactor*later {
			first = i
		}
		later += f.Size
	}
	return first
}

// replaceReplicaFiles stores f, and marks the files that it replaces for deletion. Deletions of objects continue meanwhile.
func (s *Store) replaceReplicaFiles(ctx context.Context, f *index.ReplicaFile, replaced []index.ReplicaFile) error {
	r := &s.replica
	var expired int64
	if !r.cleanAt.IsZero() {
		expired = r.cleanAt.Add(-tombstoneLife).Unix()
	}
	if err := s.streamReplicaFile(ctx, f, expired); err != nil {
		return err
	}

	if err := r.turn.Acquire(ctx, 1); err != nil {
		return err
	}
	defer r.turn.Release(1)
	if err := s.recordReplicaFile(*f, replaced); err != nil {
		return err
	}

	if f.Base {
		r.broken = false
		for name := range r.others {
			r.others[name] = true
		}
	}
	for _, old := range replaced {
		r.others[s.replicaName(old)] = true
	}
	return nil
}

// deleteReplacedFiles deletes the files of the replica whose records are in a file that this store has written.
func (s *Store) deleteReplacedFiles(ctx context.Context) (lastErr error) {
	var names []string
	for name, replaced := range s.replica.others {
		if replaced {
			names = append(names, name)
		}
	}
	for i, err := range s.deleteEach(ctx, names) {
		if err == nil {
			delete(s.replica.others, names[i])
		} else {
			lastErr = fmt.Errorf("deleting a replaced file of the index: %w", err)
		}
	}
	return lastErr
}

// allowExpiry records that a complete comparison, which started at the given time, has found no file under a tombstone.
func (r *replica) allowExpiry(start time.Time) {
	r.upkeep.Lock()
	defer r.upkeep.Unlock()
	r.cleanAt = start
}

// storeLastDelta stores the remaining changes when the store is closed. A failure costs the next gateway only some requests.
func (s *Store) storeLastDelta() {
	ctx, cancel := context.WithTimeout(s.epoch.life, closeTimeout)
	defer cancel()
	if err := s.storeDelta(ctx); err != nil && !errors.Is(err, ErrEpochEnded) {
		s.log.Warn("the target lacks the last changes of the index", zap.Error(err))
	}
}
