package objects

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/lifecycle"
	"coffer/proxy/internal/objectlock"
)

// expiryPage is the number of versions that one step of an expiry looks at, unless a single key has more. Clients wait for their
// keys while they are deleted.
const expiryPage = 250

// ErrNotCompared means that nothing may expire yet, because the index may lack versions or locks.
var ErrNotCompared = errors.New("the index has not been compared with the target yet")

// Expiry is one run of a bucket's lifecycle rules. [Store.Expire] carries it out in steps, between which the caller can stop.
type Expiry struct {
	Bucket string
	Now    time.Time

	// OnRoutine, if not nil, is told about objects before they expire, unless that is part of a rule's first run. Its error
	// stops the step.
	OnRoutine func([]ExpiredObject) error

	Done                       bool
	Objects, Versions, Uploads int // what has expired so far; Versions counts old versions and delete markers

	after     string                    // the last key that has been dealt with
	firstRuns map[string]lifecycle.Rule // by ID
}

// ExpiredObject is a current version that a rule expires.
type ExpiredObject struct {
	Key  string
	Size int64
}

// expiredKey is a key with its versions, and what has expired of them.
type expiredKey struct {
	key      string
	versions []*index.Object
	lifecycle.Verdict
}

// CheckExpiry returns an error unless this gateway holds the claim, and its index is complete.
func (s *Store) CheckExpiry(ctx context.Context) error {
	if !s.compared.Load() {
		return ErrNotCompared
	}
	return s.CheckEpoch(ctx)
}

// Expire carries out the next step of x. Like a client, it locks each key and then decides by what the key has, so a concurrent
// write or lock is never lost.
func (s *Store) Expire(ctx context.Context, x *Expiry) error {
	if err := s.CheckExpiry(ctx); err != nil {
		return err
	}
	page, err := s.index.Versions(x.Bucket, index.Query{After: x.after, Max: expiryPage}, "")
	if err != nil {
		return err
	}

	var keys []string
	for _, e := range page.Entries {
		if e.Latest {
			keys = append(keys, e.Key)
		}
	}
	if err := s.expireKeys(ctx, x, keys); err != nil {
		return err
	}
	x.after = cmp.Or(page.Last, x.after)
	if page.Truncated {
		return nil
	}

	if err := errors.Join(s.abortExpiredUploads(ctx, x), s.endFirstRuns(ctx, x.Bucket, x.firstRuns)); err != nil {
		return err
	}
	x.Done = true
	return nil
}

// expireKeys deletes what has expired of the given keys.
func (s *Store) expireKeys(ctx context.Context, x *Expiry, keys []string) error {
	bucket, err := s.index.Bucket(x.Bucket)
	if err != nil {
		return err
	}
	candidates, err := s.judge(x, bucket, keys)
	if err != nil || len(candidates) == 0 {
		return err
	}
	if err := eachInParallel(candidates, func(k expiredKey) error { return s.prepareExpiry(ctx, x.Bucket, k) }); err != nil {
		return err
	}

	// While the settings are locked, nobody can change the rules or the versioning, or delete the bucket.
	err = s.withBucket(ctx, x.Bucket, func(_ location, bucket *index.Bucket) error {
		if bucket == nil {
			return index.ErrNoBucket
		}
		return s.expireCandidates(ctx, x, bucket, candidates)
	})
	return errors.Join(err, s.storeDeletions(ctx))
}

// judge returns the keys of which something has expired. It leaves out those with a lost version, which the owner has to
// see, and which may hide what is really current.
func (s *Store) judge(x *Expiry, bucket *index.Bucket, keys []string) (expired []expiredKey, err error) {
	rules, err := bucket.Rules()
	if err != nil {
		return nil, err
	}

	for _, key := range keys {
		versions, err := s.index.AllVersions(x.Bucket, key)
		if err != nil {
			return nil, err
		}
		described := make([]lifecycle.Version, len(versions))
		for i, o := range versions {
			described[i] = o.ForRules()
			described[i].Locked = objectlock.Of(o.Headers).CheckDeletion(x.Now, false) != nil
		}

		verdict := rules.Judge(key, described, x.Now)
		if !verdict.IsZero() && !slices.ContainsFunc(versions, func(o *index.Object) bool { return o.Lost }) {
			expired = append(expired, expiredKey{key: key, versions: versions, Verdict: verdict})
		}
	}
	return expired, nil
}

// prepareExpiry makes the index certain about a key: it resolves interrupted writes, and opens the files of imported rows.
func (s *Store) prepareExpiry(ctx context.Context, bucket string, k expiredKey) error {
	if err := s.resolveKey(ctx, bucket, k.key); err != nil {
		return err
	}
	for _, o := range k.versions {
		if !o.Imported {
			continue
		}
		loc, err := s.locate(bucket, k.key, o.Version)
		if err != nil {
			return err
		}
		if err := s.locked(ctx, loc, func() error { return s.openImported(ctx, loc) }); err != nil {
			return err
		}
	}
	return nil
}

