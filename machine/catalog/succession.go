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
	"coffer/backup/snapshot"
	"coffer/machine"
	"coffer/seal"
)

// Unrestored is a predecessor's backup that no watermark covers, and that may therefore have files which this machine lacks.
// [snapshot.Succession] explains these terms with an example.
type Unrestored struct {
	choose.Gap
	Target       string             // that has the backup
	Forked       bool               // it has an earlier ID of this machine, which a clone, an old disk image or an attacker has used
	LastClean    *snapshot.Snapshot // if it has a ransomware alert, the target's last backup before that; may be nil
	StillRunning bool               // the predecessor made it after this machine had replaced it
}

// FindUnrestored returns the unrestored backups of m's folders, the last predecessor's first. It reads only the local
// cache, so it knows what the last listing of each target has shown.
//
// It returns one backup for each source, so that a dismissal applies only to what the user has been told about, and may
// uncover the next one.
func FindUnrestored(ctx context.Context, m *machine.Machine) ([]Unrestored, error) {
	all, err := allUnrestored(ctx, m)
	return slices.CompactFunc(all, func(a, b Unrestored) bool { return a.Other.Source == b.Other.Source }), err
}

// allUnrestored is like [FindUnrestored], but returns all unrestored backups, grouped by source.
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
		gaps := choose.Unrestored(self, source, earlier)
		slices.SortStableFunc(gaps, successorFirst)
		for _, g := range gaps {
			s := g.Other.Snapshot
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

// successorFirst puts a machine's backups before those of its predecessors, even if a predecessor has kept running and has
// newer ones. A restore reports them in that order, and a dismissal must apply to the backup that the user was told about.
func successorFirst(a, b choose.Gap) int {
	switch {
	case a.Other.Succeeds(b.Other.Snapshot):
		return -1
	case b.Other.Succeeds(a.Other.Snapshot):
		return 1
	}
	return 0
}

// inheritedSources returns the sources whose backups may be unrestored. Besides m's folders, these are the predecessor's
// folders that m has never backed up, as happens if the predecessor added one after the backup from which m took its settings.
// all must be sorted oldest first.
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

// InheritAlerts opens on this machine the ransomware alerts that are recorded in the predecessor's latest snapshots. Only a
// recovery that restores no files needs to call it, because a restore does the same.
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

// DismissUnrestored raises the watermarks to the results of [FindUnrestored] that match, and returns those.
func DismissUnrestored(ctx context.Context, m *machine.Machine, match func(Unrestored) bool) ([]Unrestored, error) {
	all, err := FindUnrestored(ctx, m)
	if err != nil {
		return nil, err
	}
	dismissed := slices.DeleteFunc(all, func(u Unrestored) bool { return !match(u) })
	if len(dismissed) == 0 {
		return nil, nil
	}

	var watermarks snapshot.Succession
	for _, u := range dismissed {
		watermarks = watermarks.With(u.Other.Snapshot)
	}
	return dismissed, m.LocalState().RaiseWatermarks(watermarks)
}

// snapshotPath returns the name of a local path inside b, which is "/" for the whole source even if that is a single file.
func snapshotPath(b choose.Backup, path string) string {
	if filepath.Clean(path) == b.LocalPath() {
		return "/"
	}
	name, _ := b.SnapshotPath(path)
	return name
}

// recordInherited runs after a restore. For each source of a predecessor that was restored in place, this machine takes over
// the predecessor's list of disks and its ransomware alert. A recovery also sets the watermarks, unless repeating it could
// bring back more files.
func (cat *Catalog) recordInherited(plan Plan, o RestoreOptions, done RestoreResult) (failed error) {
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
		if name != "/" {
			continue
		}

		failed = errors.Join(failed, journal.Inherit(p.Snapshot, p.inspection.OpenAlert()))
		if o.Recovery && !done.retryMayHelp() {
			failed = errors.Join(failed, cat.Machine.LocalState().RaiseWatermarks(cat.watermarksOf(p)))
		}
	}
	if failed != nil {
		return fmt.Errorf("recording what was restored: %w", failed)
	}
	return nil
}

// watermarksOf returns the watermarks to set after recovering p. They cover p's snapshot and all reachable ones of the same
// machine and source, since the recovery has already seen those, and reported any that have something better.
func (cat *Catalog) watermarksOf(p PlanEntry) (watermarks snapshot.Succession) {
	watermarks = watermarks.With(p.Snapshot)
	covered := make(map[choose.Lookup]bool) // only the last snapshot in each repository is ever reported
	for _, b := range slices.Backward(cat.candidates()) {
		if b.MachineID == p.Snapshot.MachineID && b.Source == p.Snapshot.Source && b.Offline == "" && !covered[b.Repo] {
			covered[b.Repo] = true
			watermarks = watermarks.With(b.Snapshot)
		}
	}
	if len(cat.OfflineUnlisted) == 0 {
		return watermarks
	}

	// An offline target may have something better even in an earlier snapshot. If a disk was not mounted on Friday, Friday's
	// snapshot carries its files over from Monday, while the offline target may have them from Wednesday. So lower the
	// watermark to Monday. The reachable snapshots after Monday are still covered, because their roots are in the watermark.
	i := slices.IndexFunc(watermarks, func(w snapshot.Watermark) bool {
		return w.MachineID == p.Snapshot.MachineID && w.Source == p.Snapshot.Source
	})
	for _, u := range p.Snapshot.Unread {
		if u.Reason != snapshot.Omitted && u.Order.Before(watermarks[i].Order) {
			watermarks[i].Order = u.Order
		}
	}
	return watermarks
}

// inherits reports whether the restore o puts p, a folder from a predecessor, back at its own path on this machine.
func (cat *Catalog) inherits(p PlanEntry, o RestoreOptions) bool {
	return o.To == "" && cat.Machine.ReadOnly == nil && p.selection.Backup.OnDisk() && cat.Machine.LocalState().Placeholder().Succeeds(p.Snapshot)
}

// isMounted reports whether a disk is mounted where the named directory of p's snapshot belongs on this machine.
func (p PlanEntry) isMounted(name string) bool {
	return isMountPoint(filepath.Join(p.selection.Backup.LocalDir, name))
}

// hasFiles reports whether the named directory of p's snapshot has any entries on this machine.
func (p PlanEntry) hasFiles(name string) bool {
	entries, err := os.ReadDir(filepath.Join(p.selection.Backup.LocalDir, name))
	return err == nil && len(entries) > 0
}
