package objects

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"math"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer/proxy/index"
	"coffer/upstream"
)

// Compare compares the whole index with the storage, as [Store.learn] describes. With read, it also verifies the
// content of all objects. It writes the settings of a bucket again if the storage has lost them.
func (s *Store) Compare(ctx context.Context, read bool) error {
	return s.compare(ctx, look{read: read})
}

// compare lists the storage. It sends a request only for objects that look different than in the last listing.
func (s *Store) compare(ctx context.Context, how look) error {
	start, seed := time.Now(), maphash.MakeSeed()
	hash := func(name, stamp string) uint64 { return maphash.Comparable(seed, [2]string{name, stamp}) }
	sound := make(map[uint64]bool) // versions that the listing has not shown yet; true if they need no request
	versions := func(fn func(location, *index.Object, uint64) error) error {
		return s.ix.EachObject(func(bucket, key string, o *index.Object) error {
			at, err := s.locate(bucket, key, o.Version)
			if err != nil {
				return err
			}
			return fn(at, o, hash(at.name, o.Stamp))
		})
	}
	err := versions(func(_ location, o *index.Object, h uint64) error {
		s.ix.Seen(max(o.Generation, o.Envelope))
		sound[h] = !o.Lost && !how.read
		return ctx.Err()
	})
	how.rebuild = how.takeover && len(sound) == 0
	err = s.parallel(ctx, err, func(learn func(location, look) error) error {
		return s.storage.List(ctx, storagePrefix, "", func(info upstream.Info) error {
			listed := how
			listed.size, listed.stamp = info.Size, fmt.Sprint(info.ETag, info.Size, info.ModTime.UnixNano())
			h := hash(info.Name, listed.stamp)
			if sound[h] {
				delete(sound, h)
				return nil
			}
			at, err := s.parseName(ctx, info.Name)
			if s.damaged(ctx, err) || errors.Is(err, upstream.ErrNotExist) {
				return nil // a damaged version with a long name is found below
			} else if err != nil {
				return err
			}
			delete(sound, h)
			return learn(at, listed)
		})
	})
	how.rebuild = false
	err = s.parallel(ctx, err, func(learn func(location, look) error) error {
		return versions(func(at location, _ *index.Object, h uint64) error {
			if _, unlisted := sound[h]; unlisted {
				return learn(at, how)
			}
			return nil
		})
	})
	if err == nil {
		err = s.mendBuckets(ctx, how)
	}
	if err == nil {
		err = s.ix.Complete()
	}
	if err != nil {
		return fmt.Errorf("comparing the gateway's index with the storage: %w", err)
	}
	s.log.Info("index compared with the storage", zap.Duration("took", time.Since(start)))
	return nil
}

// parallel calls each unless failed is an error, and waits for its calls of learn, which run in the background.
func (s *Store) parallel(ctx context.Context, failed error, each func(learn func(location, look) error) error) error {
	if failed != nil {
		return failed
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(16)
	err := each(func(at location, how look) error {
		g.Go(func() error { return s.locked(ctx, at, func() error { return s.learn(ctx, at, how) }) })
		return context.Cause(ctx)
	})
	if failed := g.Wait(); failed != nil {
		return failed
	}
	return err
}

// mendBuckets writes the settings of each bucket again if the storage has lost them. Without them, a new machine would
// not show the objects of the bucket.
func (s *Store) mendBuckets(ctx context.Context, how look) error {
	var names []string
	err := s.ix.Buckets(func(name string, _ *index.Bucket) bool { names = append(names, name); return true })
	for _, name := range names {
		err = errors.Join(err, s.withBucket(ctx, name, func(at location, _ *index.Bucket) error {
			empty, err := s.ix.Empty(name)
			if err != nil {
				return err
			}
			lost, err := s.learnBucket(ctx, at, look{takeover: how.takeover && empty})
			if lost != nil {
				err = s.putBucket(ctx, at, lost)
			}
			return err
		}))
	}
	return err
}

// Lost returns the first 100 versions that the storage has lost, damaged or replaced by older ones.
func (s *Store) Lost() ([]index.Name, error) { return s.ix.Lost(100) }

// GiveUp deletes all lost versions. It writes a lost delete marker again, or the deleted object would come back.
func (s *Store) GiveUp(ctx context.Context) error {
	lost, err := s.ix.Lost(math.MaxInt)
	for _, n := range lost {
		at, err := s.locate(n.Bucket, n.Key, n.Version)
		if err == nil {
			err = s.locked(ctx, at, func() error { return s.giveUp(ctx, at) })
		}
		if err != nil {
			return fmt.Errorf("%s: %w", n, err)
		}
	}
	return err
}

func (s *Store) giveUp(ctx context.Context, at location) error {
	old, err := s.ix.Version(at.bucket, at.key, index.VersionID(at.version))
	if err != nil || old == nil || !old.Lost { // a client may just have replaced it
		return err
	}
	if !old.Marker {
		_, err := s.deleteVersion(ctx, at)
		return err
	}
	o := *old
	o.Lost = false
	return s.write(ctx, at, false, func(ctx context.Context) error { return s.sendMarker(ctx, at, &o) },
		func(c *index.Change) { c.ReplaceObject(at.bucket, at.key, old, &o, nil) })
}