// openImported replaces a row from the replica with what its files contain, because nothing imported may justify a deletion. If they
// are missing or damaged, the row stays as it is. The caller must hold the key's lock.
func (s *Store) openImported(ctx context.Context, loc location) error {
	row, err := s.index.Version(loc.bucket, loc.key, index.VersionID(loc.version))
	if err != nil || row == nil || !row.Imported || row.Lost {
		return err
	}

	stored, parts, err := s.inspect(ctx, loc, file{generation: row.FileGeneration, size: row.SealedSize})
	if f, ok := attributeFileOf(row); ok && err == nil {
		var a *index.Attributes
		a, err = s.readAttributes(ctx, loc.attributeFile(f))
		stored = stored.WithAttributes(a, f.generation)
	}
	if missingOrDamaged(err) {
		return nil
	}
	if err != nil {
		return err
	}

	stored.Deleting = row.Deleting
	stored.Fingerprint = row.Fingerprint
	c := s.index.NewBatch()
	c.ReplaceObject(loc.bucket, loc.key, row, stored, parts)
	return c.CommitNoSync()
}

// expireCandidates locks the keys, judges them again and deletes what has expired. The caller must hold the lock of the settings.
func (s *Store) expireCandidates(ctx context.Context, x *Expiry, bucket *index.Bucket, candidates []expiredKey) error {
	var locs []location
	var keys []string
	for _, k := range candidates {
		locs = append(locs, location{bucket: x.Bucket, key: k.key})
		keys = append(keys, k.key)
	}
	unlock, err := s.lockKeys(ctx, locs...)
	if err != nil {
		return err
	}
	defer unlock()

	expired, err := s.judge(x, bucket, keys)
	if err != nil {
		return err
	}
	unresolved := s.index.AllUnresolved(func(n index.Name) bool { return n.Bucket == x.Bucket })
	expired = slices.DeleteFunc(expired, func(k expiredKey) bool {
		return slices.ContainsFunc(unresolved, func(n index.Name) bool { return n.Key == k.key }) ||
			slices.ContainsFunc(k.versions, func(o *index.Object) bool { return o.Imported })
	})
	if err := x.announce(expired); err != nil {
		return err
	}

	if err := s.removeExpired(ctx, x, bucket, expired); err != nil || bucket.Versioning == "" {
		return err
	}
	hidden := slices.DeleteFunc(expired, func(k expiredKey) bool { return !k.Current })
	if err := eachInParallel(hidden, func(k expiredKey) error { return s.hideExpired(ctx, x.Bucket, *bucket, k) }); err != nil {
		return err
	}
	x.Objects += len(hidden)
	return nil
}

// announce passes the objects whose expiry is routine to x.OnRoutine, and remembers the rules that expire the others.
func (x *Expiry) announce(expired []expiredKey) error {
	if x.firstRuns == nil {
		x.firstRuns = make(map[string]lifecycle.Rule)
	}

	var routine []ExpiredObject
	for _, k := range expired {
		for _, r := range k.FirstRunOf {
			x.firstRuns[r.ID] = r
		}
		if k.Current && len(k.FirstRunOf) == 0 {
			routine = append(routine, ExpiredObject{Key: k.key, Size: k.versions[0].Size})
		}
	}
	if len(routine) == 0 || x.OnRoutine == nil {
		return nil
	}
	return x.OnRoutine(routine)
}

// removeExpired deletes the versions that expire permanently, which includes the current ones of an unversioned bucket.
func (s *Store) removeExpired(ctx context.Context, x *Expiry, bucket *index.Bucket, expired []expiredKey) error {
	count := &x.Versions
	if bucket.Versioning == "" {
		count = &x.Objects
	}

	var all []*deletion
	for _, k := range expired {
		positions := k.Remove
		if k.Current && bucket.Versioning == "" {
			positions = append(positions, 0)
		}
		for _, i := range positions {
			loc, err := s.locate(x.Bucket, k.key, k.versions[i].Version)
			if err != nil {
				return err
			}
			all = append(all, &deletion{loc: loc, check: respectLock})
		}
	}

	for batch := range slices.Chunk(all, expiryPage) {
		err := s.deleteVersions(ctx, batch)
		for _, d := range batch {
			err = cmp.Or(err, d.err)
		}
		if err != nil {
			return err
		}
		*count += len(batch)
	}
	return nil
}

// hideExpired adds a delete marker to a key whose current version has expired.
func (s *Store) hideExpired(ctx context.Context, name string, bucket index.Bucket, k expiredKey) error {
	// While versioning is suspended, the marker would replace an old null version, which no rule has expired.
	if slices.ContainsFunc(k.versions[1:], func(o *index.Object) bool { return o.Version == "" }) {
		bucket.Versioning = "Enabled"
	}
	_, err := s.putMarker(ctx, DeleteRequest{Bucket: name, Key: k.key}, &bucket)
	return err
}

// abortExpiredUploads aborts the unfinished uploads that the rules expire.
func (s *Store) abortExpiredUploads(ctx context.Context, x *Expiry) error {
	settings, err := s.index.Bucket(x.Bucket)
	if err != nil {
		return err
	}
	rules, err := settings.Rules()
	if err != nil {
		return err
	}

	return s.index.EachUpload(func(bucket, key string, u *index.Upload) error {
		due := rules.UploadDeadline(key, time.Unix(0, u.Started)).Time
		if bucket != x.Bucket || due.IsZero() || x.Now.Before(due) {
			return nil
		}
		err := s.AbortUpload(ctx, bucket, key, u.ID)
		if errors.Is(err, index.ErrNoUpload) {
			// A client has ended it meanwhile.
			return nil
		}
		if err == nil {
			x.Uploads++
		}
		return err
	})
}

// eachInParallel calls do for all keys, and returns the first error.
func eachInParallel(keys []expiredKey, do func(expiredKey) error) error {
	var group errgroup.Group
	group.SetLimit(parallelDeletes)
	for _, k := range keys {
		group.Go(func() error { return do(k) })
	}
	return group.Wait()
}
