package history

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
func fillFromCache(ctx context.Context, targets []*machine.Target, f From, found []*Listing, errs []error) {
	for i, t := range targets {
		silent := errors.Is(errs[i], upstream.ErrUnavailable) || errors.Is(errs[i], context.DeadlineExceeded)
		if found[i] != nil || !silent {
			continue
		}

		l, err := cachedListing(ctx, t, f.Host)
		if err == nil && f.Until != "" {
			err = l.dropAfter(f.Until)
		}
		if err == nil {
			found[i], errs[i] = l, nil
		}
	}
}

// offlineError returns the error of the unreachable target that has the snapshot f.Until according to the local cache, or
// nil. errs has the error of each target.
func offlineError(ctx context.Context, targets []*machine.Target, f From, errs []error) error {
	for i, t := range targets {
		if f.Until == "" || !errors.Is(errs[i], upstream.ErrUnavailable) {
			continue
		}
		if l, err := cachedListing(ctx, t, f.Host); err == nil && l.dropAfter(f.Until) == nil {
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
	l, err := Gather(t, repos, func(r *backup.Repo) ([]*snapshot.Snapshot, error) { return r.Remembered(ctx), nil })
	if err != nil {
		return nil, err
	}
	l.Away = true
	return l.selected(host)
}

// offlineTarget is what is known locally about an unreachable target.
type offlineTarget struct {
	name   string
	listed bool           // this machine has listed its backups before
	repos  []*backup.Repo // they read only the cache
}

// recallOffline loads what the local cache knows about unreachable targets into h, so that a restore can report whether
// they have newer files.
func (h *History) recallOffline(ctx context.Context) {
	for _, t := range h.Machine.Targets() {
		silent := slices.Contains(h.Silent, t.Name)
		away := slices.ContainsFunc(h.all, func(in *Listing) bool { return in.Target == t && in.Away })
		if silent || away {
			h.offline = append(h.offline, describeOffline(t))
		}
		if !silent {
			continue
		}

		// If the cache lacks backups that this machine has made, Uncached reports them.
		in, err := cachedListing(ctx, t, h.from.Host)
		if err == nil {
			h.cached = append(h.cached, in)
		}
	}

	// Cached snapshots can be doubtful too. Pass copies of the other listings so that the cache cannot affect them.
	judged := slices.Clone(h.cached)
	for _, in := range h.all {
		judged = append(judged, &Listing{Backups: slices.Clone(in.Backups), repoOf: in.repoOf, using: in.using})
	}
	setAside(policy.Overlap, judged...)
}

// describeOffline returns what the local cache knows about the unreachable target t. If the cache cannot be opened,
// the result is the same as for a target whose snapshots this machine has never listed.
func describeOffline(t *machine.Target) offlineTarget {
	offline := offlineTarget{name: t.Name}
	repos, err := t.Repositories().Cached()
	if err != nil {
		return offline
	}

	offline.listed = t.State().Using != seal.ID{}
	for _, r := range repos {
		offline.repos = append(offline.repos, r.Repo)
		offline.listed = offline.listed || r.SawAny()
	}
	return offline
}

// isCacheMiss reports whether err means that l's target is offline and the requested directory is not cached.
func (l *Listing) isCacheMiss(err error) bool {
	return l.Away && errors.Is(err, upstream.ErrUnavailable)
}
