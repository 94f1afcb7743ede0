package history

import (
	"context"
	"errors"
	"slices"
	"time"

	"coffer/backup"
	"coffer/backup/snapshot"
	"coffer/machine"
	"coffer/upstream"
)

// remember fills the gaps in found: it reads the backups at targets that did not answer from the cache of this machine.
func remember(ctx context.Context, targets []*machine.Target, host string, found []*History, errs []error) {
	for i, t := range targets {
		if found[i] != nil || !errors.Is(errs[i], upstream.ErrUnavailable) && !errors.Is(errs[i], context.DeadlineExceeded) {
			continue
		}
		if h, err := remembered(ctx, t, host); err == nil {
			found[i], errs[i] = h, nil
		}
	}
}

// remembered returns the backups of a target from the cache of this machine, without a request.
func remembered(ctx context.Context, t *machine.Target, host string) (*History, error) {
	repos, err := t.Cached()
	if err != nil {
		return nil, err
	}
	h, err := Gather(t, repos, func(r *backup.Repo) ([]*backup.Snapshot, error) { return r.Remembered(ctx), nil })
	if err != nil {
		return nil, err
	}
	h.Away = true
	return h.selected(host)
}

// forgot reports whether a read from the cache failed with err because the cache lacks the folder.
func (h *History) forgot(err error) bool { return h.Away && errors.Is(err, upstream.ErrUnavailable) }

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
