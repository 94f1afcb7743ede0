package objects

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer/proxy/internal/index"
	"coffer/upstream"
)

// maxReported limits the lists of lost and foreign names.
const maxReported = 100

// A comparison spends most of its time waiting for the backend, so its speed depends on how many files it examines at
// once. Clients wait for a takeover, whereas other comparisons must leave the backend to them.
const (
	backgroundWorkers = 16
	takeoverWorkers   = 128

	// queuedTasks is how far the listing may get ahead of the workers, so that they do not wait for its next page.
	queuedTasks = 2000
)

// Subset samples versions by a uniformly distributed hash of their file name. A nil Subset selects none.
type Subset func(number uint32) bool

// All is the Subset of all versions.
func All(uint32) bool { return true }

// has reports whether s selects the named file, based on the first four bytes of the name's SHA-256.
func (s Subset) has(name string) bool {
	if s == nil {
		return false
	}
	sum := sha256.Sum256([]byte(name))
	return s(binary.BigEndian.Uint32(sum[:]))
}

// Compare updates the whole index to match the backend (see [Store.reconcile]) and rewrites missing bucket settings. It
// also verifies the content of the selected object versions. Afterwards, [Store.Lost] reports missing or damaged
// versions, and [Store.Foreign] reports unrecognized files.
func (s *Store) Compare(ctx context.Context, subset Subset) error {
	if err := s.compare(ctx, reconcileOptions{verify: subset}, new(Rebuild)); err != nil {
		return err
	}

	// The comparison may have found that failed deletions took effect, which the next gateway must not take for losses. The
	// result is valid even if the target refuses writes.
	if err := s.storeDelta(ctx); err != nil {
		s.log.Warn("the target lacks the last changes of the index", zap.Error(err))
	}
	return nil
}

// comparison holds the state of one run of [Store.compare].
type comparison struct {
	*Store
	opts     reconcileOptions
	progress *Rebuild
	seed     maphash.Seed

	// unlisted holds the files of the index that have not appeared in the listing yet, keyed by a hash of file name and
	// fingerprint. The value is the file's size, or needsRequest.
	unlisted map[uint64]int64

	// fingerprints holds the fingerprints that rows lack so far, keyed like unlisted.
	fingerprints map[uint64]uint64

	attributeFiles []string // the listed ones that must be read

	mu           sync.Mutex // guards the fields below while the listing is reconciled
	buckets      map[string]*listedBucket
	unidentified map[string][]listedFile // by the hash of their key
}

// needsRequest marks a file in [comparison.unlisted] that must be fetched even if it has not changed.
const needsRequest = -1

// listedFile is a file whose location may not be known yet.
type listedFile struct {
	file
	name string
}

// listedBucket is what a comparison has seen of a bucket.
type listedBucket struct {
	settings    []file
	hasVersions bool // other than null versions
}

// compare lists the backend and updates the index to match, fetching only objects that have changed since the last
// listing. It then records the total stored size and the foreign files, which are those that belong to no object.
func (s *Store) compare(ctx context.Context, opts reconcileOptions, progress *Rebuild) error {
	start := time.Now().Round(0)
	var mu sync.Mutex
	var foreign []string
	opts.onForeign = func(name string) {
		mu.Lock()
		defer mu.Unlock()
		foreign = append(foreign, name)
	}

	c := &comparison{
		Store: s, opts: opts, progress: progress, seed: maphash.MakeSeed(),
		unlisted: make(map[uint64]int64), fingerprints: make(map[uint64]uint64),
		buckets: make(map[string]*listedBucket), unidentified: make(map[string][]listedFile),
	}
	if err := c.run(ctx); err != nil {
		return fmt.Errorf("comparing the gateway's index with the storage: %w", err)
	}

	slices.Sort(foreign)
	foreign = slices.Compact(foreign)
	s.foreign.Store(&foreign)

	// An eventually consistent listing may omit files written before the store was opened until MaxBackendLag has passed.
	if !s.backend.EventuallyConsistent() || start.Sub(s.opened) >= MaxBackendLag {
		s.compared.Store(true)
	}
	if s.compared.Load() && len(foreign) == 0 {
		s.replica.allowExpiry(start)
	}
	s.log.Info("index compared with the storage", zap.Duration("took", time.Since(start)))
	return nil
}

