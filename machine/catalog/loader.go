package catalog

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"coffer/internal/errhint"
	"coffer/machine"
	"coffer/upstream"
)

// ErrPending means that a target has neither answered nor failed yet.
var ErrPending = errhint.Reword(upstream.ErrUnavailable, "it has not answered yet")

const (
	loaderWait    = 1500 * time.Millisecond // for a target that is not known to be slow
	maxLoaderWait = 10 * time.Second        // for one that is
	answerTTL     = 5 * time.Second         // how long an answer is reused, on top of the time that it took
)

// A Loader opens catalogs for a user who is waiting at a screen. It lists the targets in the background, independently of
// its callers, so an answer that comes too late for one call serves the next. Until then, the catalog has the target's
// snapshots from the local cache. A Loader is safe for concurrent use.
type Loader struct {
	ctx      context.Context
	answered func(t *machine.Target, err error)
	list     func(ctx context.Context, t *machine.Target, host string) (*Listing, error)

	mu       sync.Mutex
	requests map[listingKey]*listingRequest // the latest ones
	last     *loadedCatalog                 // nil once one of its answers has expired
}

type listingKey struct{ target, host string }

// listingRequest is one attempt to list a target. Its results are set before done is closed.
type listingRequest struct {
	target   *machine.Target
	version  uint64
	deadline time.Time // until which callers wait
	done     chan struct{}

	previous error // the result of the attempt before this one

	listing *Listing
	err     error
	took    time.Duration
	late    bool // it ended after the deadline
	expired bool
}

// listingState is what a caller has learned from a request.
type listingState struct {
	request  *listingRequest
	answered bool
	listing  *Listing
	err      error
}

type loadedCatalog struct {
	states  []listingState
	catalog *Catalog
}

// NewLoader returns a Loader that works until ctx is done. It calls answered with the result of each attempt to list a
// target, once that result is available to [Loader.Open].
func NewLoader(ctx context.Context, answered func(t *machine.Target, err error)) *Loader {
	return &Loader{ctx: ctx, answered: answered, list: listMachine, requests: make(map[listingKey]*listingRequest)}
}

// Open is like [Open] for the backups of the machine named host, or of m if host is "". The caller increases version
// whenever the backups may have changed. The catalog may be shared with other callers.
func (l *Loader) Open(ctx context.Context, m *machine.Machine, host string, version uint64) (*Catalog, error) {
	started := time.Now()
	targets := m.Targets()
	states := make([]listingState, len(targets))
	var waiting sync.WaitGroup
	for i, t := range targets {
		waiting.Go(func() { states[i] = l.await(ctx, t, host, version) })
	}
	waiting.Wait()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if cat := l.reuse(m, states); cat != nil {
		return cat, nil
	}

	q := Query{Host: host, Wait: loaderWait}
	found, errs := make([]*Listing, len(targets)), make([]error, len(targets))
	for i, s := range states {
		found[i], errs[i] = s.listing.clone(), s.err
	}
	fillFromCache(l.ctx, targets, q, found, errs)
	for i, s := range states {
		if found[i] != nil {
			found[i].Pending = !s.answered && s.request.previous == nil
		}
	}

	cat, err := assemble(l.ctx, m, q, started, targets, found, errs)
	if err != nil {
		return nil, err
	}
	l.keep(&loadedCatalog{states, cat})
	return cat, nil
}

// await returns the answer of t, or the reason why there is none yet.
func (l *Loader) await(ctx context.Context, t *machine.Target, host string, version uint64) listingState {
	for {
		r := l.request(t, host, version)
		select {
		case <-r.done:
		case <-time.After(time.Until(r.deadline)):
		case <-ctx.Done():
		}
		if state, final := l.stateOf(r, version); final {
			return state
		}
	}
}

// stateOf returns the state of r. It is final unless r has ended with an answer that is too old.
func (l *Loader) stateOf(r *listingRequest, version uint64) (state listingState, final bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case r.ended():
		return listingState{request: r, answered: true, listing: r.listing, err: r.err}, r.serves(version)
	case r.previous != nil: // a target that has failed stays offline until it answers
		return listingState{request: r, err: r.previous}, true
	}
	return listingState{request: r, err: fmt.Errorf("%s: %w", r.target.Name, ErrPending)}, true
}

// request returns the running or current request for t, and starts one if there is none.
func (l *Loader) request(t *machine.Target, host string, version uint64) *listingRequest {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := listingKey{t.Name, host}
	last := l.requests[key]
	if last != nil && last.target == t && (!last.ended() || last.serves(version)) {
		return last
	}

	r := &listingRequest{target: t, version: version, done: make(chan struct{})}
	wait := loaderWait
	switch {
	case last == nil || !last.ended():
	case isUnreachable(last.err):
		r.previous = last.err
	default:
		wait = min(wait+2*last.took, maxLoaderWait)
	}
	r.deadline = time.Now().Add(wait)
	l.requests[key] = r

	go func() {
		started := time.Now()
		listing, err := l.list(l.ctx, t, host)
		l.finish(r, listing, err, time.Since(started))
		if l.ctx.Err() == nil {
			l.answered(t, err)
		}
	}()
	return r
}

func (l *Loader) finish(r *listingRequest, listing *Listing, err error, took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r.err, r.took = err, took
	r.late = !time.Now().Before(r.deadline)
	ttl := answerTTL
	if err == nil {
		r.listing = listing
		ttl += min(took, maxLoaderWait)
	}
	close(r.done)

	// Listings can be large, so they do not stay in memory after the user has left.
	time.AfterFunc(ttl, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		r.listing, r.expired = nil, true
		l.last = nil
	})
}

func (r *listingRequest) ended() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// serves reports whether the answer of r is recent enough. A late one always is, or a slow target would never catch up
// with frequent changes.
func (r *listingRequest) serves(version uint64) bool {
	return !r.expired && (r.version >= version || r.late)
}

// reuse returns the last catalog if it was made from the same answers, and otherwise nil.
func (l *Loader) reuse(m *machine.Machine, states []listingState) *Catalog {
	l.mu.Lock()
	defer l.mu.Unlock()
	same := func(a, b listingState) bool { return a.request == b.request && a.answered == b.answered }
	if l.last == nil || l.last.catalog.Machine != m || !slices.EqualFunc(l.last.states, states, same) {
		return nil
	}
	return l.last.catalog
}

func (l *Loader) keep(c *loadedCatalog) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last = c
}

// clone returns a copy of l from which snapshots can be removed. l may be nil.
func (l *Listing) clone() *Listing {
	if l == nil {
		return nil
	}
	c := *l
	c.Snapshots = slices.Clone(l.Snapshots)
	return &c
}
