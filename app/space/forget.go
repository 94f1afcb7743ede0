package space

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/app/op"
	"coffer/app/targets"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/checkup"
	"coffer/machine/room"
	"coffer/upstream"
)

// ForgetOptions are the flags of "forget".
type ForgetOptions struct {
	From    catalog.Query // selects the target, and the machine whose backups expire
	FreeNow bool          // also prune, without the usual delay
	DryRun  bool
	Undo    bool // bring deleted backups back instead
	OldKey  bool // delete the backups that those with the new key have superseded
	Yes     bool // do not ask for consent
}

// ForgetResult is the output of "forget" with --json.
type ForgetResult struct {
	op.Outcome
	Targets []ForgetTargetResult `json:"targets"`
}

// ForgetTargetResult is the result of "forget" at one target.
type ForgetTargetResult struct {
	Target  string              `json:"target"`
	Deleted []catalog.ChangeSet `json:"deleted"`
	Kept    int                 `json:"kept"`
	Freed   int64               `json:"freed"` // bytes

	// Loss is set if the retention policy would have kept some of the deleted backups.
	Loss *room.Loss `json:"loss,omitempty"`

	gaps []report.Gap
}

// Forget deletes snapshots from each selected target, or undeletes them with --undo. Snapshot IDs differ from target
// to target, so the given IDs are reported as unknown only if no target has them.
func Forget(ctx context.Context, s *op.Session, m *machine.Machine, ids []string, o ForgetOptions) (*ForgetResult, error) {
	selected, err := targets.Select(m, o.From.Target)
	if err != nil {
		return nil, err
	}
	if o.OldKey && len(ids) > 0 {
		return nil, op.Usagef("--old-key takes no IDs")
	}

	// Without IDs, --undo applies to the targets at which another machine has deleted backups.
	if o.Undo && len(ids) == 0 {
		selected = slices.DeleteFunc(selected, func(t *machine.Target) bool { return len(checkup.DeletedBackups(t)) == 0 })
		if len(selected) == 0 {
			return nil, errhint.Do(op.Usagef("which backups?"),
				"Pass the IDs you used to delete them", action.Unforget.For("ID"))
		}
	}

	all := []ForgetTargetResult{}
	var unknown, failed error
	var without []string // targets that do not have these backups
	for _, t := range selected {
		result, err := forgetInTarget(ctx, s, t, ids, o)
		switch {
		case errors.Is(err, snapshot.ErrNoSnapshot):
			unknown = err
			without = append(without, t.Name)
		case errors.Is(err, upstream.ErrUnavailable) && t.Unplugged():
			text := fmt.Sprintf("nothing was deleted from %q because it %s", t.Name, op.OfflineReason(t))
			failed = errors.Join(failed, errhint.Reword(disk.ErrNotMounted, text))
		case err != nil:
			// One target does not stop the others.
			failed = errors.Join(failed, err)
		default:
			all = append(all, result)
			failed = errors.Join(failed, s.ReportGaps(result.gaps))
		}
	}

	if o.Undo {
		targets.Relink(ctx, s, m)
	} else if len(ids) == 0 && !o.OldKey {
		// Say why less has expired than the settings suggest.
		s.TellProblems(append(checkup.IgnoredSettings(m.Settings), checkup.UnconfirmedKeep(m)...))
	}

	switch {
	case len(all) == 0 && failed != nil:
		return nil, failed
	case len(all) == 0 && o.Undo:
		return nil, errhint.With(unknown, "Pass the ID you used to delete it. Its data is kept for only a few days.")
	case len(all) == 0:
		return nil, unknown
	case !o.Undo:
		for _, name := range without {
			s.Tell(ask.Warning, fmt.Sprintf("Nothing changed at %q: each target has its own IDs.", name),
				advice.Do("List them", action.ShowHistory.With(action.Target(name))))
		}
	}
	return &ForgetResult{Outcome: op.OutcomeFromError(failed), Targets: all}, failed
}