// run updates the index to match the backend. It merges the replica, and checks the files that the backend lists, including
// damaged ones. It then looks for indexed files that were not listed, applies attribute files, and repairs the bucket settings.
func (c *comparison) run(ctx context.Context) error {
	if err := c.surveyReplica(ctx); err != nil {
		return err
	}

	// At first, all versions count as unlisted. reconcileListing removes those that it finds.
	err := c.eachVersion(func(loc location, o *index.Object) error {
		c.index.ObserveGeneration(max(o.LastWrite(), o.AttributeGeneration))
		c.expect(loc, o)
		return ctx.Err()
	})
	if err != nil {
		return err
	}

	if err := c.reconcileListing(ctx); err != nil {
		return err
	}
	if err := c.reconcileUnidentified(ctx); err != nil {
		return err
	}
	if err := c.reconcileUnlisted(ctx); err != nil {
		return err
	}
	if err := c.reconcileAttributeFiles(ctx); err != nil {
		return err
	}
	if err := c.repairBuckets(ctx); err != nil {
		return err
	}
	return c.index.MarkComplete()
}

// expect adds the files of the version o to c.unlisted.
func (c *comparison) expect(loc location, o *index.Object) {
	name := loc.file(o.FileGeneration)
	if o.Lost || c.opts.verify.has(name) {
		c.unlisted[c.hash(name, o.Fingerprint)] = needsRequest
		return
	}
	c.unlisted[c.hash(name, o.Fingerprint)] = o.SealedSize
	if f, ok := attributeFileOf(o); ok {
		c.unlisted[c.hash(loc.attributeFile(f), 0)] = 0
	}
}

// hash returns a map key for a file in its current state, which changes when the file is modified.
func (c *comparison) hash(name string, fingerprint uint64) uint64 {
	return maphash.String(c.seed, name) ^ fingerprint
}

// fingerprintOf returns a nonzero digest of the ETag, size and time in a listing.
func fingerprintOf(info upstream.Info) uint64 {
	sum := sha256.Sum256(fmt.Append(nil, info.ETag, info.Size, info.ModTime.UnixNano()))
	return binary.BigEndian.Uint64(sum[:]) | 1
}

// hasSize reports whether a listing shows a file of the given size. A listing without ETags may add the size of the metadata.
func hasSize(info upstream.Info, size int64) bool {
	const maxOverhead = 2 * upstream.MaxMeta
	return info.Size == size || (info.ETag == "" && info.Size > size && info.Size <= size+maxOverhead)
}

// bucket returns the comparison's record of a bucket, creating it if necessary.
func (c *comparison) bucket(name string) *listedBucket {
	if c.buckets[name] == nil {
		c.buckets[name] = new(listedBucket)
	}
	return c.buckets[name]
}

// eachVersion calls fn for all versions in the index, until fn returns an error.
func (s *Store) eachVersion(fn func(location, *index.Object) error) error {
	return s.index.EachObject(func(bucket, key string, o *index.Object) error {
		loc, err := s.locate(bucket, key, o.Version)
		if err != nil {
			return err
		}
		return fn(loc, o)
	})
}

// reconcileListing lists the backend and updates the index for files that are new, changed or due for verification.
//
// The files of one object version are adjacent in the listing, and are handled as a group.
func (c *comparison) reconcileListing(ctx context.Context) error {
	return c.inParallel(ctx, func(start func(task) error) error {
		var current string
		var files []listedFile
		flush := func() error {
			collected := files
			files = nil
			if len(collected) == 0 {
				return nil
			}
			return start(func(ctx context.Context) error {
				defer c.progress.addDone(len(collected))
				return c.reconcileGroup(ctx, collected)
			})
		}

		prefix := c.prefix()
		err := c.backend.List(ctx, prefix, "", func(info upstream.Info) error {
			c.progress.addListed(strings.TrimPrefix(info.Name, prefix))
			f, changed := c.markListed(info)
			if !changed {
				c.progress.addDone(1)
				return nil
			}
			name, generation, _ := cutGeneration(info.Name)
			if name != current {
				if err := flush(); err != nil {
					return err
				}
			}
			current = name
			f.generation = generation
			files = append(files, f)
			return nil
		})
		if err != nil {
			return err
		}
		c.progress.endListing()
		return flush()
	})
}

