package catalog

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/choose"
	"coffer/backup/policy"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/machine"
)

// mayHide reports whether a listing error may have hidden a snapshot newer than s.
//
// Unlike [snapshot.MayHide], it ignores [report.ErrVersion] from a retired repository whose key is older than that of
// s. Otherwise an attacker with the old key could cause a permanent warning. Restores would not trust a newer snapshot
// there anyway (see [removeUntrusted]).
func (cat *Catalog) mayHide(problem error, s *snapshot.Snapshot) bool {
	switch e := problem.(type) {
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), func(part error) bool { return cat.mayHide(part, s) })
	case *listError:
		hasNewerKey := func(at *Listing) bool { return at.Repo(s) != nil && at.Repo(s).KeyAge < e.repo.KeyAge }
		outranked := e.repo.Retired() && !s.Incomplete && slices.ContainsFunc(cat.listings, hasNewerKey)
		if outranked && errors.Is(e, report.ErrVersion) {
			return false
		}
	}
	return snapshot.MayHide(problem, s)
}

// removeUntrusted removes possibly forged snapshots from the listings and returns them, oldest first. See
// [policy.SplitUntrusted].
func removeUntrusted(rivals func(a, b string) bool, all ...*Listing) []*snapshot.Snapshot {
	var backups []policy.Backup
	for _, l := range all {
		backups = append(backups, l.policyBackups()...)
	}
	trusted, untrusted := policy.SplitUntrusted(backups, rivals)

	keep := make(map[*snapshot.Snapshot]bool)
	for _, b := range trusted {
		keep[b.Snapshot] = true
	}
	for _, l := range all {
		l.Snapshots = slices.DeleteFunc(l.Snapshots, func(s *snapshot.Snapshot) bool { return !keep[s] })
	}
	return slices.SortedFunc(slices.Values(snapshotsOf(untrusted)), snapshot.OldestFirst)
}

// removeUnchosen removes and returns the snapshots that would undo a recovery after a theft: those inherited from the
// stolen machine that are later than their source's last one on the target that the user chose for that recovery. It
// does nothing unless that target is among the listings and still has inherited snapshots.
func removeUnchosen(all []*Listing) (untrusted []*snapshot.Snapshot) {
	i := slices.IndexFunc(all, func(l *Listing) bool { return l.Target.State().RecoverySource })
	if i < 0 {
		return nil
	}
	last := make(map[string]*snapshot.Snapshot)
	for _, s := range all[i].inherited() {
		last[s.Source] = s
	}
	if len(last) == 0 {
		return nil
	}

	for _, l := range slices.Concat(all[:i], all[i+1:]) {
		later := slices.DeleteFunc(l.inherited(), func(s *snapshot.Snapshot) bool {
			return last[s.Source] != nil && snapshot.OldestFirst(s, last[s.Source]) < 0
		})
		l.Snapshots = slices.DeleteFunc(l.Snapshots, func(s *snapshot.Snapshot) bool { return slices.Contains(later, s) })
		untrusted = append(untrusted, later...)
	}
	return untrusted
}

// inherited returns the snapshots in l that this machine has taken over from a stolen one, oldest first.
func (l *Listing) inherited() []*snapshot.Snapshot {
	return l.Repos[0].OfStolenMachines(l.Snapshots) // all repositories share the record of this machine's predecessors
}

// OldKeySnapshots classifies a target's snapshots under older keys for "coffer forget --old-key".
type OldKeySnapshots struct {
	Replaced   []*snapshot.Snapshot // their machine has a newer, complete backup of the folder with the newest key
	Tagged     int                  // number of snapshots kept because they have a name
	Pinned     int                  // number of snapshots kept because of [machine.Machine.Pins]
	LastCopies []LastCopy           // kept too
	Unreplaced map[string]int       // number of snapshots kept because nothing replaces them, by host name

	listing *Listing
}

// LastCopy is a snapshot under an old key that has the latest copy of a path, because later backups could not read it or
// come from a machine that has not restored it.
type LastCopy struct {
	Path     string // on this machine
	Snapshot *snapshot.Snapshot
}