// forgetInTarget runs [Forget] on one target and reports the result. With --now, it also prunes and, if the target is
// full, suggests further deletions.
func forgetInTarget(
	ctx context.Context, s *op.Session, t *machine.Target, ids []string, o ForgetOptions,
) (r ForgetTargetResult, err error) {
	repos, err := t.Repositories().Writable(ctx)
	if err != nil {
		return r, err
	}

	switch {
	case o.OldKey:
		r, err = forgetOldKey(ctx, s, t, o)
	case len(ids) > 0:
		// The IDs belong to one repository.
		for _, repo := range repos {
			if err = forgetInRepo(ctx, s, t, repo, ids, o, &r); !errors.Is(err, snapshot.ErrNoSnapshot) {
				break
			}
		}
	default:
		for _, repo := range repos {
			err = errors.Join(err, tolerateNewerFormat(s, repo, forgetInRepo(ctx, s, t, repo, nil, o, &r)))
		}
	}
	r.Target = t.Name
	if err != nil || o.Undo {
		return r, err
	}

	verb := "deleted"
	if o.DryRun {
		verb = "would be deleted"
		for _, d := range r.Deleted {
			s.Say("%s  %s", op.FormatTime(d.Time), d.Folder)
		}
	}

	if o.FreeNow && !o.DryRun {
		freed, err := freeSpace(ctx, s, t, repos)
		r.Freed += freed.deleted
		r.gaps = append(r.gaps, freed.damageGaps(t)...)
		if _, renewErr := t.Immutability().Renew(ctx); renewErr != nil {
			err = errors.Join(err, renewErr)
		}
		if err != nil {
			return r, err
		}
	}

	// forgetOldKey has reported its own result, which lacks only the freed space.
	if !o.OldKey || o.FreeNow {
		s.Say("%s: %s %s, %s kept, %s freed.",
			t.Name, human.Count(len(r.Deleted), "backup"), verb, human.Count(r.Kept, "backup"), human.Size(r.Freed))
	}
	if r.Freed > 0 {
		s.TellProblems(checkup.Bucket(ctx, t))
	}
	if o.FreeNow && len(ids) == 0 && t.Space().Full() {
		s.Suggest(advice.Do(fmt.Sprintf("%q was full at the last backup. If you need more space", t.Name),
			action.MakeRoom.For(t.Name)))
	}
	return r, err
}

// tolerateNewerFormat downgrades a "newer format" error to a warning if repo's key is no longer in use. It returns nil in
// that case, and err otherwise. This keeps an attacker with the old key from blocking the command by faking a newer
// format.
func tolerateNewerFormat(s *op.Session, repo *machine.Repository, err error) error {
	if repo.Retired() && errors.Is(err, report.ErrVersion) {
		s.Warn("%q was left alone because it has backups from a newer coffer.", repo.Name)
		return nil
	}
	return err
}

// pruneTotals counts the bytes of the packs that a prune has deleted, and of the copies that it had to make first.
type pruneTotals struct {
	deleted, copied int64
	unerased        bool // data of deleted snapshots may remain; see [maintenance.PruneOptions.Erase]
	damaged         bool // it has found data damaged or missing
}

func (p pruneTotals) net() int64 { return p.deleted - p.copied }

func (p *pruneTotals) add(other pruneTotals) {
	p.deleted += other.deleted
	p.copied += other.copied
	p.unerased = p.unerased || other.unerased
	p.damaged = p.damaged || other.damaged
}

// damageGaps reports the damage that the prune has found on t, if any.
func (p pruneTotals) damageGaps(t *machine.Target) []report.Gap {
	if !p.damaged {
		return nil
	}
	var gaps []report.Gap
	for _, found := range checkup.Damage(t) {
		gaps = append(gaps, report.Gap{Kind: report.Damage, Text: found.Text, Hint: found.Hint})
	}
	return gaps
}

// freeSpace runs [pruneNow] under the maintenance lock.
func freeSpace(ctx context.Context, s *op.Session, t *machine.Target, repos []*machine.Repository) (pruneTotals, error) {
	lock, err := s.LockTarget(ctx, t, fmt.Sprintf("a prune of %q", t.Name))
	if err != nil {
		return pruneTotals{}, err
	}
	defer lock.Release()
	return pruneNow(ctx, s, lock, t, repos, maintenance.PruneOptions{})
}

