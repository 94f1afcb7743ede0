package history

import (
	"context"
	"errors"
	"fmt"

	"coffer/backup"
	"coffer/backup/policy"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/machine"
	"coffer/upstream"
)

// Copied is the result of [Copy].
type Copied struct {
	backup.ImportReport

	// Doubtful is the number of snapshots skipped as possible forgeries, because they use an older key but claim a
	// later time.
	Doubtful int

	// AfterTheft is the number of backups that were not copied because they arrived after a theft. It counts only
	// those from repositories that were opened without the state of this machine.
	AfterTheft int

	// Finished means that every readable and trusted snapshot was copied, so that an error is only about the others.
	Finished bool
}

// CopyTo copies the snapshots from the first other reachable target to t.
func CopyTo(ctx context.Context, t *machine.Target, progress func(report.Progress)) (Copied, error) {
	to, err := t.Repositories().Active(ctx)
	if err != nil {
		return Copied{}, err
	}

	for _, other := range t.Machine.Targets() {
		if other == t {
			continue
		}
		if repos, err := other.Repositories().Writable(ctx); err == nil {
			return Copy(ctx, repos, to, false, progress)
		}
	}
	return Copied{}, fmt.Errorf("no other target is reachable: %w", upstream.ErrUnavailable)
}

// CopyTarget copies the backups of one target to another, except those that were copied before.
func CopyTarget(ctx context.Context, from, to *machine.Target, progress func(report.Progress)) (Copied, error) {
	repos, err := from.Repositories().Writable(ctx)
	if err != nil {
		return Copied{}, from.Explain(err)
	}
	repo, err := to.Repositories().Active(ctx)
	if err != nil {
		return Copied{}, to.Explain(err)
	}
	return Copy(ctx, repos, repo, false, progress)
}

// Copy copies snapshots from one target's repositories, ordered newest key first, to another repository. The boolean
// also selects deleted snapshots whose data still exists. If some snapshots are damaged, Copy copies the rest and
// returns an error.
//
// It skips snapshots that may have been forged with an old key (see [setAside]), because re-encrypting them would make
// restores trust them. This check can miss a forgery, for example if the target still uses the old key or the attacker
// has deleted the new key's snapshots.
func Copy(
	ctx context.Context, from []*machine.Repository, to *backup.Repo, forgotten bool, progress func(report.Progress),
) (Copied, error) {
	l, err := Gather(nil, from,
		func(r *backup.Repo) ([]*snapshot.Snapshot, error) { return r.Originals(ctx, forgotten) })
	if err != nil {
		return Copied{}, fmt.Errorf("copying: %w", err)
	}
	for _, repo := range from {
		if repo.InUse {
			l.using = repo.ID
		}
	}
	all := Copied{Doubtful: len(setAside(policy.AnyFolders, l))}

	// Filter with the state of the destination's machine, which vouches for the copies. The source repositories may
	// not know about a theft.
	honest := to.WithoutForged(l.Backups)
	all.AfterTheft = len(l.Backups) - len(honest)
	l.Backups = honest

	var total int64
	for _, s := range l.Backups {
		total += s.Stats.Bytes
	}
	withTotal := func(p report.Progress) {
		p.Phase = "copying"
		p.Bytes += all.Bytes
		p.AllBytes = total
		if progress != nil {
			progress(p)
		}
	}

	// Import keeps only one snapshot per origin, and an attacker can claim any origin, so finish the newer keys
	// before starting on an older one.
	for _, repo := range from {
		result, err := backup.Import(ctx, repo.Catalog, to.Catalog, l.backupsIn(repo), withTotal)
		all.Add(result)
		if err != nil {
			return all, errors.Join(err, l.Problem)
		}
	}
	all.Finished = !machine.Unreadable(l.Problem) && !errors.Is(l.Problem, report.ErrVersion)
	return all, l.Problem
}
