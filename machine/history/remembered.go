package history

import (
	"context"
	"errors"
	"slices"
	"time"

	"coffer/backup"
	"coffer/backup/snapshot"
	"coffer/machine"
	"coffer/seal"
	"coffer/upstream"
)

// fillFromCache completes found and errs: for each target that did not answer, it reads the backups from the cache.
func fillFromCache(ctx context.Context, targets []*machine.Target, f From, found []*History, errs []error) {
	for i, t := range targets {
		silent := errors.Is(errs[i], upstream.ErrUnavailable) || errors.Is(errs[i], context.DeadlineExceeded)
		if found[i] != nil || !silent {
			continue
		}

		h, err := cachedHistory(ctx, t, f.Host)
		if err == nil && f.Until != "" {
			err = h.dropAfter(f.Until)
		}
		if err == nil {
			found[i], errs[i] = h, nil
		}
	}
}

// cachedHistory returns the backups of a target from the cache of this machine, without a request.
func cachedHistory(ctx context.Context, t *machine.Target, host string) (*History, error) {
	repos, err := t.Cached()
	if err != nil {
		return nil, err
	}
	h, err := Gather(t, repos, func(r *backup.Repo) ([]*snapshot.Snapshot, error) { return r.Remembered(ctx), nil })
	if err != nil {
		return nil, err
	}
	h.Away = true
	return h.selected(host)
}

// offlineTarget is a target that does not answer.
type offlineTarget struct {
	name   string
	listed bool           // this machine has listed its backups before
	repos  []*backup.Repo // they read only the cache
}

// recallOffline records the targets that do not answer in h.offline, and their cached backups in h.cached. So a restore
// can say whether these targets have newer files.
func (h *History) recallOffline(ctx context.Context) {
	for _, t := range h.Target.Machine.Targets() {
		silent := slices.Contains(h.Silent, t.Name)
		away := slices.ContainsFunc(h.all, func(in *History) bool { return in.Target == t && in.Away })
		if silent || away {
			h.offline = append(h.offline, describeOffline(t))
		}
		if !silent {
			continue
		}

		// If the cache lacks backups that this machine has made, Uncached reports them.
		in, err := cachedHistory(ctx, t, h.from.Host)
		if err == nil {
			h.cached = append(h.cached, in)
		}
	}

	// A cached backup may be doubtful, too. The copies keep the cache from changing the backups of the other targets.
	judged := slices.Clone(h.cached)
	for _, in := range h.all {
		judged = append(judged, &History{Backups: slices.Clone(in.Backups), repoOf: in.repoOf, using: in.using})
	}
	setAside(overlap, judged...)
}

// describeOffline returns what this machine remembers about t. If the cache cannot be opened, t counts as never listed.
func describeOffline(t *machine.Target) offlineTarget {
	offline := offlineTarget{name: t.Name}
	repos, err := t.Cached()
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

// isCacheMiss reports whether a read from the cache failed with err because the cache lacks the folder.
func (h *History) isCacheMiss(err error) bool {
	return h.Away && errors.Is(err, upstream.ErrUnavailable)
}

// Backups of a folder to two targets count as the same version if less time than sameRun is between them.
const sameRun = 10 * time.Minute

// same reports whether v and other, at two targets, have the same content. Folders count as
// the same if they were backed up at about the same time.
func (v *Version) same(other *Version) bool {
	if v.Entry.Dir() && other.Entry.Dir() {
		return v.Time.Sub(other.Time).Abs() < sameRun
	}
	return sameVersion(v.Entry, other.Entry)
}

// merge joins two lists of versions, which come from different targets. If both lists contain a version, merge keeps
// the one from the target that answers.
func merge(all, others []Version) []Version {
	known := len(all)
	for _, v := range others {
		i := slices.IndexFunc(all[:known], func(o Version) bool { return sameVersion(o.Entry, v.Entry) })
		switch {
		case i < 0:
			all = append(all, v)
		case all[i].In.Away && !v.In.Away:
			all[i] = v
		}
	}
	slices.SortStableFunc(all, func(a, b Version) int { return snapshot.OldestFirst(b.Backup, a.Backup) })
	return all
}