// lastCopies returns the unrestored snapshots in l, and those that their exceptions or the exceptions of the current ones
// point to. Snapshots that a restore would not trust protect nothing.
func (l *Listing) lastCopies(ctx context.Context) (all []LastCopy, err error) {
	unrestored, err := allUnrestored(ctx, l.Target.Machine)
	for _, x := range l.Machines() {
		lineage, _ := policy.SplitUntrusted(policy.Lineage(l.policyBackups(), x.newest()), policy.Overlap)
		var trusted, needed []choose.Backup
		for _, b := range lineage {
			trusted = append(trusted, b.Backup)
			if slices.ContainsFunc(unrestored, func(u Unrestored) bool { return u.Other.ID == b.ID }) {
				needed = append(needed, b.Backup)
			}
		}

		for _, b := range append(choose.Current(trusted, time.Time{}), needed...) {
			for _, u := range b.Unread {
				for _, later := range choose.NewerCopies(ctx, b, u, trusted) {
					all = append(all, LastCopy{filepath.Join(b.LocalDir, u.Path), later.Snapshot})
				}
			}
		}
	}

	for _, u := range unrestored {
		if i := slices.IndexFunc(l.Snapshots, func(s *snapshot.Snapshot) bool { return s.ID == u.Other.ID }); i >= 0 {
			all = append(all, LastCopy{u.Path, l.Snapshots[i]})
		}
	}
	return all, err
}

// FindOldKeySnapshots finds the snapshots on t that use an older key, and decides which may be deleted. If host is empty, a
// snapshot qualifies only once its folder has been backed up with the newest key. Otherwise only that host's snapshots
// are considered, and no newer backup is required. Snapshots in this machine's active repository are always kept.
func FindOldKeySnapshots(ctx context.Context, t *machine.Target, host string) (*OldKeySnapshots, error) {
	l, err := ListTarget(ctx, t, time.Time{})
	if err != nil {
		return nil, err
	}

	copies, err := l.lastCopies(ctx)
	if err != nil {
		return nil, err
	}

	old := &OldKeySnapshots{Unreplaced: make(map[string]int), listing: l}
	pinned := make(map[*snapshot.Snapshot]bool)
	for _, x := range l.Machines() {
		lineage := snapshotsOf(policy.Lineage(l.policyBackups(), x.newest()))
		maps.Copy(pinned, snapshot.Pinned(lineage, t.Machine.Pins()))
	}

	replaced := make(map[[2]string]bool) // by machine ID and folder
	for _, s := range slices.Backward(l.Snapshots) {
		r := l.repoOf[s]
		folder := [2]string{s.MachineID, s.Source}
		otherHost := host != "" && s.Host != host
		countsAsReplaced := replaced[folder] || host != ""
		lastCopy := slices.IndexFunc(copies, func(c LastCopy) bool { return c.Snapshot == s })
		switch {
		case r.KeyAge == 0:
			replaced[folder] = replaced[folder] || !s.Incomplete
		case r.ReadOnly || otherHost:
			// These backups stay, and are not reported.
		case r.Active || !countsAsReplaced:
			old.Unreplaced[s.Host]++
		case len(s.Tags) > 0:
			old.Tagged++
		case lastCopy >= 0:
			old.LastCopies = append(old.LastCopies, copies[lastCopy])
		case pinned[s]:
			old.Pinned++
		default:
			old.Replaced = append(old.Replaced, s)
		}
	}
	old.Replaced = snapshot.WithoutSplitPairs(old.Replaced, l.Snapshots)
	return old, nil
}

// Forget deletes those snapshots in o.Replaced that still exist, and returns them.
func (o *OldKeySnapshots) Forget(ctx context.Context, lock *machine.MaintenanceLock) (all []*snapshot.Snapshot, err error) {
	for _, r := range o.listing.Repos {
		elsewhere := func(s *snapshot.Snapshot) bool { return o.listing.repoOf[s] != r }
		deleted, deleteErr := lock.Delete(ctx, r, slices.DeleteFunc(slices.Clone(o.Replaced), elsewhere))
		if deleteErr != nil {
			err = errors.Join(err, r.Explain(deleteErr))
		}
		all = append(all, deleted...)
	}
	return all, err
}

// Latest returns the newest trusted snapshot in the listings, and the newest possibly forged snapshot (see [removeUntrusted])
// if there is one. The listings must contain at least one snapshot.
func Latest(all []*Listing) (last, untrusted *snapshot.Snapshot) {
	// removeUntrusted changes its arguments, so it gets copies.
	var copies []*Listing
	for _, l := range all {
		copies = append(copies, &Listing{Snapshots: slices.Clone(l.Snapshots), repoOf: l.repoOf})
	}
	if removed := removeUntrusted(policy.AnyFolders, copies...); len(removed) > 0 {
		untrusted = removed[len(removed)-1]
	}

	var rest []*snapshot.Snapshot
	for _, l := range copies {
		rest = append(rest, l.Snapshots...)
	}
	return slices.MaxFunc(rest, snapshot.OldestFirst), untrusted
}