// markListed records that a file has appeared in the backend's listing. It reports whether the file must be identified
// because it is new, changed or due for verification. Attribute files and the replica are left to other steps.
func (c *comparison) markListed(info upstream.Info) (f listedFile, changed bool) {
	if _, ok := c.parseReplicaName(info.Name); ok {
		return f, false
	}
	withoutFingerprint := c.hash(info.Name, 0)
	if _, _, ok := c.splitAttributeName(info.Name); ok {
		if _, expected := c.unlisted[withoutFingerprint]; !expected {
			c.attributeFiles = append(c.attributeFiles, info.Name)
		}
		return f, false
	}

	f = listedFile{name: info.Name, size: info.Size, fingerprint: fingerprintOf(info)}
	h := c.hash(info.Name, f.fingerprint)
	if size, expected := c.unlisted[h]; expected {
		delete(c.unlisted, h)
		return f, size == needsRequest
	}

	// A file that has never been listed is accepted by its name, which is never reused, and by its size.
	size, expected := c.unlisted[withoutFingerprint]
	if !expected || size == needsRequest || !hasSize(info, size) {
		return f, true
	}
	delete(c.unlisted, withoutFingerprint)

	// Clients are waiting for a takeover, so it leaves the fingerprints to the next comparison.
	if !c.opts.takeover {
		c.fingerprints[withoutFingerprint] = f.fingerprint
	}
	return f, false
}

// reconcileGroup updates the index from the backend files of a single object version. The file names must differ
// only in their trailing sequence number. Bucket settings and unidentifiable files are set aside for later steps.
func (c *comparison) reconcileGroup(ctx context.Context, listed []listedFile) error {
	var loc location
	var files []file
	for _, f := range listed {
		// A takeover will also need the footer of most files.
		found, err := c.identify(ctx, f.name, &f.file, c.opts.takeover)
		switch {
		case err == nil:
			loc = found
			files = append(files, f.file)
		case errors.Is(err, upstream.ErrNotExist):
			// The file was deleted after the listing had shown it.
		case isDamage(err):
			c.addUnidentified(f)
		default:
			return err
		}
	}

	switch {
	case len(files) == 0:
		return nil
	case loc.key == "":
		c.addSettings(loc.bucket, files)
		return nil
	}
	return c.withKey(ctx, loc, func() error { return c.reconcile(ctx, loc, files, c.opts) })
}

// withKey is like [Store.locked], but a takeover leaves interrupted writes for later. Resolving one with a stale index would
// report an object that the other gateway has deleted as lost.
func (c *comparison) withKey(ctx context.Context, loc location, do func() error) error {
	if !c.opts.takeover {
		return c.locked(ctx, loc, do)
	}

	unlock, err := c.lockKey(ctx, loc.bucket, loc.key)
	if err != nil {
		return err
	}
	defer unlock()
	return do()
}

func (c *comparison) addSettings(bucket string, files []file) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b := c.bucket(bucket)
	b.settings = append(b.settings, files...)
}

