package recovery

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup"
	"coffer/backup/change"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/setup"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// After a theft, a recovery reads each versioned bucket as it was at that time, so nothing that the attacker has done
// there can affect the restore. Only when the files are back does it write to the bucket, in [Takeover.Finish].

// setBucketsAsOf switches each versioned bucket in the configuration to a read-only view from the time of the theft. See
// [setup.AsOf].
func (p *planner) setBucketsAsOf(ctx context.Context, resolved *config.Settings) (gaps []report.Gap) {
	for i, t := range resolved.Targets {
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		past, err := setup.AsOf(ctx, t, p.StolenAt)
		cancel()

		switch {
		case s3.IsDenied(err):
			gaps = append(gaps, report.Gap{
				Kind: report.NoAccessKey,
				Text: fmt.Sprintf("The access key of %q cannot read earlier versions, "+
					"so backups that were deleted or overwritten there are not used.", t.Name),
				Hint: advice.Say("Use a key with s3:GetBucketVersioning, s3:ListBucketVersions and s3:GetObjectVersion."),
			})
		case err != nil:
			// If the bucket answers the next request after all, it must not show what the attacker has left.
			past.AsOf = p.StolenAt
		}
		resolved.Targets[i] = past
	}
	return gaps
}

// unchosenGaps warns, after a theft, of the backups on other targets that a restore would have used if it were not
// limited to the chosen one. They may be the user's, or backdated forgeries.
func (p *planner) unchosenGaps(ctx context.Context, plan *Plan) (gaps []report.Gap) {
	chosen := plan.listings[0]
	ours := latestOfEach(chosen, plan.last)
	for _, at := range slices.Concat(plan.listings[1:], p.listFormerAddresses(ctx)) {
		for _, s := range latestOfEach(at, plan.last) {
			makesRedundant := func(own *snapshot.Snapshot) bool {
				if own.Source != s.Source {
					return false
				}

				// A later backup of a successor lacks the files that the successor has not restored.
				builtOn := own.MachineID == s.MachineID || own.Succession.Covers(s)
				return (builtOn && snapshot.OldestFirst(s, own) < 0) || haveSameFiles(ctx, chosen, own, at, s)
			}
			if slices.ContainsFunc(ours, makesRedundant) {
				continue
			}
			gaps = append(gaps, report.Gap{
				Kind: report.Unconfirmed,
				Text: fmt.Sprintf("%q has a backup of %s from %s that may have newer files. It may be forged, so it was not used.",
					at.Target.Name, s.Source, human.When(s.Time, time.Now())),
				Hint: plan.unchosenHint(at, s, slices.Contains(plan.listings, at)),
			})
		}
	}
	return gaps
}

// unchosenHint explains how to restore s from a target that the recovery after a theft did not use. known says whether the
// target is among those of the recovery's Machine.
func (plan *Plan) unchosenHint(at *catalog.Listing, s *snapshot.Snapshot, known bool) advice.Hint {
	const safe = "If the attacker could not write there"
	restore := action.RestoreBackup.For(s.Source, s.ID)
	isUnused := slices.ContainsFunc(plan.UnusedTargets, func(t config.Target) bool { return t.Name == at.Target.Name })
	switch {
	case plan.readOnly:
		return advice.Say(safe + ", open that target instead.")
	case !known || isUnused:
		return advice.Do(safe+", add it", action.AddTarget).Do("Then", restore)
	}
	return advice.Do(safe, restore)
}

// latestOfEach returns the latest snapshot in l of each source and machine, newest first. It considers the machine
// that wrote last, its predecessors and its successors.
func latestOfEach(l *catalog.Listing, last *snapshot.Snapshot) (latest []*snapshot.Snapshot) {
	seen := make(map[[2]string]bool)
	for _, s := range slices.Backward(l.Snapshots) {
		key := [2]string{s.Source, s.MachineID}
		if !seen[key] && (s.Continues(last) || last.Continues(s)) {
			seen[key] = true
			latest = append(latest, s)
		}
	}
	return latest
}

// haveSameFiles reports whether the snapshots a and b, which are in the given listings, appear to have the same files.
// One backup run writes to each target at a slightly different time, which must not cause a warning.
func haveSameFiles(ctx context.Context, inA *catalog.Listing, a *snapshot.Snapshot, inB *catalog.Listing, b *snapshot.Snapshot) bool {
	summary, err := change.Compare(ctx, inA.Repo(a).Tree(a), inB.Repo(b).Tree(b), change.Options{})
	return err == nil && !summary.Differs()
}

