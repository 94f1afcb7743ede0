package setup

import (
	"context"
	"errors"
	"fmt"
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
	"coffer/upstream"
	"coffer/upstream/s3"
)

// After a theft, a recovery reads each versioned bucket as it was at that time, so nothing that the attacker has done
// there can affect the restore. Only when the files are back does it write to the bucket, in [Recovery.RollBack].

// AsOf returns a copy of the target t that reads a versioned bucket as it was at the given time. It returns t
// unchanged if t is not a versioned bucket, if the time is zero, or on error. The error satisfies [s3.IsDenied] if
// the access key may not query versioning.
func AsOf(ctx context.Context, t config.Target, at time.Time) (config.Target, error) {
	if at.IsZero() {
		return t, nil
	}
	versioned, err := machine.KeepsVersions(ctx, t)
	if versioned {
		t.AsOf = at
	}
	return t, err
}

// setBucketsAsOf switches each versioned bucket in the configuration to a read-only view from the time of the theft. See
// [AsOf].
func (r *Recovery) setBucketsAsOf(ctx context.Context, resolved *config.Settings) {
	for i, t := range resolved.Targets {
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		past, err := AsOf(ctx, t, r.stolenAt)
		cancel()

		switch {
		case s3.IsDenied(err):
			r.Gaps = append(r.Gaps, report.Gap{
				Kind: report.NoAccessKey,
				Text: fmt.Sprintf("The access key of %q cannot read earlier versions, "+
					"so backups that were deleted or overwritten there are not used.", t.Name),
				Hint: advice.Say("Use a key with s3:GetBucketVersioning, s3:ListBucketVersions and s3:GetObjectVersion."),
			})
		case err != nil:
			// If the bucket answers the next request after all, it must not show what the attacker has left.
			past.AsOf = r.stolenAt
		}
		resolved.Targets[i] = past
	}
}

// unchosenGaps warns, after a theft, of the backups on other targets that a restore would have used if it were not
// limited to the chosen one. They may be the user's, or backdated forgeries.
func (r *Recovery) unchosenGaps(ctx context.Context, last *snapshot.Snapshot, found []*catalog.Listing) (gaps []report.Gap) {
	chosen := found[0]
	ours := latestOfEach(chosen, last)
	for _, at := range slices.Concat(found[1:], r.listFormerAddresses(ctx)) {
		for _, s := range latestOfEach(at, last) {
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
				Hint: r.unchosenHint(at, s, slices.Contains(found, at)),
			})
		}
	}
	return gaps
}

// unchosenHint explains how to restore s from a target that the recovery after a theft did not use. known says whether the
// target is among those of the recovery's Machine.
func (r *Recovery) unchosenHint(at *catalog.Listing, s *snapshot.Snapshot, known bool) advice.Hint {
	const safe = "If the attacker could not write there"
	restore := action.RestoreBackup.For(s.Source, s.ID)
	isUnused := slices.ContainsFunc(r.UnusedTargets, func(t config.Target) bool { return t.Name == at.Target.Name })
	switch {
	case r.readOnly:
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
func (r *Recovery) rewrittenGaps(ctx context.Context, last *snapshot.Snapshot, at *catalog.Listing) []report.Gap {
	isMissed := func(s *snapshot.Snapshot) bool {
		supersedes := func(t *snapshot.Snapshot) bool {
			return t.Source == s.Source && t.SharesLineage(s) && !t.Order().Before(s.Order())
		}
		return r.isRewritten(s, last) && !slices.ContainsFunc(at.Snapshots, supersedes)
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
			"after %s.", at.Target.Name, human.When(r.stolenAt, time.Now())),
		Hint: r.laterAsOfHint(all.Snapshots, last),
	}}
}

// laterAsOfHint advises the user to recover again with a later --as-of time, so that snapshots rewritten after the theft
// are included. It suggests the earliest time that works. A later one could admit an attacker's snapshots, or new
// backups of the outdated files. See [Recovery.isRewritten].
func (r *Recovery) laterAsOfHint(all []*snapshot.Snapshot, last *snapshot.Snapshot) advice.Hint {
	changed := r.stolenAt
	for _, s := range all {
		if r.isRewritten(s, last) && s.UploadTime().After(changed) {
			changed = s.UploadTime()
		}
	}

	at := changed.Local().Format(time.DateTime)
	text := fmt.Sprintf("If you purged or repaired them yourself at %s, and nobody else had your key by then, start over", at)
	return advice.Do(text, action.TurnOff).Do("Then get the newer files", action.Recover.With(action.AsOf(at)))
}

// isRewritten reports whether s was made before the theft and has been rewritten, for example by a purge. It returns
// false if the two snapshots come from unrelated machines; see [snapshot.Snapshot.SharesLineage].
func (r *Recovery) isRewritten(s, last *snapshot.Snapshot) bool {
	return s.Generation > 0 && s.Time.Before(r.stolenAt) && s.SharesLineage(last)
}

// RollBack undoes an attacker's changes to the versioned buckets, so that earlier snapshots stay readable and new
// backups can follow. Call it after [Recovery.Replace] and the restore. If it returns an error, such as a network
// failure, the recovery can be restarted. Failures that a retry would not fix are added to r.Gaps instead.
func (r *Recovery) RollBack(ctx context.Context) error {
	if len(r.asOfListings) == 0 {
		return nil
	}
	live, err := prepare(r.file, r.settings)
	if err != nil {
		return err
	}

	for _, past := range r.asOfListings {
		t, err := live.Target(past.Target.Name)
		if err != nil {
			return err
		}
		err = r.rollBack(ctx, t, past)
		if errors.Is(err, upstream.ErrUnavailable) {
			return errhint.With(fmt.Errorf("repairing %q: %w", t.Name, err), "Run the same command again.")
		}
		if err != nil {
			r.addNotRecoveredGap(t.Name, err, advice.Do("With an access key that may delete, start over", action.TurnOff).
				Do("Then", action.Recover.With(action.AsOf("TIME"))))
		}
	}
	return ctx.Err()
}

// rollBack undoes an attacker's changes to the live bucket t and brings back the deleted snapshots. The past listing
// shows the same bucket as it was at the time of the theft.
func (r *Recovery) rollBack(ctx context.Context, t *machine.Target, past *catalog.Listing) error {
	if err := t.SaveID(past.Target.State().ID); err != nil {
		return err
	}
	if err := t.Immutability().RollBack(ctx, r.stolenAt); err != nil {
		return err
	}

	// Removing the attacker's objects needs the right to delete. Without it, reviving may still succeed.
	failed := t.Immutability().HideUndecryptable(ctx, r.stolenAt)
	repos, err := t.Repositories().Writable(ctx)
	if err != nil {
		return err
	}
	for _, repo := range repos {
		_, err := repo.DropForgedIndexes(ctx, r.stolenAt)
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

func (r *Recovery) addNotRecoveredGap(target string, err error, hint advice.Hint) {
	text := fmt.Sprintf("Some backups were deleted from %q and were not recovered: %s.", target, human.Line(err.Error()))
	r.Gaps = append(r.Gaps, report.Gap{Kind: report.Failed, Text: text, Hint: hint})
}
