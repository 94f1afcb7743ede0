package proxy

import (
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/singleflight"

	"coffer/proxy/objects"
)

const (
	// usageWait is how long [Endpoint.Usage] waits for a new count before it returns the previous one.
	usageWait = 200 * time.Millisecond

	// usagePause is the pause after a count, as a multiple of its duration. It limits counting to 1% of a processor.
	usagePause = 100
)

// usageCache holds the last count of the buckets' contents, because a count reads the whole index.
type usageCache struct {
	counting singleflight.Group
	last     atomic.Pointer[usageCount]
	overdue  atomic.Bool // somebody has waited in vain for the running count, so nobody else does
}

type usageCount struct {
	buckets map[string]objects.BucketUsage
	store   *objects.Store // only for comparison, since it may be closed
	commits uint64         // of the store, before the count
	expires time.Time
}

// Usage returns [objects.Store.Usage], which the caller must not modify, or nil before the first count has finished. If the
// index has changed, it counts again in the background, so the result can be minutes old if there are very many objects.
func (e *Endpoint) Usage() map[string]objects.BucketUsage {
	counted := e.usage.counting.DoChan("", func() (any, error) {
		e.ifOpen(e.countIfStale)
		e.usage.overdue.Store(false)
		return nil, nil
	})
	if !e.usage.overdue.Load() {
		select {
		case <-counted:
		case <-time.After(usageWait):
			e.usage.overdue.Store(true)
		}
	}

	if last := e.usage.last.Load(); last != nil {
		return last.buckets
	}
	return nil
}

func (e *Endpoint) countIfStale(s *objects.Store) {
	start := time.Now()
	commits := s.Commits()
	last := e.usage.last.Load()
	if last != nil && last.store == s && (last.commits == commits || start.Before(last.expires)) {
		return
	}

	buckets, err := s.Usage(e.shutdownCtx)
	if err != nil {
		// Either the gateway is stopping, or closeIfStale will replace the damaged index.
		e.log.Debug("counting the objects", zap.Error(err))
		return
	}

	// A count that nobody has to wait for long is simply repeated.
	count := &usageCount{buckets: buckets, store: s, commits: commits}
	if took := time.Since(start); took > usageWait/10 {
		count.expires = start.Add(usagePause * took)
	}
	e.usage.last.Store(count)
}