// reconcileUnlisted asks the backend directly for each indexed version that the listing omitted, since an eventually
// consistent listing can omit files that exist. While scanning the index, it also records new fingerprints, and notes
// which buckets have versioned objects.
func (c *comparison) reconcileUnlisted(ctx context.Context) error {
	return c.inParallel(ctx, func(start func(task) error) error {
		return c.eachVersion(func(loc location, o *index.Object) error {
			b := c.bucket(loc.bucket)
			b.hasVersions = b.hasVersions || loc.version != ""
			h := c.hash(loc.file(o.FileGeneration), o.Fingerprint)
			if fingerprint := c.fingerprints[h]; fingerprint != 0 {
				return start(func(ctx context.Context) error { return c.recordFingerprint(ctx, loc, o, fingerprint) })
			}
			if _, unlisted := c.unlisted[h]; !unlisted {
				return nil
			}
			return start(func(ctx context.Context) error {
				return c.withKey(ctx, loc, func() error { return c.reconcile(ctx, loc, nil, c.opts) })
			})
		})
	})
}

// recordFingerprint stores the first fingerprint of the file of o, unless the row has changed meanwhile.
func (c *comparison) recordFingerprint(ctx context.Context, loc location, o *index.Object, fingerprint uint64) error {
	return c.withKey(ctx, loc, func() error {
		row, err := c.unchangedRow(&Version{Object: o, loc: loc})
		if err != nil || row == nil || row.Lost {
			return err
		}
		const lost = false
		return c.setLost(ctx, loc, row, lost, fingerprint)
	})
}

type task func(context.Context) error

