package objects

import (
	"context"
	"sync"
)

// keyLocks are locks by name. The zero value is ready. A name that nobody holds or waits for needs no memory.
type keyLocks struct {
	mu    sync.Mutex
	locks map[string]*keyLock
}

type keyLock struct {
	token chan struct{} // full while the lock is held
	users int           // holders and waiters; guarded by keyLocks.mu
}

// lock waits until nobody else holds name, or until ctx is done. To lock two keys, use [Store.lockBoth].
func (l *keyLocks) lock(ctx context.Context, name string) (unlock func(), err error) {
	l.mu.Lock()
	if l.locks == nil {
		l.locks = make(map[string]*keyLock)
	}
	k := l.locks[name]
	if k == nil {
		k = &keyLock{token: make(chan struct{}, 1)}
		l.locks[name] = k
	}
	k.users++
	l.mu.Unlock()
	leave := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if k.users--; k.users == 0 {
			delete(l.locks, name)
		}
	}
	select {
	case k.token <- struct{}{}:
		return func() { <-k.token; leave() }, nil
	case <-ctx.Done():
		leave()
		return nil, ctx.Err()
	}
}

// lockKey locks a key. The key "" locks the settings of the bucket.
func (s *Store) lockKey(ctx context.Context, bucket, key string) (unlock func(), err error) {
	return s.locks.lock(ctx, bucket+"/"+key)
}

func (s *Store) lockUpload(ctx context.Context, id string) (unlock func(), err error) {
	return s.locks.lock(ctx, "upload "+id)
}

// lockBoth locks two keys, always in the same order, so that copies in opposite directions do not wait for each
// other.
func (s *Store) lockBoth(ctx context.Context, a, b location) (unlock func(), err error) {
	if a.bucket == b.bucket && a.key == b.key {
		return s.lockKey(ctx, a.bucket, a.key)
	}
	if a.bucket+"/"+a.key > b.bucket+"/"+b.key {
		a, b = b, a
	}
	first, err := s.lockKey(ctx, a.bucket, a.key)
	if err != nil {
		return nil, err
	}
	second, err := s.lockKey(ctx, b.bucket, b.key)
	if err != nil {
		first()
		return nil, err
	}
	return func() { second(); first() }, nil
}

func (s *Store) bucketLock(bucket string) *sync.RWMutex {
	l, _ := s.buckets.LoadOrStore(bucket, new(sync.RWMutex))
	return l.(*sync.RWMutex)
}

// keepBucket prevents the removal of a bucket until done is called.
func (s *Store) keepBucket(bucket string) (done func()) {
	l := s.bucketLock(bucket)
	l.RLock()
	return l.RUnlock
}
