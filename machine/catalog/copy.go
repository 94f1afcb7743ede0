package catalog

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

// CopyResult is the result of [Copy].
type CopyResult struct {
	backup.ImportReport

	// Untrusted is the number of snapshots skipped as possible forgeries, because they use an older key but claim a
	// later time.
	Untrusted int

	// AfterTheft is the number of backups that were not copied because they arrived after a theft. It counts only
	// those from repositories that were opened without the state of this machine.
	AfterTheft int

	// Finished means that every readable and trusted snapshot was copied, so that an error is only about the others.
	Finished bool
}

// CopyTo copies the snapshots from the first other reachable target to t.
func CopyTo(ctx context.Context, lock *machine.MaintenanceLock, t *machine.Target, progress func(report.Progress)) (CopyResult, error) {
	to, err := t.Repositories().Active(ctx)
	if err != nil {
		return CopyResult{}, err
	}

	for _, other := range t.Machine.Targets() {
		if other == t {
			continue
		}
		if repos, err := other.Repositories().Writable(ctx); err == nil {
			return Copy(ctx, lock, repos, to, false, progress)
		}
	}
	return CopyResult{}, fmt.Errorf("no other target is online: %w", upstream.ErrUnavailable)
}

// TargetCopy copies the backups of one target to another. It keeps to the keys that they used when it was opened, so that a
// later run cannot store backups with a new key under the one that it has replaced.
type TargetCopy struct {
	from []*machine.Repository
	to   *backup.Repo
}

// OpenTargetCopy opens the repositories of both targets.
func OpenTargetCopy(ctx context.Context, from, to *machine.Target) (*TargetCopy, error) {
	repos, err := from.Repositories().Writable(ctx)
	if err != nil {
		return nil, from.Explain(err)
	}
	repo, err := to.Repositories().Active(ctx)
	if err != nil {
		return nil, to.Explain(err)
	}
	return &TargetCopy{from: repos, to: repo}, nil
}

// Run copies the backups that have not been copied before.
func (c *TargetCopy) Run(ctx context.Context, lock *machine.MaintenanceLock, progress func(report.Progress)) (CopyResult, error) {
	return Copy(ctx, lock, c.from, c.to, false, progress)
}

// Copy copies snapshots from one target's repositories, ordered newest key first, to another repository. The boolean
// also selects deleted snapshots whose data still exists. If some snapshots are damaged, Copy copies the rest and
// returns an error.
//
// It skips snapshots that may have been forged with an old key (see [removeUntrusted]), because re-encrypting them would make
// restores trust them. This check can miss a forgery, for example if the target still uses the old key or the attacker
// has deleted the new key's snapshots.
func Copy(
	ctx context.Context, lock *machine.MaintenanceLock, from []*machine.Repository, to *backup.Repo, forgotten bool,
	progress func(report.Progress),
) (CopyResult, error) {
	l, err := ListRepositories(nil, from,
		func(r *backup.Repo) ([]*snapshot.Snapshot, error) { return r.Originals(ctx, forgotten) })
	if err != nil {
		return CopyResult{}, fmt.Errorf("copying: %w", err)
	}
	for _, repo := range from {
		if repo.Active {
			l.activeRepo = repo.ID
		}
	}
	all := CopyResult{Untrusted: len(removeUntrusted(policy.AnyFolders, l))}

	// Filter with the state of the destination's machine, which vouches for the copies. The source repositories may
	// not know about a theft.
	trusted := to.WithoutForged(l.Snapshots)
	all.AfterTheft = len(l.Snapshots) - len(trusted)
	l.Snapshots = trusted

	var total int64
	for _, s := range l.Snapshots {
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
		result, err := lock.Import(ctx, repo, to, l.snapshotsIn(repo), withTotal)
		all.Add(result)
		if err != nil {
			return all, errors.Join(err, l.Err)
		}
	}
	all.Finished = !machine.IsInaccessible(l.Err) && !errors.Is(l.Err, report.ErrVersion)
	return all, l.Err
}
