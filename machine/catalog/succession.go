package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup"
	"coffer/backup/change"
	"coffer/backup/choose"
	"coffer/backup/policy"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/machine"
	"coffer/seal"
)

// Unrestored is a backup that may have files which this machine lacks, because its predecessor made it and the user has
// neither restored nor declined it.
type Unrestored struct {
	choose.Gap
	Target       string             // that has the backup
	Forked       bool               // it is really from a clone or an earlier state of this machine, or from an attacker
	LastClean    *snapshot.Snapshot // if it has a ransomware alert, the target's last backup before that; may be nil
	StillRunning bool               // the predecessor made it after this machine had replaced it
}

// FindUnrestored returns the unrestored backups of m's folders, the last predecessor's first. It reads only the local
// cache, so it knows what the last listing of each target has shown.
//
// For each path, it returns those of one predecessor at a time, so that declining them leaves an earlier one's open. It
// leaves out a part of a folder for as long as the whole folder is unrestored, because nothing can settle it until then.
func FindUnrestored(ctx context.Context, m *machine.Machine) (open []Unrestored, err error) {
	all, err := allUnrestored(ctx, m)
	for _, u := range all {
		if !slices.ContainsFunc(open, u.isPartOf) {
			open = append(open, u)
		}
	}
	return open, err
}

// isPartOf reports whether whole is all of a source, and u is a path inside that source from the same machine.
func (u Unrestored) isPartOf(whole Unrestored) bool {
	sameSeries := u.Other.MachineID == whole.Other.MachineID && u.Other.Source == whole.Other.Source
	return sameSeries && whole.Path == whole.Other.LocalPath() && u.Path != whole.Path
}

// allUnrestored is like [FindUnrestored], but includes the parts of unrestored folders.
func allUnrestored(ctx context.Context, m *machine.Machine) (all []Unrestored, err error) {
	self := m.LocalState().Placeholder()
	if self.Predecessor() == "" {
		return nil, nil
	}
	listings, err := trustedListings(ctx, m, self)
	if len(listings) == 0 {
		return nil, err
	}

	full := MergeListings(listings)
	var earlier []choose.Backup
	for _, s := range full.Snapshots {
		if self.Succeeds(s) {
			earlier = append(earlier, full.candidate(s))
		}
	}
	for _, source := range inheritedSources(m, self, full.Snapshots) {
		gaps := choose.Unrestored(ctx, self, source, earlier)
		slices.SortStableFunc(gaps, successorFirst)
		for _, g := range gaps {
			s := g.Other.Snapshot
			if slices.ContainsFunc(all, func(u Unrestored) bool { return u.Path == g.Path && u.Other.MachineID != s.MachineID }) {
				continue
			}

			in := listings[slices.IndexFunc(listings, func(l *Listing) bool { return l.Repo(s) != nil })]
			all = append(all, Unrestored{
				Gap:          g,
				Target:       in.Target.Name,
				Forked:       self.Succession.Forked(s),
				LastClean:    in.beforeAlert(s),
				StillRunning: len(in.Repo(s).Own([]*snapshot.Snapshot{s})) == 0,
			})
		}
	}
	return all, err
}

// successorFirst orders backups by their machines, the latest replacement first, even if an earlier machine has saved more
// since. A restore reports them in that order, and a dismissal must apply to the backup that the user was told about.
func successorFirst(a, b choose.Gap) int {
	switch {
	case a.Other.Succeeds(b.Other.Snapshot):
		return -1
	case b.Other.Succeeds(a.Other.Snapshot):
		return 1
	}
	return 0
}

// inheritedSources returns m's folders, followed by those of its predecessor that m has never had, because it took its
// settings from an older backup. all must be sorted oldest first.
func inheritedSources(m *machine.Machine, self *snapshot.Snapshot, all []*snapshot.Snapshot) (sources []string) {
	for _, f := range m.Settings.Folders {
		sources = append(sources, f.Name)
	}
	for _, s := range slices.Backward(all) {
		if !self.Succeeds(s) {
			continue
		}
		for _, source := range s.Sources {
			had := func(own *snapshot.Snapshot) bool { return own.MachineID == self.MachineID && own.ListsSource(source) }
			if !slices.Contains(sources, source) && !slices.ContainsFunc(all, had) {
				sources = append(sources, source)
			}
		}
		break
	}
	return sources
}

// beforeAlert returns the last complete snapshot in l from before the attack that s reports, or nil.
func (l *Listing) beforeAlert(s *snapshot.Snapshot) *snapshot.Snapshot {
	if s.Alert == nil {
		return nil
	}
	for _, b := range slices.Backward(l.Snapshots) {
		if b.MachineID == s.MachineID && b.Source == s.Source && !b.Incomplete && !b.Order().After(s.Alert.BeforeOrder) {
			return b
		}
	}
	return nil
}

