// Package objects stores the S3 gateway's objects, encrypted, on an untrusted backend.
//
// A [Store] implements buckets, objects, versions and multipart uploads independently of HTTP, and is safe for
// concurrent use. A write succeeds only once the whole object is in the backend and recorded in the local index.
// After a crash or a lost response, the store finds out what the backend accepted before it uses the name again.
//
// Each version of an S3 object is stored as one backend object in the format of package seal. In the parent
// directory, FORMAT.md specifies the names and metadata, and DESIGN.md the steps of a write.
//
// # Terminology
//
// Key, version, null version and delete marker have their S3 meanings. In particular, the null version is the one
// without an ID, which every write replaces while versioning is off or suspended.
//
// A location is one version of a key, or the settings of a bucket. Every write is assigned a generation, an
// increasing number that orders a key's versions. Backend objects are called files, and because their names combine
// location and generation, every write creates a new one.
//
// A file has an envelope, encrypted metadata that binds the content to its location and generation, and an encrypted
// footer with the ETag, checksum and attributes. The file's generation, [index.Object.FileGeneration], differs from
// [index.Object.Generation] if the upload started before the version became visible or the file was rewritten later.
// Encrypted parts that cannot be uploaded yet wait in the spool, a local directory.
//
// An epoch is a period during which one gateway is the backend's only writer; [Store.CheckEpoch] detects its end. In
// a takeover, a gateway imports the writes of its predecessors into its index.
//
// An intent is a write-ahead record in the index, and resolving it means asking the backend whether the write
// arrived. Reconciling a location corrects the index to match its files, and a comparison does so for the whole
// store. It detects changed files by their fingerprint: the ETag, size and time shown in the listing.
//
// The replica is a sealed copy of the index in the backend, which consists of a base and deltas. It saves a new gateway
// from opening every file, and lets it tell a loss from a deletion, but the files of the objects remain the truth.
//
// A version is lost if its file is missing or damaged. A file is foreign if it belongs to no version, unidentified if it
// is too damaged to reveal its key, and a stray if a failed write or deletion may have left it behind.
package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"

	"coffer/internal/disk"
	"coffer/proxy/internal/cache"
	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

// Errors that callers can test for, in addition to those of packages index and upstream.
var (
	// ErrNoKey means that the key has no current version.
	ErrNoKey = errors.New("object does not exist")

	// ErrNoVersion means that the key has no version with this ID.
	ErrNoVersion = errors.New("version does not exist")

	// ErrDeleteMarker means that the version is a delete marker.
	ErrDeleteMarker = errors.New("version is a delete marker")

	// ErrBucketExists means that there is a bucket of this name.
	ErrBucketExists = errors.New("bucket exists")

	// ErrNotEmpty means that a bucket with objects cannot be deleted.
	ErrNotEmpty = errors.New("bucket is not empty")

	// ErrFormat1 means that the store has objects whose files have names of format 1. Without refusing them, this release
	// would take the objects for lost, and their files for garbage. See [Conversion].
	ErrFormat1 = errors.New("some S3 objects are still in the format of coffer 1.0.0-rc.1")

	// ErrVersioningEnabled means that versioning was enabled during a write that would have replaced a version.
	ErrVersioningEnabled = errors.New("versioning was enabled on the bucket during this write")

	// ErrStateFull means that the disk of the state directory is full. Nothing was written.
	ErrStateFull = errors.New("the state folder's disk is full")

	// ErrWrongObject means that the backend returned a different object from the one last written.
	ErrWrongObject = fmt.Errorf("the stored object is not the one last written: %w", seal.ErrCorrupt)

	errUnreadable = fmt.Errorf("the stored object cannot be decrypted: %w", seal.ErrCorrupt)
)

// Config describes a store.
type Config struct {
	Backend upstream.ObjectBackend
	Keys    *seal.Keys
	Dir     string // state folder: index and spool
	Log     *zap.Logger
	Epoch   Epoch    // nil: nobody else writes to the backend
	Rebuild *Rebuild // receives the progress of [Open]; may be nil

	// Changed, if not nil, is called after each change to a key, or to a bucket if key is empty. That precedes the result of
	// the write, so it must be quick. What [Open] imports is not reported.
	Changed func(bucket, key string)

	// CacheDir is the directory of the cache, which no other store may use at the same time, and CacheSize its limit in bytes. A
	// size of 0 empties the directory, and the zero values mean that there is no cache.
	CacheDir  string
	CacheSize int64

	// Claim, if not nil, is like Epoch but does not wait for the previous gateway to stop, which lets [Open] load the replica in the
	// meantime.
	Claim Epoch

	// ServeEarly lets [Open] return before the comparison of a takeover, if the replica has a base. The caller should then call
	// [Store.ContinueTakeover].
	ServeEarly bool

	// EpochInterval is how long a result of Epoch is relied on. It is for tests, and 0 means five seconds.
	EpochInterval time.Duration

	maxRewrite int64      // see [Store.usesAttributeFile]; 0 means maxSmallObject
	background background // nil means goroutines
}