// inParallel calls walk(start), where start queues a task for the workers, and then waits for all tasks. It returns the
// first error from a task or, if no task failed, the error returned by walk.
func (c *comparison) inParallel(ctx context.Context, walk func(start func(task) error) error) error {
	workers := backgroundWorkers
	if c.opts.takeover {
		workers = takeoverWorkers
	}

	group, ctx := errgroup.WithContext(ctx)
	queue := make(chan task, queuedTasks)
	for range workers {
		group.Go(func() error { return runTasks(ctx, queue) })
	}

	err := walk(func(do task) error {
		select {
		case queue <- do:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	})
	close(queue)
	return cmp.Or(group.Wait(), err)
}

// runTasks runs tasks until the queue is closed and empty, a task fails or ctx is done.
func runTasks(ctx context.Context, queue <-chan task) error {
	for do := range queue {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := do(ctx); err != nil {
			return err
		}
	}
	return nil
}

// repairBuckets reconciles the settings of all buckets and rewrites those that the backend has lost.
func (c *comparison) repairBuckets(ctx context.Context) error {
	// Add the buckets of the index that the comparison has not seen yet.
	err := c.index.Buckets(func(name string, _ *index.Bucket) bool {
		c.bucket(name)
		return true
	})
	for _, name := range slices.Sorted(maps.Keys(c.buckets)) {
		repair := func(loc location, _ *index.Bucket) error { return c.repairBucket(ctx, loc, c.buckets[name]) }
		err = errors.Join(err, c.withBucket(ctx, name, repair))
	}
	return err
}

// repairBucket makes the index and the backend agree on a bucket's settings. It restores a lost settings file from the
// index, and deletes damaged ones. If no copy of the settings survives, it infers them from the bucket's objects. The
// caller must hold the bucket's lock.
func (c *comparison) repairBucket(ctx context.Context, loc location, listed *listedBucket) error {
	empty, err := c.index.Empty(loc.bucket)
	if err != nil {
		return err
	}

	// Another gateway could only have deleted an empty bucket, so if there are objects, missing settings were lost.
	opts := c.opts
	opts.takeover = opts.takeover && empty
	found, err := c.reconcileBucket(ctx, loc, listed.settings, opts)
	if err != nil {
		return err
	}

	// Unreadable settings may belong to a bucket that another gateway created.
	createdByOther := opts.takeover && len(found.damaged) > 0
	if found.indexed == nil && (!empty || createdByOther) {
		c.log.Warn("a bucket's settings were lost; inferring them from its objects",
			zap.String("bucket", loc.bucket))
		found.indexed = &index.Bucket{Created: time.Now().UnixNano()}
		found.lost = true
		if listed.hasVersions {
			found.indexed.Versioning = "Enabled"
		}
	}
	if found.lost {
		if err := c.putBucket(ctx, loc, found.indexed); err != nil {
			return err
		}
	}

	// A damaged file's generation is unauthenticated, so the new file may have reused its name. Do not delete that
	// one.
	replaced := slices.DeleteFunc(found.damaged, func(generation uint64) bool {
		return found.indexed != nil && found.indexed.Generation == generation
	})
	return c.deleteOutdated(ctx, loc, replaced, opts)
}

// Lost returns the first 100 versions that the backend has lost, damaged or replaced by older ones.
func (s *Store) Lost() ([]index.Name, error) { return s.index.Lost(maxReported) }

// Foreign returns the names of up to 100 backend files that could not be matched to an object version when the
// backend was last compared with the index.
func (s *Store) Foreign() []string {
	foreign := s.allForeign()
	return foreign[:min(len(foreign), maxReported)]
}

func (s *Store) allForeign() []string {
	if foreign := s.foreign.Load(); foreign != nil {
		return *foreign
	}
	return nil
}

// Size returns the number of object versions in the given subset and the total size of their backend files.
func (s *Store) Size(subset Subset) (versions, bytes int64, err error) {
	err = s.eachVersion(func(loc location, o *index.Object) error {
		if subset.has(loc.file(o.FileGeneration)) {
			versions++
			bytes += o.SealedSize
		}
		return nil
	})
	return versions, bytes, err
}

// GiveUp discards unrecoverable data. It deletes the object versions whose files are missing or damaged, and the
// files that the last comparison could not assign to any object. Lost delete markers are rewritten instead, so that
// the objects they hide do not reappear.
func (s *Store) GiveUp(ctx context.Context) error {
	lost, err := s.index.Lost(math.MaxInt)
	if err != nil {
		return err
	}
	for _, name := range lost {
		loc, err := s.locate(name.Bucket, name.Key, name.Version)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if err := s.locked(ctx, loc, func() error { return s.giveUp(ctx, loc) }); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}

	for _, name := range s.allForeign() {
		if err := s.deleteForeign(ctx, name); err != nil {
			return fmt.Errorf("deleting a foreign file: %w", err)
		}
		if err := s.index.DropUnidentified(name); err != nil {
			return err
		}
	}
	s.foreign.Store(nil)
	return s.storeDeletions(ctx)
}

// deleteForeign deletes a file that [Store.Compare] could not assign to any object, unless a write has since used its
// name.
func (s *Store) deleteForeign(ctx context.Context, name string) error {
	if err := s.CheckEpoch(ctx); err != nil {
		return err
	}
	loc, err := s.identify(ctx, name, new(file), false)

	// Every write leaves a file that can be identified, so this deletion needs no lock.
	if missingOrDamaged(err) {
		return s.backend.Delete(ctx, name)
	}
	if err != nil {
		return err
	}

	return s.locked(ctx, loc, func() error {
		o, err := s.index.Version(loc.bucket, loc.key, index.VersionID(loc.version))
		if err != nil || (o != nil && loc.file(o.FileGeneration) == name) {
			return err
		}
		return s.backend.Delete(ctx, name)
	})
}

// giveUp deletes an object version if it is still marked as lost, meaning that its file is missing or damaged. A lost
// delete marker is rewritten instead, so that the object stays deleted. The caller must hold the key's lock.
func (s *Store) giveUp(ctx context.Context, loc location) error {
	old, err := s.index.Version(loc.bucket, loc.key, index.VersionID(loc.version))
	if err != nil {
		return err
	}

	// A client may just have replaced it.
	if old == nil || !old.Lost {
		return nil
	}

	// The previous gateway may have replaced the file by one that is not listed yet, which a tombstone would cover.
	if old.Imported {
		if err := s.refuseStaleListing(); err != nil {
			return err
		}
	}
	if !old.DeleteMarker {
		return s.deleteVersion(ctx, loc)
	}

	// The marker gets a new file but keeps its Generation, and thus its position among the key's versions.
	generation, err := s.index.NextGeneration()
	if err != nil {
		return err
	}
	o := old.InNewFile(generation)
	return s.writeVersion(ctx, loc, old, o, nil, func(ctx context.Context) error { return s.sendMarker(ctx, loc, o) })
}
