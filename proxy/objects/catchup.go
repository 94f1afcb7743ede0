package objects

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"

	"coffer/proxy/internal/index"
	"coffer/upstream"
)

// While the comparison of a takeover is running, the index may lack the last writes of the previous gateway. Before a request uses
// a key or the settings of a bucket, the store therefore catches up with them: it does the comparison's work for their files alone.

func (t *takeover) hash(bucket, key string) uint64 {
	return maphash.Comparable(t.seed, index.Name{Bucket: bucket, Key: key})
}

// isBehind reports whether a takeover has yet to catch up with a key, or with the settings of a bucket if key is "".
func (s *Store) isBehind(bucket, key string) bool {
	t := s.takeover.Load()
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	_, caughtUp := t.caughtUp[t.hash(bucket, key)]
	return !caughtUp
}

func (s *Store) markCaughtUp(loc location) {
	if t := s.takeover.Load(); t != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.caughtUp[t.hash(loc.bucket, loc.key)] = struct{}{}
	}
}

// catchUp reconciles all versions of the key of loc, or the settings of its bucket, unless that is unnecessary. The caller must
// hold the lock of the key or bucket.
func (s *Store) catchUp(ctx context.Context, loc location) (err error) {
	t := s.takeover.Load()
	if t == nil || !s.isBehind(loc.bucket, loc.key) {
		return nil
	}

	if loc.key == "" {
		err = s.catchUpBucket(ctx, loc)
	} else {
		err = s.catchUpKey(ctx, loc.bucket, loc.key, t.opts)
	}
	if err != nil {
		return fmt.Errorf("looking for writes of the previous gateway: %w", err)
	}
	s.markCaughtUp(loc)
	return nil
}

// catchUpUnlocked is like [Store.catchUp], for a caller that holds no lock and has no context.
func (s *Store) catchUpUnlocked(bucket, key string) error {
	if !s.isBehind(bucket, key) {
		return nil
	}
	if _, invalid := s.locate(bucket, key, ""); invalid != nil {
		return nil //nolint:nilerr // no file can have such a name, so the index is right to lack it
	}
	ctx, cancel := context.WithTimeout(s.epoch.life, resolveTimeout)
	defer cancel()

	err := s.resolveName(ctx, index.Name{Bucket: bucket, Key: key})
	if errors.Is(err, ErrRebuilding) {
		return s.awaitTakeoverFor(s.epoch.life, maxTakeoverWait)
	}
	return err
}

// catchUpBucket reconciles the settings of a bucket. If they are missing or damaged, it returns [ErrRebuilding], because only the
// bucket's objects can tell whether it has been deleted, and whether it was versioned.
func (s *Store) catchUpBucket(ctx context.Context, loc location) error {
	files, err := s.listFiles(ctx, loc)
	if err != nil {
		return err
	}
	found, err := s.reconcileBucket(ctx, loc, files, reconcileOptions{})
	if err != nil {
		return err
	}
	empty, err := s.index.Empty(loc.bucket)
	if err != nil {
		return err
	}

	intact := found.indexed != nil && !found.lost
	absent := found.indexed == nil && len(found.damaged) == 0 && empty
	if !intact && !absent {
		return ErrRebuilding
	}
	return nil
}

// keyFiles are the files that the backend lists for a key.
type keyFiles struct {
	byVersion      map[string][]upstream.Info
	attributeFiles []string
}

func (s *Store) listKey(ctx context.Context, bucket, key string) (keyFiles, error) {
	listed := keyFiles{byVersion: make(map[string][]upstream.Info)}
	err := s.backend.List(ctx, s.keyPrefix(s.keys.HashName(bucket, key)), "", func(info upstream.Info) error {
		if _, _, ok := s.splitAttributeName(info.Name); ok {
			listed.attributeFiles = append(listed.attributeFiles, info.Name)
		} else if n, err := s.splitName(info.Name); err == nil {
			listed.byVersion[n.version] = append(listed.byVersion[n.version], info)
		}
		return nil
	})
	return listed, err
}

// catchUpKey reconciles the versions of a key whose files differ from their rows. The comparison reports foreign files.
func (s *Store) catchUpKey(ctx context.Context, bucket, key string, opts reconcileOptions) error {
	listed, err := s.listKey(ctx, bucket, key)
	if err != nil {
		return err
	}

	// Remove the versions that need no request, and add those that have no file.
	applied := make(map[string]bool)
	err = s.index.EachVersion(bucket, key, func(o *index.Object) error {
		loc, err := s.locate(bucket, key, o.Version)
		files := listed.byVersion[o.Version]
		if len(files) == 1 && files[0].Name == loc.file(o.FileGeneration) && hasSize(files[0], o.SealedSize) && !o.Lost {
			delete(listed.byVersion, o.Version)
		} else {
			listed.byVersion[o.Version] = files
		}
		for _, name := range attributeNames(loc, o) {
			applied[name] = true
		}
		return err
	})
	if err != nil {
		return err
	}

	for version, files := range listed.byVersion {
		if err := s.catchUpVersion(ctx, index.Name{Bucket: bucket, Key: key, Version: version}, files, opts); err != nil {
			return err
		}
	}
	for _, name := range listed.attributeFiles {
		if applied[name] {
			continue
		}
		if err := s.catchUpAttributes(ctx, name, opts); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) catchUpVersion(ctx context.Context, n index.Name, listed []upstream.Info, opts reconcileOptions) error {
	loc, err := s.locate(n.Bucket, n.Key, n.Version)
	if err != nil {
		return err
	}
	var files []file
	for _, info := range listed {
		_, generation, _ := cutGeneration(info.Name)
		files = append(files, file{generation: generation, size: info.Size})
	}
	return s.reconcile(ctx, loc, files, opts)
}

func (s *Store) catchUpAttributes(ctx context.Context, name string, opts reconcileOptions) error {
	a, err := s.findAttributes(ctx, name, opts)
	if a == nil {
		return err
	}
	version, f, _ := s.splitAttributeName(name)
	loc, err := s.locate(a.Bucket, a.Key, version)
	if err != nil {
		return err
	}
	return s.reconcileAttributes(ctx, loc, f, a, opts)
}