// FillSource returns the backup from which to take the files that this machine lacks.
func (u Unrestored) FillSource() *snapshot.Snapshot { return cmp.Or(u.LastClean, u.Other.Snapshot) }

// LastOfPredecessors returns the newest cached snapshot that any of m's predecessors has made, or nil.
func LastOfPredecessors(ctx context.Context, m *machine.Machine) (*snapshot.Snapshot, error) {
	self := m.LocalState().Placeholder()
	listings, err := trustedListings(ctx, m, self)
	if len(listings) == 0 {
		return nil, err
	}
	for _, s := range slices.Backward(MergeListings(listings).Snapshots) {
		if self.Succeeds(s) {
			return s, err
		}
	}
	return nil, err
}

// InheritAlerts opens the ransomware alerts that the current snapshots of a predecessor state. A recovery that restores no
// files calls it, whereas a restore does this itself.
func (cat *Catalog) InheritAlerts() (failed error) {
	for _, b := range cat.Current(time.Time{}) {
		failed = errors.Join(failed, cat.Machine.Journal().Inherit(b.Snapshot, change.AlertOf(b.Snapshot)))
	}
	return failed
}

// trustedListings returns the cached snapshots that a restore would trust, plus those that a predecessor has made since
// it was replaced, unless it was stolen or has an old key. The listings that could be read accompany an error.
func trustedListings(ctx context.Context, m *machine.Machine, self *snapshot.Snapshot) (all []*Listing, failed error) {
	for _, t := range m.Targets() {
		if t.State().ID == (seal.ID{}) {
			continue
		}
		repos, err := t.Repositories().Cached()
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("reading the cache of %q: %w", t.Name, err))
			continue
		}

		// Gather fails only if the listing does.
		l, _ := ListRepositories(t, repos, func(r *backup.Repo) ([]*snapshot.Snapshot, error) { return r.CachedSnapshots(ctx), nil })
		l.activeRepo = t.State().ActiveRepo
		trusted := l.Own()
		for _, s := range l.Snapshots {
			later := self.Succeeds(s) && !self.Continues(s) && !self.ListsAsStolen(s)
			if later && !l.Repo(s).Retired() {
				trusted = append(trusted, s)
			}
		}
		l.Snapshots = slices.SortedFunc(slices.Values(trusted), snapshot.OldestFirst)
		all = append(all, l)
	}
	removeUnchosen(all)
	removeUntrusted(policy.Overlap, all...)
	return all, failed
}

// Decline records that the user does not want the unrestored backups that match, and returns them.
func Decline(ctx context.Context, m *machine.Machine, match func(Unrestored) bool) (declined []Unrestored, err error) {
	all, err := FindUnrestored(ctx, m)
	if err != nil {
		return nil, err
	}
	declined = slices.DeleteFunc(all, func(u Unrestored) bool { return !match(u) })
	if len(declined) == 0 {
		return nil, nil
	}

	return declined, m.LocalState().Settle("", func(settled snapshot.Succession) snapshot.Succession {
		for _, u := range declined {
			if u.Path == u.Other.LocalPath() {
				settled = settled.WithAll(u.Other.Snapshot)
			} else {
				settled = settle(settled, u.Gap)
			}
		}
		return settled
	})
}

// settle adds the backup of g, a result of [choose.Unrestored], to what is settled.
func settle(settled snapshot.Succession, g choose.Gap) snapshot.Succession {
	return settled.With(g.Other.Snapshot, snapshotPath(g.Other, g.Path))
}

// snapshotPath returns the name of a local path inside b, which is "/" for the whole source even if that is a single file.
func snapshotPath(b choose.Backup, path string) string {
	if filepath.Clean(path) == b.LocalPath() {
		return "/"
	}
	name, _ := b.SnapshotPath(path)
	return name
}

// recordInherited takes over what a predecessor knew about the entries that have been restored in place: which of its own
// predecessors it had dealt with, where it had disks, and its ransomware alerts.
func (cat *Catalog) recordInherited(ctx context.Context, plan Plan, o RestoreOptions, done RestoreResult) (failed error) {
	journal := cat.Machine.Journal()
	for _, p := range slices.Concat(plan.Entries, plan.skippedSystem) {
		if !cat.inherits(p, o) {
			continue
		}

		name := snapshotPath(p.selection.Backup, p.Path)
		isRestored := func(dir string) bool {
			return cat.Machine.LocalState().Placeholder().Succession.Has(p.Snapshot) && p.hasFiles(dir)
		}
		failed = errors.Join(failed, journal.InheritDisks(p.Snapshot, name, p.isMounted, isRestored))
		if name == "/" {
			failed = errors.Join(failed, journal.Inherit(p.Snapshot, p.inspection.OpenAlert()))
		}
		if done.hasAllOf(p, o) {
			failed = errors.Join(failed, cat.recordRestored(ctx, p, name, o, done))
		}
	}
	if failed != nil {
		return fmt.Errorf("recording what was restored: %w", failed)
	}
	return nil
}

