package catalog

import (
	"context"
	"errors"
	"slices"

	"coffer/backup"
	"coffer/backup/policy"
	"coffer/backup/snapshot"
	"coffer/machine"
	"coffer/seal"
	"coffer/upstream"
)

// fillFromCache falls back to the local cache for each target that did not respond. If the cache has a listing for
// targets[i], it stores the listing in found[i] and clears errs[i].
func fillFromCache(ctx context.Context, targets []*machine.Target, q Query, found []*Listing, errs []error) {
	for i, t := range targets {
		if found[i] != nil || !isUnreachable(errs[i]) {
			continue
		}

		l, err := cachedListing(ctx, t, q.Host)
		if err == nil && q.UntilID != "" {
			err = l.dropAfter(q.UntilID)
		}
		if err == nil {
			found[i], errs[i] = l, nil
		}
	}
}

// isUnreachable reports whether err means that a target did not respond.
func isUnreachable(err error) bool {
	return errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded)
}

// offlineError returns the error of the unreachable target that has the snapshot q.UntilID according to the local cache, or
// nil. errs has the error of each target.
func offlineError(ctx context.Context, targets []*machine.Target, q Query, errs []error) error {
	for i, t := range targets {
		if q.UntilID == "" || !errors.Is(errs[i], upstream.ErrUnavailable) {
			continue
		}
		if l, err := cachedListing(ctx, t, q.Host); err == nil && l.dropAfter(q.UntilID) == nil {
			return errs[i]
		}
	}
	return nil
}

// cachedListing lists t's snapshots from the local cache, without contacting it.
func cachedListing(ctx context.Context, t *machine.Target, host string) (*Listing, error) {
	repos, err := t.Repositories().Cached()
	if err != nil {
		return nil, err
	}
	l, err := ListRepositories(t, repos, func(r *backup.Repo) ([]*snapshot.Snapshot, error) { return r.CachedSnapshots(ctx), nil })
	if err != nil {
		return nil, err
	}
	l.Offline = true
	return l.forMachine(host)
}

// CachedSnapshots returns the snapshots that q.Target and q.Host select, newest first, without contacting any target. It
// is meant for suggestions, so it leaves out whatever the local cache lacks or cannot read.
func CachedSnapshots(ctx context.Context, m *machine.Machine, q Query) (all []*snapshot.Snapshot) {
	for _, t := range m.Targets() {
		if q.Target != "" && q.Target != t.Name {
			continue
		}
		if l, err := cachedListing(ctx, t, q.Host); err == nil {
			all = append(all, l.Snapshots...)
		}
	}
	slices.SortFunc(all, snapshot.OldestFirst)
	slices.Reverse(all)
	return all
}

// offlineTarget is what is known locally about an unreachable target.
type offlineTarget struct {
	name   string
	listed bool           // this machine has listed its backups before
	repos  []*backup.Repo // they read only the cache
}

// hasUncachedAfter reports whether this machine has written a snapshot to t that is later than s and missing from the cache.
func (t offlineTarget) hasUncachedAfter(s *snapshot.Snapshot) bool {
	return slices.ContainsFunc(t.repos, func(r *backup.Repo) bool { return r.HasUncachedAfter(s) })
}

// loadOffline loads what the local cache knows about unreachable targets into cat, so that a restore can report whether
// they have newer files.
func (cat *Catalog) loadOffline(ctx context.Context) {
	for _, t := range cat.Machine.Targets() {
		unlisted := slices.Contains(cat.OfflineUnlisted, t.Name)
		fromCache := slices.ContainsFunc(cat.listings, func(in *Listing) bool { return in.Target == t && in.Offline })
		if unlisted || fromCache {
			cat.offline = append(cat.offline, describeOffline(t))
		}
		if !unlisted {
			continue
		}

		// If the cache lacks backups that this machine has made, Uncached reports them.
		in, err := cachedListing(ctx, t, cat.query.Host)
		if err == nil {
			cat.cachedListings = append(cat.cachedListings, in)
		}
	}

	// Cached snapshots can be untrusted too. Pass copies of the other listings so that the cache cannot affect them.
	judged := slices.Clone(cat.cachedListings)
	for _, in := range cat.listings {
		judged = append(judged, &Listing{Snapshots: slices.Clone(in.Snapshots), repoOf: in.repoOf, activeRepo: in.activeRepo})
	}
	removeUntrusted(policy.Overlap, judged...)
}

// describeOffline returns what the local cache knows about the unreachable target t. If the cache cannot be opened,
// the result is the same as for a target whose snapshots this machine has never listed.
func describeOffline(t *machine.Target) offlineTarget {
	offline := offlineTarget{name: t.Name}
	repos, err := t.Repositories().Cached()
	if err != nil {
		return offline
	}

	offline.listed = t.State().ActiveRepo != seal.ID{}
	for _, r := range repos {
		offline.repos = append(offline.repos, r.Repo)
		offline.listed = offline.listed || r.KnowsSnapshots()
	}
	return offline
}

// isCacheMiss reports whether err means that l's target is offline and the requested directory is not cached.
func (l *Listing) isCacheMiss(err error) bool {
	return l.Offline && errors.Is(err, upstream.ErrUnavailable)
}
