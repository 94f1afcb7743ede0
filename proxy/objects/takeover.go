package objects

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/singleflight"

	"coffer/proxy/internal/index"
)

// A takeover loads the replica and then compares the index with the backend. During that comparison, the store can already serve
// requests for single keys; see catchup.go.

// ErrRebuilding means that a request needs the whole index, which is still being compared with the backend.
var ErrRebuilding = errors.New("the S3 gateway is rebuilding its index")

// maxTakeoverWait is how long a request waits for the comparison before it fails with [ErrRebuilding].
const maxTakeoverWait = 10 * time.Second

// takeover is the state of an unfinished takeover.
type takeover struct {
	opts     reconcileOptions
	progress *Rebuild
	hasBase  bool                  // the index has loaded a base of the replica
	attempt  singleflight.Group    // runs the comparison
	failure  atomic.Pointer[error] // of the last attempt; nil while one is running
	seed     maphash.Seed

	mu       sync.Mutex
	caughtUp map[uint64]struct{} // hashes of the keys and buckets that clients may use
}

// takeOver updates a new or stale index from the backend, or leaves the comparison for later; see [Config.ServeEarly].
func (s *Store) takeOver(ctx context.Context, c Config, awaitPredecessor func() error) error {
	if err := s.startTakeover(ctx, cmp.Or(c.Rebuild, new(Rebuild)), awaitPredecessor); err != nil {
		return err
	}

	// A base shows that the store's format is one that this release can serve. Without one, only the files can tell.
	if !c.ServeEarly || !s.takeover.Load().hasBase {
		return s.AwaitTakeover(ctx)
	}
	s.index.StartJournal()
	return nil
}

// startTakeover prepares a new or stale index for its comparison, and loads the replica. It does not change the backend, so the
// previous gateway may still be running. Recent writes by that gateway may not be listed yet, so it records the time, from which
// [Store.refuseStaleListing] knows when to trust listings.
func (s *Store) startTakeover(ctx context.Context, progress *Rebuild, awaitPredecessor func() error) error {
	s.log.Info("updating the index from the storage")

	// The comparison finds the unidentified files again.
	if err := s.index.DropUnidentified(""); err != nil {
		return err
	}

	// The other gateway has continued the replica, so the files of this index are read like any others. Its old rows must not
	// get into a delta before they have been compared.
	batch := s.index.NewBatch()
	batch.DropReplicaFiles(s.replica.files)
	batch.DropJournal()
	s.replica.files = nil
	if err := batch.Commit(); err != nil {
		return err
	}

	if err := s.pinFailedDeletions(); err != nil {
		return err
	}
	unvouched, err := s.versionsFromEarlierEpochs()
	if err != nil {
		return err
	}
	opts := reconcileOptions{takeover: true, unvouched: unvouched}
	merge := &replicaMerge{Store: s, opts: opts, progress: progress}
	if err := merge.survey(ctx); err != nil {
		return err
	}

	// The predecessor may have stored more files in the meantime.
	if err := awaitPredecessor(); err != nil {
		return err
	}
	if err := merge.survey(ctx); err != nil {
		return err
	}
	unvouched.compact()

	s.takeover.Store(&takeover{
		opts: opts, progress: progress, hasBase: merge.newestBase != 0,
		seed: maphash.MakeSeed(), caughtUp: make(map[uint64]struct{}),
	})

	// In the first epoch, nobody else can have written anything.
	if s.epoch.number <= 1 {
		return nil
	}
	return s.index.SetTakeover(s.opened)
}

// ContinueTakeover starts the comparison of an unfinished takeover in the background, unless it is running.
func (s *Store) ContinueTakeover() {
	if t := s.takeover.Load(); t != nil {
		s.continueTakeover(t)
	}
}

func (s *Store) continueTakeover(t *takeover) <-chan singleflight.Result {
	return t.attempt.DoChan("", func() (any, error) {
		if s.takeover.Load() == nil {
			return nil, nil
		}
		t.failure.Store(nil)
		if err := s.compare(s.epoch.life, t.opts, t.progress); err != nil {
			t.failure.Store(&err)
			t.progress.reset()
			return nil, err
		}
		s.takeover.Store(nil)
		return nil, nil
	})
}

// AwaitTakeover returns nil once the index is complete, which everything that relies on the whole index must wait for. It repeats
// a comparison that has failed, and leaves it running if ctx is done.
func (s *Store) AwaitTakeover(ctx context.Context) error {
	t := s.takeover.Load()
	if t == nil {
		return nil
	}
	select {
	case result := <-s.continueTakeover(t):
		return result.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// awaitTakeoverFor is like [Store.AwaitTakeover], but returns [ErrRebuilding] after the given time.
func (s *Store) awaitTakeoverFor(ctx context.Context, limit time.Duration) error {
	if s.takeover.Load() == nil {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	err := s.AwaitTakeover(limited)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return ErrRebuilding
	}
	return err
}

// maintainTakeover is [Store.Maintain] while err says that the comparison is still running, or has failed.
func (s *Store) maintainTakeover(ctx context.Context, err error) {
	if errors.Is(err, ErrRebuilding) {
		err = nil
	}
	if err := errors.Join(err, s.storeDelta(ctx)); err != nil && ctx.Err() == nil {
		s.log.Warn("rebuilding the index failed; will retry", zap.Error(err))
	}
}

// IsTakingOver reports whether the index is still being compared with the backend after a takeover.
func (s *Store) IsTakingOver() bool { return s.takeover.Load() != nil }

// TakeoverError returns why the comparison of an unfinished takeover has failed, unless it is being repeated.
func (s *Store) TakeoverError() error {
	if t := s.takeover.Load(); t != nil {
		if err := t.failure.Load(); err != nil {
			return *err
		}
	}
	return nil
}

// TakeoverProgress is like [Rebuild.Progress], but total is 0 exactly if the index is complete.
func (s *Store) TakeoverProgress() (done, total int64) {
	t := s.takeover.Load()
	if t == nil {
		return 0, 0
	}
	done, total = t.progress.Progress()
	return done, max(total, 1)
}

// stopTakeover waits for a running comparison, after s.epoch.life has been canceled.
func (s *Store) stopTakeover() {
	if t := s.takeover.Load(); t != nil {
		_, _, _ = t.attempt.Do("", func() (any, error) { return nil, context.Canceled })
	}
}

// refuseStaleListing returns [ErrStaleListing] while listings may lack the last writes of another gateway.
func (s *Store) refuseStaleListing() error {
	takeover, err := s.index.Takeover()
	if err == nil && s.backend.EventuallyConsistent() && time.Since(takeover).Abs() < MaxBackendLag {
		return ErrStaleListing
	}
	return err
}

// pinFailedDeletions turns the intents of interrupted deletions into marks on the rows that they were meant for. Resolved after
// the takeover, they would apply to what the other gateway has written since, and pass the loss of that off as a deletion.
func (s *Store) pinFailedDeletions() error {
	for _, name := range s.index.AllUnresolved(func(n index.Name) bool { return n.Key != "" }) {
		if intent, _ := s.index.Unresolved(name); intent.FileGeneration != noNewFile {
			continue
		}
		o, err := s.index.Version(name.Bucket, name.Key, index.VersionID(name.Version))
		if err != nil {
			return err
		}

		batch := s.index.NewBatch()
		if o != nil {
			o.Deleting = true
			batch.UpdateObject(name.Bucket, name.Key, o)
		}
		batch.Resolve(name)
		if err := batch.Commit(); err != nil {
			return err
		}
	}
	return nil
}