// pruneNow immediately frees the space of deleted snapshots in repos. It returns the bytes freed, even on error. The
// options say what to erase.
func pruneNow(
	ctx context.Context, s *op.Session, lock *machine.MaintenanceLock, t *machine.Target, repos []*machine.Repository, o maintenance.PruneOptions,
) (freed pruneTotals, err error) {
	o.Immediate = true
	o.Waiting = func() (done func()) { return s.ShowWaitForSave(t) }
	o.WaitingForShare = func() (done func()) { return s.ShowWaitForShare(t) }
	for _, repo := range repos {
		meter := s.Meter(repo.Name)
		o.Progress = meter.Update
		report, err := lock.Prune(ctx, repo, o)
		freed.unerased = freed.unerased || err != nil || report.Unerased > 0
		freed.damaged = freed.damaged || len(report.Lost) > 0
		t.Parity().Protect(ctx) // for the packs that the prune has written
		meter.Stop()

		// This is not a failure, because the service frees the space later.
		if errors.Is(err, maintenance.ErrListsLate) {
			s.Say("%s: %v.", t.Name, err)
			break
		}
		if deleted := checkup.DeletedBackups(t); errors.Is(err, maintenance.ErrDeleted) && len(deleted) > 0 {
			err = errhint.Advise(maintenance.ErrDeleted, advice.Say(deleted[0].Text).Then(deleted[0].Hint))
		}
		if tolerateNewerFormat(s, repo, err) != nil {
			return freed, repo.Explain(err)
		}
		freed.deleted += report.RemovedBytes
		freed.copied += report.Uploaded
	}
	return freed, nil
}

// unforget brings back the deleted snapshots with the given IDs, or without IDs those that someone else has deleted.
func unforget(ctx context.Context, s *op.Session, t *machine.Target, repo *machine.Repository, ids []string) error {
	lock, err := s.LockTarget(ctx, t, "the undoing of a deletion")
	if err != nil {
		return err
	}
	defer lock.Release()

	back, err := lock.Undelete(ctx, repo, ids)
	if lost, _ := repo.DeletedByOthers(); err == nil && len(ids) == 0 && len(lost) > 0 {
		gone := fmt.Errorf("%s: %s cannot be brought back", repo.Name, human.Count(len(lost), "backup"))
		err = errhint.Do(gone, "To accept the loss", action.AcceptDeletion)
	}
	if len(back) == 0 {
		return err
	}

	var gaps []report.Gap
	if err != nil {
		gaps = append(gaps, op.GapFromError(report.Failed, err))
	}
	again := fmt.Sprintf("%s at %q again.", human.IsOrAre(len(back), "backup"), repo.Name)
	return s.ReportOutcome(again, again, gaps)
}

// forgetInRepo deletes snapshots in one repository, or undeletes them with --undo, and adds the result to r.
func forgetInRepo(
	ctx context.Context, s *op.Session, t *machine.Target, repo *machine.Repository, ids []string, o ForgetOptions, r *ForgetTargetResult,
) error {
	if o.Undo {
		return unforget(ctx, s, t, repo, ids)
	}
	if len(ids) == 0 && o.From.Host == "" {
		return expireInRepo(ctx, s, t, repo, o, r)
	}

	// Without IDs, apply the retention policy to the other machine. An empty policy keeps everything.
	selection := snapshot.ForgetOptions{IDs: ids}
	if len(ids) == 0 {
		var err error
		if selection, err = t.Machine.ExpiryOptions(ctx, repo, o.From.Host); err != nil {
			return repo.Explain(err)
		}
		if !selection.HasPolicy() {
			return nil
		}
	}
	report, err := repo.Select(ctx, selection)
	if err != nil {
		return repo.Explain(err)
	}

	unexpired, err := filterUnexpired(ctx, t.Machine, repo, report.Removed)
	if err != nil {
		return repo.Explain(err)
	}
	if len(unexpired) > 0 {
		title := fmt.Sprintf("Delete %s from %q?", human.Count(len(report.Removed), "backup"), t.Name)
		if r.Loss, err = confirmForget(ctx, s, t, title, unexpired, o); err != nil {
			return err
		}
	}
	if !o.DryRun && len(report.Removed) > 0 {
		report.Removed, err = deleteConfirmed(ctx, s, t, report.Removed, r, func(lock *machine.MaintenanceLock) ([]*snapshot.Snapshot, error) {
			return lock.Delete(ctx, repo, report.Removed)
		})
		if err != nil {
			return repo.Explain(err)
		}
	}

	r.Kept += len(report.Kept)

	// The other machine will notice that its backups are gone, and warn its user.
	if others := len(report.Removed) - len(repo.Own(report.Removed)); others > 0 && !o.DryRun && o.From.Host != "" {
		s.Suggest(advice.Do(o.From.Host+" will report this. To dismiss the report there", action.AcceptDeletion))
	}
	for _, snap := range report.Removed {
		r.Deleted = append(r.Deleted, catalog.Summarize(snap))
	}
	return nil
}