// rewrittenGaps warns when a recovery after a theft will restore unexpectedly old files. This happens if the latest
// snapshots were rewritten after the theft, for example to purge a file. The recovery ignores such snapshots as
// possibly forged. at lists the target that the user chose.
func (p *planner) rewrittenGaps(ctx context.Context, last *snapshot.Snapshot, at *catalog.Listing) []report.Gap {
	isMissed := func(s *snapshot.Snapshot) bool {
		supersedes := func(other *snapshot.Snapshot) bool {
			return other.Source == s.Source && other.SharesLineage(s) && !other.Order().Before(s.Order())
		}
		return p.isRewritten(s, last) && !slices.ContainsFunc(at.Snapshots, supersedes)
	}

	all, err := catalog.ListRepositories(at.Target, at.Repos, func(repo *backup.Repo) ([]*snapshot.Snapshot, error) {
		return repo.Snapshots(ctx)
	})
	switch {
	case machine.IsInaccessible(err):
		return []report.Gap{listingGap(at.Target.Name, err, nil)}
	case err != nil || !slices.ContainsFunc(all.Snapshots, isMissed):
		return nil
	}
	return []report.Gap{{
		Kind: report.Unconfirmed,
		Text: fmt.Sprintf("Your files may be old: %q has newer backups, which are ignored because they were changed "+
			"after %s.", at.Target.Name, human.When(p.StolenAt, time.Now())),
		Hint: p.laterAsOfHint(all.Snapshots, last),
	}}
}

// laterAsOfHint advises the user to recover again with a later --as-of time, so that snapshots rewritten after the theft
// are included. It suggests the earliest time that works. A later one could admit an attacker's snapshots, or new
// backups of the outdated files. See [planner.isRewritten].
func (p *planner) laterAsOfHint(all []*snapshot.Snapshot, last *snapshot.Snapshot) advice.Hint {
	changed := p.StolenAt
	for _, s := range all {
		if p.isRewritten(s, last) && s.UploadTime().After(changed) {
			changed = s.UploadTime()
		}
	}

	at := changed.Local().Format(time.DateTime)
	text := fmt.Sprintf("If you purged or repaired them yourself at %s, and nobody else had your key by then, start over", at)
	return advice.Do(text, action.TurnOff).Do("Then get the newer files", action.Recover.With(action.AsOf(at)))
}

// isRewritten reports whether s was made before the theft and has been rewritten, for example by a purge. It returns
// false if the two snapshots come from unrelated machines; see [snapshot.Snapshot.SharesLineage].
func (p *planner) isRewritten(s, last *snapshot.Snapshot) bool {
	return s.Generation > 0 && s.Time.Before(p.StolenAt) && s.SharesLineage(last)
}

// rollBackBuckets undoes an attacker's changes to the versioned buckets, so that earlier snapshots stay readable and new
// backups can follow. Failures that a retry would not fix are gaps instead of an error.
func (t *Takeover) rollBackBuckets(ctx context.Context) (gaps []report.Gap, err error) {
	if len(t.pastBuckets) == 0 {
		return nil, nil
	}
	resolved, err := t.settings.Completed(filepath.Dir(t.search.file))
	if err != nil {
		return nil, err
	}
	live, err := setup.NewMachine(t.search.file, resolved)
	if err != nil {
		return nil, err
	}

	for _, past := range t.pastBuckets {
		bucket, err := live.Target(past.Target.Name)
		if err != nil {
			return nil, err
		}
		err = rollBack(ctx, bucket, past, t.search.StolenAt)
		if errors.Is(err, upstream.ErrUnavailable) {
			return nil, errhint.With(fmt.Errorf("repairing %q: %w", bucket.Name, err), "Run the same command again.")
		}
		if err != nil {
			startOver := advice.Do("With an access key that may delete, start over", action.TurnOff).
				Do("Then", action.Recover.With(action.AsOf("TIME")))
			gaps = append(gaps, notRecoveredGap(bucket.Name, err, startOver))
		}
	}
	return gaps, ctx.Err()
}

// rollBack undoes an attacker's changes to the live bucket t and brings back the deleted snapshots. The past listing
// shows the same bucket as it was at the time of the theft.
func rollBack(ctx context.Context, t *machine.Target, past *catalog.Listing, stolenAt time.Time) error {
	if err := t.SaveID(past.Target.State().ID); err != nil {
		return err
	}
	if err := t.Immutability().RollBack(ctx, stolenAt); err != nil {
		return err
	}

	// Removing the attacker's objects needs the right to delete. Without it, reviving may still succeed.
	failed := t.Immutability().HideUndecryptable(ctx, stolenAt)
	repos, err := t.Repositories().Writable(ctx)
	if err != nil {
		return err
	}
	for _, repo := range repos {
		_, err := repo.DropForgedIndexes(ctx, stolenAt)
		failed = errors.Join(failed, err, republish(ctx, repo, past))
	}
	return failed
}

// republish writes back the snapshots of this machine that an attacker deleted from repo. The listing says which
// snapshots should exist.
func republish(ctx context.Context, repo *machine.Repository, listing *catalog.Listing) error {
	own := slices.DeleteFunc(listing.Own(), func(s *snapshot.Snapshot) bool { return listing.Repo(s).ID != repo.ID })
	if len(own) == 0 {
		return nil
	}

	// The machine is not set up yet, so only a second recovery can hold the lock.
	lock, err := listing.Target.Machine.TryLockMaintenance("a recovery")
	if err != nil {
		return err
	}
	defer lock.Release()
	return lock.Republish(ctx, repo, own)
}

func notRecoveredGap(target string, err error, hint advice.Hint) report.Gap {
	text := fmt.Sprintf("Some backups were deleted from %q and were not fully recovered: %s.", target, human.Line(err.Error()))
	return report.Gap{Kind: report.Failed, Text: text, Hint: hint.Or(machine.HintOf(err))}
}
