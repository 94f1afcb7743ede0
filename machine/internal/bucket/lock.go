package bucket

import (
	"context"
	"maps"
	"slices"
	"time"
)

// The headers of an object's lock.
const (
	lockModeHeader  = "X-Amz-Object-Lock-Mode"
	lockUntilHeader = "X-Amz-Object-Lock-Retain-Until-Date"
	legalHoldHeader = "X-Amz-Object-Lock-Legal-Hold"
)

var lockHeaders = []string{lockModeHeader, lockUntilHeader, legalHoldHeader}

// withoutLock returns a copy of h that has no lock.
func (h headers) withoutLock() headers {
	h = maps.Clone(h)
	maps.DeleteFunc(h, func(name, _ string) bool { return slices.Contains(lockHeaders, name) })
	return h
}

// restorable returns the saved headers h without the parts of their lock that the gateway would refuse: all of it unless the
// bucket has Object Lock, and otherwise a retention that is over, or will be before the request arrives.
func (r *Restore) restorable(h headers) headers {
	if !r.HasObjectLock {
		return h.withoutLock()
	}
	if until, _ := time.Parse(time.RFC3339, h[lockUntilHeader]); time.Until(until) < time.Minute {
		delete(h, lockModeHeader)
		delete(h, lockUntilHeader)
	}
	return h
}

// writtenHash returns [version.hash] for an object that the restore has just stored with the headers h.
func (r *Restore) writtenHash(ctx context.Context, key, etag string, h headers) uint64 {
	// The bucket may have added its default retention. If the request fails, the object only looks changed.
	if r.HasObjectLock && h[lockModeHeader] == "" {
		if now, _ := r.client.head(ctx, key); now != nil {
			h[lockModeHeader] = now.headers[lockModeHeader]
			h[lockUntilHeader] = now.headers[lockUntilHeader]
		}
	}
	return hashOf(etag, h)
}

// Create creates the bucket with r.NewSettings, unless it exists. [Restore.Write] does so too.
func (r *Restore) Create(ctx context.Context) error {
	if err := r.client.create(ctx); err != nil {
		return err
	}
	r.client.exists = true
	if err := r.client.putSettings(ctx, r.NewSettings); err != nil {
		return err
	}
	r.NewSettings = nil
	return nil
}

// Reinstate applies one of r.Offered. Call it after [Restore.Write], so that rules and a default retention do not act on a half
// restored bucket. The owner must have turned on Object Lock before its configuration is reinstated.
func (r *Restore) Reinstate(ctx context.Context, s Setting) error {
	if err := r.client.putSettings(ctx, Settings{s: r.Offered[s]}); err != nil {
		return err
	}
	delete(r.Offered, s)
	return nil
}

// offer moves the settings that need the owner from saved to r.Offered, unless the bucket has its own in now.
func (r *Restore) offer(saved, now Settings) {
	r.HasObjectLock = now[ObjectLock] != ""
	r.HasRules = now[Lifecycle] != ""
	r.Offered = make(Settings)
	for _, s := range []Setting{ObjectLock, Lifecycle} {
		if saved[s] != "" && now[s] == "" {
			r.Offered[s] = saved[s]
			delete(saved, s)
		}
	}
}