// expireInRepo applies the retention policy to this machine's snapshots in repo, and adds the result to r. That needs no
// confirmation, so the snapshots are chosen under the lock.
func expireInRepo(
	ctx context.Context, s *op.Session, t *machine.Target, repo *machine.Repository, o ForgetOptions, r *ForgetTargetResult,
) error {
	m := t.Machine
	var lock *machine.MaintenanceLock
	if !o.DryRun {
		var err error
		if lock, err = s.LockTarget(ctx, t, "the deletion of old backups"); err != nil {
			return err
		}
		defer lock.Release()
		m = lock.Machine()
	}

	retention, err := m.ExpiryOptions(ctx, repo, "")
	if err != nil {
		return repo.Explain(err)
	}
	if !retention.HasPolicy() {
		return nil
	}
	all, err := repo.Select(ctx, retention)
	if err != nil {
		return repo.Explain(err)
	}

	// Like the service, leave the folders alone that are no longer in the settings, since nothing pins their snapshots.
	expired, err := m.ExpiredByPolicy(ctx, repo)
	if err == nil && !o.DryRun {
		expired, err = lock.Delete(ctx, repo, expired)
	}
	if err != nil {
		return repo.Explain(err)
	}

	r.Kept += len(all.Kept) + len(all.Removed) - len(expired)
	for _, snap := range slices.SortedFunc(slices.Values(expired), snapshot.OldestFirst) {
		r.Deleted = append(r.Deleted, catalog.Summarize(snap))
	}
	return nil
}

// deleteConfirmed takes the maintenance lock and calls remove, which deletes those of the confirmed snapshots that still
// exist and returns them. The others become a gap in r.
func deleteConfirmed(
	ctx context.Context, s *op.Session, t *machine.Target, confirmed []*snapshot.Snapshot, r *ForgetTargetResult,
	remove func(*machine.MaintenanceLock) ([]*snapshot.Snapshot, error),
) ([]*snapshot.Snapshot, error) {
	lock, err := s.LockTarget(ctx, t, "the deletion of backups")
	if err != nil {
		return nil, err
	}
	defer lock.Release()

	deleted, err := remove(lock)
	if err == nil {
		r.gaps = append(r.gaps, overtakenGaps(t, len(confirmed)-len(deleted))...)
	}
	return deleted, err
}

// overtakenGaps reports that n snapshots on t were gone by the time they could be deleted. If a purge or a repair has
// rewritten them, the backups still exist under other IDs.
func overtakenGaps(t *machine.Target, n int) []report.Gap {
	if n == 0 {
		return nil
	}
	return []report.Gap{{
		Kind: report.Failed,
		Text: fmt.Sprintf("Another operation has deleted or rewritten %s on %q meanwhile.", human.Count(n, "chosen backup"), t.Name),
		Hint: advice.Do("See what is left", action.ShowHistory.With(action.Target(t.Name))),
	}}
}

// filterUnexpired returns those of the snapshots in repo that m's retention policy would not delete.
func filterUnexpired(
	ctx context.Context, m *machine.Machine, repo *machine.Repository, all []*snapshot.Snapshot,
) ([]*snapshot.Snapshot, error) {
	if len(all) == 0 {
		return nil, nil
	}
	expired, err := m.ExpiredByPolicy(ctx, repo)
	return slices.DeleteFunc(slices.Clone(all), func(s *snapshot.Snapshot) bool {
		return slices.ContainsFunc(expired, func(x *snapshot.Snapshot) bool { return x.ID == s.ID })
	}), err
}

