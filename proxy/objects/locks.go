package objects

import (
	"context"
	"slices"
	"sync"
)

// keyLocks is a set of named locks, which take up memory only while held or awaited. The zero value is ready to use.
type keyLocks struct {
	mu    sync.Mutex
	locks map[string]*keyLock
}

type keyLock struct {
	token chan struct{} // full while the lock is held
	users int           // holders and waiters; guarded by keyLocks.mu
}

// lock acquires the named lock, or fails when ctx is done. To lock several keys, use [Store.lockKeys].
func (l *keyLocks) lock(ctx context.Context, name string) (unlock func(), err error) {
	k := l.join(name)
	select {
	case k.token <- struct{}{}:
	case <-ctx.Done():
		l.leave(name, k)
		return nil, ctx.Err()
	}

	return func() {
		<-k.token
		l.leave(name, k)
	}, nil
}

// join returns the named lock and increments its reference count.
func (l *keyLocks) join(name string) *keyLock {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.locks == nil {
		l.locks = make(map[string]*keyLock)
	}
	k := l.locks[name]
	if k == nil {
		k = &keyLock{token: make(chan struct{}, 1)}
		l.locks[name] = k
	}
	k.users++
	return k
}

// leave undoes join, discarding the lock once it is unreferenced.
func (l *keyLocks) leave(name string, k *keyLock) {
	l.mu.Lock()
	defer l.mu.Unlock()

	k.users--
	if k.users == 0 {
		delete(l.locks, name)
	}
}

// lockKey locks a key. The key "" locks the settings of the bucket.
func (s *Store) lockKey(ctx context.Context, bucket, key string) (unlock func(), err error) {
	return s.locks.lock(ctx, lockName(bucket, key))
}

func (s *Store) lockUpload(ctx context.Context, id string) (unlock func(), err error) {
	return s.locks.lock(ctx, "upload "+id)
}

// lockKeys locks the keys of several locations. It does so in sorted order, so that two callers cannot deadlock.
func (s *Store) lockKeys(ctx context.Context, locs ...location) (unlock func(), err error) {
	var names []string
	for _, loc := range locs {
		names = append(names, lockName(loc.bucket, loc.key))
	}
	slices.Sort(names)

	var held []func()
	unlockAll := func() {
		for _, unlock := range held {
			unlock()
		}
	}
	for _, name := range slices.Compact(names) {
		unlock, err := s.locks.lock(ctx, name)
		if err != nil {
			unlockAll()
			return nil, err
		}
		held = append(held, unlock)
	}
	return unlockAll, nil
}

func lockName(bucket, key string) string { return bucket + "/" + key }

func (s *Store) bucketLock(bucket string) *sync.RWMutex {
	l, _ := s.buckets.LoadOrStore(bucket, new(sync.RWMutex))
	return l.(*sync.RWMutex)
}

// pinBucket prevents the removal of a bucket until release is called.
func (s *Store) pinBucket(bucket string) (release func()) {
	lock := s.bucketLock(bucket)
	lock.RLock()
	return lock.RUnlock
}