// Epoch returns the number of the current epoch, a period in which this gateway is the backend's only writer, and
// first, the epoch since which no other gateway has written. Epoch numbers always increase. It returns an error if
// another gateway currently owns the backend, since two writers with separate indexes would overwrite each other's
// objects.
//
// An error with a nonzero number means that the gateway may read but not write.
type Epoch func(ctx context.Context) (first, number uint64, err error)

// Store is the encrypted object store.
type Store struct {
	backend upstream.ObjectBackend
	keys    *seal.Keys
	index   *index.Index
	dir     string
	log     *zap.Logger
	locks   keyLocks
	epoch   epochGuard
	replica replica

	takeover atomic.Pointer[takeover] // nil once the index is complete
	cache    *cache.Cache

	background background

	maxRewrite int64 // see [Config]

	// buckets maps each bucket name to a *sync.RWMutex, which object writes hold shared and bucket removal holds
	// exclusively.
	buckets sync.Map

	opened   time.Time
	compared atomic.Bool // the index knows all files, except for strays
	strays   strays
	foreign  atomic.Pointer[[]string] // found by the last comparison

	// Only Maintain uses these.
	lastDailyRun     time.Time // the daily tasks run a day later
	failedCompaction time.Time // the next attempt waits for compactionBackoff
}

// Open opens the store. If the local index is missing or another gateway has written to the backend, Open first
// reads the replica and lists the backend, at the cost of up to three more requests per object that the replica lacks.
// Otherwise, the first call of Maintain compares the index with the backend.
func Open(ctx context.Context, c Config) (*Store, error) {
	if err := os.MkdirAll(spoolPath(c.Dir, c.Keys.RepositoryID()), 0o700); err != nil {
		return nil, fmt.Errorf("creating the gateway's state folder: %w", err)
	}

	first, number, err := c.claim(ctx)
	if err != nil {
		return nil, err
	}

	ix, complete, err := index.Open(c.Dir, c.Keys, first)
	if err != nil {
		return nil, err
	}

	if err := ix.CheckOnce(refuseFormat1); err != nil {
		return nil, errors.Join(err, ix.Close())
	}

	// The generations of this epoch begin above those of all earlier epochs.
	ix.ObserveGeneration(format2Bit | number<<epochBits)

	interval := cmp.Or(c.EpochInterval, epochCheckInterval)
	s := &Store{
		backend: c.Backend,
		keys:    c.Keys,
		index:   ix,
		dir:     c.Dir,
		log:     c.Log,
		epoch:   epochGuard{fetch: c.Epoch, interval: interval, soleWriterSince: first, number: number},
		replica: replica{turn: semaphore.NewWeighted(1), others: make(map[string]bool)},

		cache: cache.Open(c.CacheDir, c.CacheSize, c.Log),

		maxRewrite: cmp.Or(c.maxRewrite, maxSmallObject),
		background: cmp.Or(c.background, newGoroutines()),
	}
	ix.OnDrop(s.cache.Drop)
	s.epoch.life, s.epoch.stop = context.WithCancel(context.WithoutCancel(ctx))
	if err := s.prepare(ctx, c, complete); err != nil {
		return nil, errors.Join(err, s.release())
	}
	ix.OnChange(c.Changed)
	return s, nil
}

// claim returns the epoch in which the store opens, without waiting for the previous gateway if it can.
func (c *Config) claim(ctx context.Context) (first, number uint64, err error) {
	if c.Claim != nil {
		// After a failure, Epoch explains it.
		if first, number, err := c.Claim(ctx); err == nil {
			return first, number, nil
		}
	}
	return c.awaitEpoch(ctx)
}

// awaitEpoch calls c.Epoch, and accepts an epoch that only allows reading.
func (c *Config) awaitEpoch(ctx context.Context) (first, number uint64, err error) {
	if c.Epoch == nil {
		return 0, 0, nil
	}
	first, number, err = c.Epoch(ctx)
	if number != 0 {
		return first, number, nil
	}
	return first, number, err
}

// prepare makes a new store ready to serve requests. complete is the result of [index.Open].
func (s *Store) prepare(ctx context.Context, c Config, complete bool) (err error) {
	s.replica.files, err = s.index.ReplicaFiles()
	if err != nil {
		return err
	}

	awaitPredecessor := func() error {
		defer func() { s.opened = time.Now().Round(0) }()
		if c.Claim == nil {
			return nil
		}
		first, _, err := c.awaitEpoch(ctx)
		if err == nil && first != s.epoch.soleWriterSince {
			return ErrEpochEnded
		}
		return err
	}
	if complete {
		err = awaitPredecessor()
	} else {
		err = s.takeOver(ctx, c, awaitPredecessor)
	}
	if err != nil {
		return err
	}
	return s.cleanSpool()
}

