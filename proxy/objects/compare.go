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
	if err := s.AwaitTakeover(ctx); err != nil {
		return err
	}
	opts, progress := reconcileOptions{verify: subset}, new(Rebuild)
	merge := &replicaMerge{Store: s, opts: opts, progress: progress}
	if err := merge.survey(ctx); err != nil {
		return fmt.Errorf("reading the index on the target: %w", err)
	}
	if err := s.compare(ctx, opts, progress); err != nil {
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
	expected expectedFiles

	mu             sync.Mutex // guards the fields below while the listing is reconciled
	attributeFiles []string   // the listed ones that must be read
	buckets        map[string]*listedBucket
	unidentified   map[string][]listedFile // by the hash of their key
}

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
		Store: s, opts: opts, progress: progress, expected: expectedFiles{seed: maphash.MakeSeed()},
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

// run updates the index to match the backend. It checks the files that the backend lists, including damaged ones. It then looks
// for indexed files that were not listed, applies attribute files, and repairs the bucket settings.
func (c *comparison) run(ctx context.Context) error {
	err := c.eachVersion(func(loc location, o *index.Object) error {
		c.index.ObserveGeneration(max(o.LastWrite(), o.AttributeGeneration))
		c.noteBucket(loc)
		c.expect(loc, o)
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	c.expected.sort()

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

// expect adds the files of the version o to c.expected.
func (c *comparison) expect(loc location, o *index.Object) {
	name := loc.file(o.FileGeneration)
	attributes := wantFingerprint
	switch {
	case o.Lost || c.opts.verify.has(name):
		c.expected.add(name, wantRequest, o.Fingerprint)
		attributes = wantRequest
	case o.Fingerprint == 0:
		c.expected.add(name, wantSize, uint64(o.SealedSize))
	default:
		c.expected.add(name, wantFingerprint, o.Fingerprint)
	}
	for _, name := range attributeNames(loc, o) {
		c.expected.add(name, attributes, 0)
	}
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

// noteBucket records that the bucket of loc has this version.
func (c *comparison) noteBucket(loc location) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b := c.bucket(loc.bucket)
	b.hasVersions = b.hasVersions || loc.version != ""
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
func (c *comparison) reconcileListing(ctx context.Context) error {
	sections := 1
	if c.opts.takeover {
		sections = sectionsFor(c.expected.count)
	}
	if sections > 1 {
		c.progress.expect(c.expected.count)
	}

	return c.inParallel(ctx, func(start func(task) error) error {
		newReader := func() listingReader { return &groupReader{comparison: c, folder: c.prefix(), start: start} }
		if err := listInSections(ctx, c.backend, c.prefix(), sections, newReader); err != nil {
			return err
		}
		c.progress.endListing()
		return nil
	})
}

// groupReader starts a task for each version that has changed files, which are adjacent in the listing.
type groupReader struct {
	*comparison
	folder string // of the store
	start  func(task) error

	current string // the name of the files, without the generation
	files   []listedFile
}

func (r *groupReader) add(info upstream.Info) error {
	r.progress.addListed(strings.TrimPrefix(info.Name, r.folder))
	f, changed := r.markListed(info)
	if !changed {
		r.progress.addDone(1)
		return nil
	}

	name, generation, _ := cutGeneration(info.Name)
	if name != r.current {
		if err := r.flush(); err != nil {
			return err
		}
	}
	r.current = name
	f.generation = generation
	r.files = append(r.files, f)
	return nil
}

func (r *groupReader) flush() error {
	files := r.files
	r.files = nil
	if len(files) == 0 {
		return nil
	}
	return r.start(func(ctx context.Context) error {
		defer r.progress.addDone(len(files))
		return r.reconcileGroup(ctx, files)
	})
}

// markListed records that a file has appeared in the backend's listing. It reports whether the file must be identified
// because it is new, changed or due for verification. Attribute files and the replica are left to other steps.
func (c *comparison) markListed(info upstream.Info) (f listedFile, changed bool) {
	if _, ok := c.parseReplicaName(info.Name); ok {
		return f, false
	}
	expected := c.expected.find(info.Name)
	if _, _, ok := c.splitAttributeName(info.Name); ok {
		c.markAttributeFile(info.Name, expected)
		return f, false
	}

	f = listedFile{name: info.Name, size: info.Size, fingerprint: fingerprintOf(info)}
	switch {
	case expected == nil:
		return f, true
	case expected.state != wantSize && expected.value == f.fingerprint:
		changed = expected.state == wantRequest
		expected.state = seen
		return f, changed
	case expected.state != wantSize || !hasSize(info, int64(expected.value)):
		return f, true
	}

	// A file that has never been listed is accepted by its name, which is never reused, and by its size. Clients are waiting for
	// a takeover, so it leaves the fingerprints to the next comparison.
	expected.state = seen
	if !c.opts.takeover {
		expected.state = seenFirst
		expected.value = f.fingerprint
	}
	return f, false
}

// markAttributeFile is like [comparison.markListed], for an attribute file whose entry may be nil.
func (c *comparison) markAttributeFile(name string, expected *expectedFile) {
	if expected == nil || expected.state == wantRequest {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.attributeFiles = append(c.attributeFiles, name)
	}
	if expected != nil {
		expected.state = seen
	}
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
	return c.reconcileFiles(ctx, loc, files)
}

// reconcileFiles locks the key of loc and calls [Store.reconcile].
func (c *comparison) reconcileFiles(ctx context.Context, loc location, files []file) error {
	c.noteBucket(loc)
	return c.withKey(ctx, loc, func(opts reconcileOptions) error { return c.reconcile(ctx, loc, files, opts) })
}

// withKey is like [Store.locked], and passes the options that apply to the key.
//
// A takeover leaves interrupted writes for later, because resolving one with a stale index would report an object that the other
// gateway has deleted as lost. A key that the store has caught up with is treated as in any other comparison, since clients may
// have changed it.
func (c *comparison) withKey(ctx context.Context, loc location, do func(reconcileOptions) error) error {
	unlock, err := c.lockKey(ctx, loc.bucket, loc.key)
	if err != nil {
		return err
	}
	defer unlock()

	if c.isBehind(loc.bucket, loc.key) {
		return do(c.opts)
	}
	if err := c.resolve(ctx, loc); err != nil {
		return err
	}
	return do(reconcileOptions{verify: c.opts.verify, onForeign: c.opts.onForeign})
}

func (c *comparison) addSettings(bucket string, files []file) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b := c.bucket(bucket)
	b.settings = append(b.settings, files...)
}

// reconcileUnlisted asks the backend directly for each indexed file that the listing omitted, since an eventually
// consistent listing can omit files that exist. While scanning the index, it also records new fingerprints.
func (c *comparison) reconcileUnlisted(ctx context.Context) error {
	if c.expected.allSeen() {
		return nil
	}
	return c.inParallel(ctx, func(start func(task) error) error {
		return c.eachVersion(func(loc location, o *index.Object) error {
			for _, do := range c.remainingTasks(loc, o) {
				if err := start(do); err != nil {
					return err
				}
			}
			return ctx.Err()
		})
	})
}

// remainingTasks returns what the listing has left to do for the version o.
func (c *comparison) remainingTasks(loc location, o *index.Object) (tasks []task) {
	switch f := c.expected.find(loc.file(o.FileGeneration)); {
	case f == nil:
	case f.state == seenFirst && o.Fingerprint == 0:
		tasks = append(tasks, func(ctx context.Context) error { return c.recordFingerprint(ctx, loc, o, f.value) })
	case f.isUnseen(o.Fingerprint):
		tasks = append(tasks, func(ctx context.Context) error { return c.reconcileFiles(ctx, loc, nil) })
	}

	// A takeover has yet to apply newer attribute files, so it leaves this to the next comparison.
	for _, name := range attributeNames(loc, o) {
		if f := c.expected.find(name); f != nil && f.state != seen && !c.opts.takeover {
			tasks = append(tasks, func(ctx context.Context) error {
				return c.locked(ctx, loc, func() error { return c.restoreAttributeFile(ctx, loc) })
			})
		}
	}
	return tasks
}

// recordFingerprint stores the first fingerprint of the file of o, unless the row has changed meanwhile.
func (c *comparison) recordFingerprint(ctx context.Context, loc location, o *index.Object, fingerprint uint64) error {
	return c.locked(ctx, loc, func() error {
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
		err = errors.Join(err, c.lockAndRepairBucket(ctx, name))
	}
	return err
}

func (c *comparison) lockAndRepairBucket(ctx context.Context, name string) error {
	loc, err := c.locate(name, "", "")
	if err != nil {
		return err
	}
	return c.withKey(ctx, loc, func(opts reconcileOptions) error {
		// An interrupted deletion of the bucket explains missing settings, also in a takeover.
		if err := c.resolveIntent(ctx, loc); err != nil {
			return err
		}
		return c.repairBucket(ctx, loc, c.buckets[name], opts)
	})
}

// repairBucket makes the index and the backend agree on a bucket's settings. It restores a lost settings file from the
// index, and deletes damaged ones. If no copy of the settings survives, it infers them from the bucket's objects. The
// caller must hold the bucket's lock.
func (c *comparison) repairBucket(ctx context.Context, loc location, listed *listedBucket, opts reconcileOptions) error {
	empty, err := c.index.Empty(loc.bucket)
	if err != nil {
		return err
	}

	// Another gateway could only have deleted an empty bucket, so if there are objects, missing settings were lost.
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
	if err := s.refuseStaleListing(); err != nil {
		return err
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