// hasAllOf reports whether an in-place restore has brought back all that it can of p. With --missing, the user has chosen to
// keep the files that differ, unless the predecessor has changed them too.
func (r *RestoreResult) hasAllOf(p PlanEntry, o RestoreOptions) bool {
	// A path may have been resolved or renamed, so one that belongs to no entry counts for all.
	belongs := func(path string) bool {
		name, inside := p.selection.Backup.SnapshotPath(filepath.FromSlash(path))
		return !choose.Within(o.Path, filepath.FromSlash(path)) || (inside && !p.Skips(name, true))
	}
	if o.Missing && slices.ContainsFunc(slices.Concat(r.Comparison.Skipped.Paths, r.Comparison.changedByPredecessor.Paths), belongs) {
		return false
	}
	return !slices.ContainsFunc(r.Failed, func(f report.FileError) bool {
		return f.Cause != report.CauseNeverSaved && belongs(f.Path)
	})
}

// inherits reports whether a restore puts the files of a predecessor in place with p.
func (cat *Catalog) inherits(p PlanEntry, o RestoreOptions) bool {
	return o.To == "" && cat.Machine.ReadOnly == nil && p.selection.Backup.OnDisk() && cat.Machine.LocalState().Placeholder().Succeeds(p.Snapshot)
}

// isMounted reports whether a disk is mounted where the named directory of p's snapshot belongs on this machine.
func (p PlanEntry) isMounted(name string) bool {
	return isMountPoint(filepath.Join(p.selection.Backup.LocalDir, name))
}

// declinesLaterSnapshots reports whether the user has chosen an earlier backup of p's whole source over the later ones.
func (cat *Catalog) declinesLaterSnapshots(p PlanEntry, o RestoreOptions) bool {
	return !o.Missing && (!o.At.IsZero() || cat.query.UntilID != "") && snapshotPath(p.selection.Backup, p.Path) == "/"
}

// hasFiles reports whether the named directory of p's snapshot has any entries on this machine.
func (p PlanEntry) hasFiles(name string) bool {
	entries, err := os.ReadDir(filepath.Join(p.selection.Backup.LocalDir, name))
	return err == nil && len(entries) > 0
}

// recordRestored adds the named path of p's snapshot to what is settled, until [Undo] reverts that.
//
// A restore also settles the same machine's other backups of that path within reach, if they have nothing more to
// offer. By choosing an earlier backup, the user declines the later ones, and so does filling in from one before an attack,
// but only if their later work has been restored.
func (cat *Catalog) recordRestored(ctx context.Context, p PlanEntry, name string, o RestoreOptions, done RestoreResult) error {
	others := slices.DeleteFunc(cat.onlineCandidates(ctx), func(b choose.Backup) bool { return b.MachineID != p.Snapshot.MachineID })
	declines := cat.declinesLaterSnapshots(p, o)

	self := cat.Machine.LocalState().Placeholder()
	self.Succession = self.Succession.With(p.Snapshot, name)
	var also []choose.Gap
	for range len(others) {
		gaps := slices.DeleteFunc(choose.Unrestored(ctx, self, p.Snapshot.Source, others), func(g choose.Gap) bool {
			if name != "/" && !choose.Within(p.Path, g.Path) {
				return true
			}
			beforeAttack := g.Other.Alert != nil && !p.Snapshot.Order().After(g.Other.Alert.BeforeOrder)
			declined := beforeAttack || (declines && g.Other.Order().After(p.Snapshot.Order()))
			hasItsWork := slices.Contains(done.searchedIDs, g.Other.ID) && !done.lacksLaterWork
			return (!declined || !hasItsWork) && !p.selection.Supersedes(ctx, g)
		})
		if len(gaps) == 0 {
			break
		}

		// Settling one backup may uncover another.
		also = append(also, gaps[0])
		self.Succession = settle(self.Succession, gaps[0])
	}

	return cat.Machine.LocalState().Settle(restore.UndoID(undoFile(cat.Machine)), func(settled snapshot.Succession) snapshot.Succession {
		settled = settled.With(p.Snapshot, name)
		for _, g := range also {
			settled = settle(settled, g)
		}
		return settled
	})
}

// onlineCandidates returns the snapshots of cat's machine on all targets that respond, even if cat is limited to some of them.
func (cat *Catalog) onlineCandidates(ctx context.Context) []choose.Backup {
	if cat.query.Target+cat.query.UntilID != "" {
		full, err := Open(ctx, cat.Machine, Query{Host: cat.query.Host})
		if err != nil {
			return nil // so nothing is declined
		}
		cat = full
	}
	return slices.DeleteFunc(cat.candidates(), func(b choose.Backup) bool { return b.Offline != "" })
}