// confirmForget shows what t loses with the snapshots, and returns that loss. Unless this is a dry run, it fails
// without the user's consent.
func confirmForget(
	ctx context.Context, s *op.Session, t *machine.Target, title string, snapshots []*snapshot.Snapshot, o ForgetOptions,
) (*room.Loss, error) {
	loss, err := room.AssessLoss(ctx, t, room.Deletion{Snapshots: snapshots})
	if err != nil {
		return nil, err
	}
	d := deletion{title: title, losses: []targetLoss{{t.Name, loss}}, notes: describeTags(snapshots)}
	if len(t.Machine.Alerts()) > 0 {
		d.notes = append(d.notes, "A ransomware alert is open, so these backups may have the only intact copies of your files.")
	}
	if len(t.Machine.Reminders()) > 0 {
		d.notes = append(d.notes, "If files are still damaged after your rewind, these backups may have their only intact copies.")
	}
	return &loss, confirmDeletion(ctx, s, o.Yes || o.DryRun, d)
}

// forgetOldKey deletes the snapshots on t that are encrypted with an old key and have been superseded by snapshots
// with the new key. It asks for confirmation unless o.Yes is set, and then explains which old snapshots were kept and
// why.
func forgetOldKey(ctx context.Context, s *op.Session, t *machine.Target, o ForgetOptions) (r ForgetTargetResult, err error) {
	old, err := catalog.FindOldKeySnapshots(ctx, t, o.From.Host)
	if err != nil {
		return r, err
	}

	count := human.Count(len(old.Replaced), "backup")
	if o.From.Host != "" {
		count += fmt.Sprintf(" of %q", o.From.Host)
	}
	if len(old.Replaced) > 0 {
		title := fmt.Sprintf("Delete %s with an old key from %q?", count, t.Name)
		if r.Loss, err = confirmForget(ctx, s, t, title, old.Replaced, o); err != nil {
			return r, err
		}
	}
	switch {
	case len(old.Replaced)+len(old.Unreplaced)+len(old.LastCopies)+old.Tagged+old.Pinned == 0 && o.From.Host == "":
		s.Say("%q has no backups with an old key.", t.Name)
	case len(old.Replaced) == 0:
		s.Say("Nothing was deleted from %q.", t.Name)
	case o.DryRun:
		s.Say("%s with an old key would be deleted from %q.", count, t.Name)
	default:
		old.Replaced, err = deleteConfirmed(ctx, s, t, old.Replaced, &r, func(lock *machine.MaintenanceLock) ([]*snapshot.Snapshot, error) {
			return old.Forget(ctx, lock)
		})
		if err != nil {
			return r, err
		}
		if !o.FreeNow && len(r.gaps) == 0 {
			s.Done("%s deleted from %q. The space will be freed within three days.", count, t.Name)
		}
	}

	for _, snap := range old.Replaced {
		r.Deleted = append(r.Deleted, catalog.Summarize(snap))
	}
	for host, n := range old.Unreplaced {
		r.Kept += n
		if !t.BackupKeys().UsesNewest() {
			s.TellPending("Kept: %s of %q, because %q does not have the new key yet.", human.Count(n, "backup"), host,
				t.Name)
			continue
		}
		s.TellPending("Kept on %q: %s of %q, which has not saved these folders with the new key.", t.Name,
			human.Count(n, "backup"), host)
		s.Suggest(advice.Do("If that computer is gone and you have its files back",
			action.ForgetOldKey.With(action.From(host))))
	}

	r.Kept += len(old.LastCopies)
	for _, c := range old.LastCopies {
		s.TellPending("Kept: the backup from %s, which has the last copy of %s.",
			op.FormatTime(c.Snapshot.Time), config.FolderName(c.Path))
		s.Suggest(advice.Do("If you no longer need that", action.Forget.For(c.Snapshot.ID)))
	}
	r.Kept += old.Tagged
	if old.Tagged > 0 {
		s.TellPending("Kept: %s that you have named.", human.Count(old.Tagged, "backup"))
	}
	r.Kept += old.Pinned
	if old.Pinned > 0 {
		s.TellPending("Kept: %s that you may need to recover deleted, encrypted or unmounted files.",
			human.Count(old.Pinned, "backup"))
	}
	return r, nil
}
