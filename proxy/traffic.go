package proxy

import (
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"coffer/internal/serve"
	"coffer/proxy/internal/s3"
)

// TrafficHours is the number of hours that [Traffic] covers.
const TrafficHours = 24

// Traffic describes the requests since the gateway has started. It leaves out those that the gateway's own
// process sends, because backups borrow the access keys of applications.
type Traffic struct {
	Since    time.Time
	Hours    []TrafficHour        // TrafficHours of them, which end with the current one
	LastUsed map[string]time.Time // by access key
	Refused  map[string]int64     // by existing bucket; see [TrafficHour.Refused]
}

// TrafficHour counts the requests that have ended within one hour.
type TrafficHour struct {
	Start          time.Time
	Requests       int64 // with a valid signature, or for a public object
	Failed         int64 // of those, through no fault of the client
	Refused        int64 // for lack of a valid signature or of a right
	Received, Sent int64 // bytes of the bodies

	CacheHits, CacheMisses int64 // downloads; both are 0 without a cache
}

// trafficCounter collects the [Traffic] in memory.
type trafficCounter struct {
	since time.Time

	mu       sync.Mutex
	hours    [TrafficHours]TrafficHour // a ring; see hourAt
	lastUsed map[string]time.Time
	refused  map[string]int64
}

func newTrafficCounter() *trafficCounter {
	return &trafficCounter{since: time.Now(), lastUsed: make(map[string]time.Time), refused: make(map[string]int64)}
}

// hourAt returns the counts of the hour that contains t, which replace those of an earlier day. The caller must hold c.mu.
func (c *trafficCounter) hourAt(t time.Time) *TrafficHour {
	start := t.Truncate(time.Hour)
	h := &c.hours[uint64(start.Unix()/3600)%TrafficHours]
	if !h.Start.Equal(start) {
		*h = TrafficHour{Start: start}
	}
	return h
}

// count records an answered request. bucket is "" unless it exists, and failure is nil if the request has succeeded.
func (c *trafficCounter) count(rq *request, bucket string, failure *s3.Error) {
	if serve.IsOwn(rq.Request) {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	h := c.hourAt(now)

	if failure != nil && failure.Status == http.StatusForbidden {
		h.Refused++
		if bucket != "" {
			c.refused[bucket]++
		}
	}
	if rq.deletedBucket(failure) {
		delete(c.refused, bucket)
	}
	if rq.accessKey != nil {
		c.lastUsed[rq.accessKey.ID] = now
	} else if !rq.public {
		return
	}

	h.Requests++
	h.Received += rq.response.body.received.Load()
	h.Sent += rq.response.sent
	if failure != nil && isOutage(failure) {
		h.Failed++
	}
	switch rq.cacheResult {
	case cacheHit:
		h.CacheHits++
	case cacheMiss:
		h.CacheMisses++
	}
}

// isOutage reports whether a working gateway would have answered the request.
func isOutage(failure *s3.Error) bool {
	return isOurFault(failure) || (failure.Status >= http.StatusInternalServerError && failure.Status != http.StatusNotImplemented)
}

func (c *trafficCounter) snapshot() Traffic {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := time.Now()
	t := Traffic{Since: c.since, LastUsed: maps.Clone(c.lastUsed), Refused: maps.Clone(c.refused)}
	for age := range time.Duration(TrafficHours) {
		t.Hours = append(t.Hours, *c.hourAt(now.Add(-age * time.Hour)))
	}
	slices.Reverse(t.Hours)
	return t
}

// Traffic returns the recent traffic of the gateway.
func (e *Endpoint) Traffic() Traffic { return e.traffic.snapshot() }