// refuseFormat1 returns [ErrFormat1] if the file of o has a name of format 1.
func refuseFormat1(o *index.Object) error {
	if o.FileGeneration < format2Bit {
		return ErrFormat1
	}
	return nil
}

// Damaged reports whether the index is corrupt, in which case reopening the store rebuilds it.
func (s *Store) Damaged() bool { return s.index.Damaged() }

// Close brings the replica up to date if it can, and closes the store. No other method may run during or after Close.
func (s *Store) Close() error {
	s.AwaitDeletions()
	s.storeLastDelta()
	return s.release()
}

// release closes the store without writing to the backend.
func (s *Store) release() error {
	s.epoch.stop()
	s.AwaitDeletions()
	s.stopTakeover()
	s.epoch.close()
	return s.index.Close()
}

// Maintain resolves writes with an unknown outcome, updates the replica and removes abandoned uploads. On the first call and
// daily thereafter, it also runs [Store.Compare]. Call it every minute.
func (s *Store) Maintain(ctx context.Context) {
	// All tasks but the delta need a complete index.
	if err := s.awaitTakeoverFor(ctx, time.Minute); err != nil {
		s.maintainTakeover(ctx, err)
		return
	}

	s.cache.Trim()

	// Each task runs even if an earlier one has failed.
	intentsErr := s.resolveAll(ctx)
	deltaErr := s.storeDelta(ctx)
	uploadsErr := s.expireUploads(ctx)
	straysErr := s.reconcileStrays(ctx, time.Now().Add(-MaxBackendLag))
	replacedErr := s.retryReplaced(ctx)
	dailyErr := s.maintainDaily(ctx)
	compactionErr := s.maintainReplica(ctx)

	err := errors.Join(intentsErr, deltaErr, uploadsErr, straysErr, replacedErr, dailyErr, compactionErr)
	if err != nil && ctx.Err() == nil {
		s.log.Warn("store cleanup failed; will retry", zap.Error(err))
	}
}

// compactionBackoff is the pause after a failed compaction, which may have uploaded most of the index.
const compactionBackoff = 15 * time.Minute

// maintainReplica calls [Store.compactReplica], unless that has failed recently.
func (s *Store) maintainReplica(ctx context.Context) error {
	if time.Since(s.failedCompaction) < compactionBackoff {
		return nil
	}
	err := s.compactReplica(ctx)
	if err != nil {
		s.failedCompaction = time.Now()
	}
	return err
}

// maintainDaily runs the tasks that read the whole index or list the backend, if they are due.
func (s *Store) maintainDaily(ctx context.Context) error {
	// Use the wall clock, because the monotonic clock stops during sleep.
	now := time.Now().Round(0)
	if now.Sub(s.lastDailyRun).Abs() < 24*time.Hour {
		return nil
	}

	cacheErr := s.sweepCache(ctx)
	compareErr := s.Compare(ctx, nil)
	upgradeErr := s.upgradeBuckets(ctx)
	sweepErr := s.sweepUploads(ctx)
	s.lastDailyRun = now

	// After a failed or incomplete comparison, try again in an hour, by pretending that the tasks ran 23 hours ago.
	// A listing is too expensive to repeat every minute, or for the sake of the sweep, which the access key may forbid.
	if compareErr != nil || !s.compared.Load() {
		s.lastDailyRun = now.Add(MaxBackendLag - 24*time.Hour)
	}
	return errors.Join(cacheErr, compareErr, upgradeErr, sweepErr)
}

// Free space required on the state directory's disk, in bytes, because the index aborts the process if it cannot
// write its log. Deletions need less, since they may free space.
const (
	minFreeToWrite  = 64 << 20
	minFreeToRemove = 8 << 20
)

// CheckSpace returns ErrStateFull if the state directory has no room for a write or a removal.
func (s *Store) CheckSpace(removal bool) error {
	need := int64(minFreeToWrite)
	if removal {
		need = minFreeToRemove
	}

	free, _, err := disk.Space(s.dir)
	if err == nil && free < need {
		s.cache.Trim()
		free, _, err = disk.Space(s.dir)
	}
	if err != nil {
		return fmt.Errorf("checking free space in the state folder: %w", err)
	}
	if free < need {
		return fmt.Errorf("%d bytes are free in %s, want %d: %w", free, s.dir, need, ErrStateFull)
	}
	return nil
}

// isDamage reports whether err means that a stored object is corrupt, so that retrying will not help. An object from a
// newer version of coffer ([seal.ErrVersion]) is not damaged, and must abort a scan of the backend instead.
func isDamage(err error) bool {
	return errors.Is(err, seal.ErrCorrupt) || errors.Is(err, seal.ErrKey) || errors.Is(err, upstream.ErrDamaged)
}

// missingOrDamaged reports whether err means that a file does not exist or is damaged; see [isDamage].
func missingOrDamaged(err error) bool {
	return isDamage(err) || errors.Is(err, upstream.ErrNotExist)
}
