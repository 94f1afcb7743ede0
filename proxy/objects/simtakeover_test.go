package objects

import (
	"context"
	"strings"
	"sync"
	"time"

	"coffer/test/backendtest"
	"coffer/upstream"
)

// This file has the steps of the simulation in which a listing or the replica is out of date.

// drive is a backend whose listings can lag or take long.
type drive struct {
	upstream.ObjectBackend

	mu      sync.Mutex
	visible map[string]bool // the only names that listings show; nil: all

	// stall, unless it is nil, gets two values from the next listing of a whole store: one after it has read the names, and one
	// before it returns them.
	stall chan struct{}
}

func (d *drive) set(visible map[string]bool, stall chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.visible, d.stall = visible, stall
}

func (d *drive) EventuallyConsistent() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.visible != nil
}

// planListing returns the names that a listing may show, and its stall channel.
func (d *drive) planListing(prefix string) (visible map[string]bool, stall chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if isWholeStore := strings.Count(prefix, "/") == 2; isWholeStore {
		stall, d.stall = d.stall, nil
	}
	return d.visible, stall
}

func (d *drive) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	visible, stall := d.planListing(prefix)
	var listed []upstream.Info
	err := d.ObjectBackend.List(ctx, prefix, after, func(info upstream.Info) error {
		if visible == nil || visible[info.Name] {
			listed = append(listed, info)
		}
		return nil
	})
	if stall != nil {
		stall <- struct{}{}
		stall <- struct{}{}
	}
	for i := 0; i < len(listed) && err == nil; i++ {
		err = fn(listed[i])
	}
	return err
}

// serveDuringComparison lets clients change objects between the listing of a comparison and its other steps.
func (w *world) serveDuringComparison() {
	if !w.current.store.IsTakingOver() && w.rand.IntN(3) > 0 {
		w.stop(w.current, false)
		w.replaceGateway()
	}
	s := w.current.store
	w.log("start a comparison; takeover: ", s.IsTakingOver())

	// Bucket may have to wait for the comparison.
	for _, name := range []string{"plain", "versions"} {
		_, err := s.Bucket(name)
		w.must(err)
	}

	stall, done := make(chan struct{}), make(chan error, 1)
	w.drive.set(nil, stall)
	go func() {
		if s.IsTakingOver() {
			done <- s.AwaitTakeover(w.ctx)
		} else {
			done <- s.Compare(w.ctx, nil)
		}
	}()
	select {
	case <-stall:
	case err := <-done:
		w.fail("the comparison has ended without a listing: %v", err)
	}

	func() {
		defer func() { <-stall }()
		for range 3 {
			w.serveWithoutCrash()
		}
		w.checkObjects()
	}()
	w.must(<-done)
	w.log("end of the comparison")
}

func (w *world) serveWithoutCrash() {
	what, r := w.newObjectRequest()
	m := mishap(w.rand.IntN(int(crashAfter)))
	if w.rand.IntN(3) == 0 {
		w.current.link.plan(m, 1+w.rand.IntN(4), true)
	}
	err := r.send(w.current.store)
	w.heal(w.current)
	w.log(what, ": ", err, "; possible mishap ", m)
	r.record(err == nil)
}

// freezeListings hides all files that are written from now on.
func (w *world) freezeListings() {
	w.log("listings lag")
	w.lagged = true
	visible := make(map[string]bool)
	for _, name := range backendtest.List(w.t, w.target, "", "") {
		visible[name] = true
	}
	w.drive.set(visible, nil)
}

// lag hides new files from listings, during which another gateway takes over. It may give wrong answers until the files appear, but
// must do nothing that it cannot undo then.
func (w *world) lag() {
	w.resumePredecessor()
	w.must(w.current.store.Compare(w.ctx, nil))
	w.freezeListings()
	for range 3 {
		what, r := w.newObjectRequest()
		err := r.send(w.current.store)
		w.log(what, ": ", err)
		r.record(err == nil)
	}
	w.stop(w.current, w.rand.IntN(2) == 0)
	w.replaceGateway()

	s := w.current.store
	w.must(w.housekeeping()(s))
	w.log("give up: ", s.GiveUp(w.ctx))
	w.move()
	if w.current.store != s {
		w.fail("the objects were moved although the listing lacks some")
	}

	w.log("listings catch up")
	w.drive.set(nil, nil)
	w.must(s.Compare(w.ctx, nil))
}

// overlap lets the gateway serve clients after its successor has started to load the replica.
func (w *world) overlap() {
	old := w.current
	w.must(old.store.CheckEpoch(w.ctx))
	w.duringWait.Store(new(func() {
		next := w.current
		w.current = old
		for range 2 {
			w.serveWithoutCrash()
		}
		w.stop(old, false)
		w.current = next
	}))
	w.log("overlap")
	w.replaceGateway()
}

// expireTombstones writes the base that follows some weeks later. Afterwards, a deleted file can return, but one that the target
// still has must stay hidden.
func (w *world) expireTombstones() {
	s := w.current.store
	w.log("weeks pass")
	s.replica.cleanAt = time.Time{}
	w.must(s.Compare(w.ctx, nil))
	if s.replica.cleanAt.IsZero() {
		return
	}
	s.replica.cleanAt = s.replica.cleanAt.Add(2 * tombstoneLife)
	s.replica.broken = true
	w.attempt("store a base", func(s *Store) error {
		defer func() { s.replica.cleanAt = time.Time{} }()
		return s.compactReplica(w.ctx)
	}, func(bool) { w.forgetDeletions() })
}

func (w *world) forgetDeletions() {
	for _, n := range w.names {
		if e := w.expectation(n); e.states[absent] && len(w.filesOf(n)) == 0 {
			e.haunted = true
			if e.everLost || w.lagged || len(e.ghosts) > 0 {
				e.states[isLost] = true
			}
		}
	}
}
