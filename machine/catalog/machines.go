package catalog

import (
	"slices"
	"time"

	"coffer/backup/choose"
	"coffer/backup/policy"
	"coffer/backup/snapshot"
)

// Machines splits l into one listing per machine, in the order of [policy.Machines]. A replaced machine with a different
// host name has a listing of its own, so that the user can still select that name.
func (l *Listing) Machines() (found []*Listing) {
	machines := policy.Machines(l.policyBackups())
	for _, own := range machines {
		found = append(found, &Listing{
			Target:    l.Target,
			Snapshots: snapshotsOf(own),
			Host:      own[0].Host,
			OldKey:    policy.NewestKey(own) > 0,
			Replaced:  policy.IsReplaced(own, machines),
			repoOf:    l.repoOf,
		})
	}

	// If several machines have one host name, only this machine keeps the short name.
	own := l.Own()
	for _, l := range found {
		l.Name = l.Host
		if len(machinesNamed(found, l.Host)) > 1 && !slices.Contains(own, l.newest()) {
			l.Name = LongName(l.newest())
		}
	}
	return found
}

// machinesNamed returns the machines that match name, which is either a plain host name or a host name followed by an
// ID, as in [Listing.Name].
func machinesNamed(machines []*Listing, name string) []*Listing {
	return slices.DeleteFunc(slices.Clone(machines), func(l *Listing) bool {
		return name != l.Host && name != LongName(l.newest())
	})
}

// lineageNamed returns the snapshots of the machine with the given [LongName] and of its predecessors. Unlike
// [machinesNamed], it also finds a machine that another one has replaced.
func (l *Listing) lineageNamed(name string) []*snapshot.Snapshot {
	for _, s := range slices.Backward(l.Snapshots) {
		if LongName(s) == name {
			return snapshotsOf(policy.Lineage(l.policyBackups(), s))
		}
	}
	return nil
}

// LongName returns an unambiguous name for the machine that made s, which consists of its host name and the first
// digits of its ID.
func LongName(s *snapshot.Snapshot) string { return s.Host + " " + s.MachineID[:8] }

func (l *Listing) newest() *snapshot.Snapshot { return l.Snapshots[len(l.Snapshots)-1] }

// Totals returns the total files and bytes in the snapshots that a restore would choose, and the time of the most recent
// of them.
func (l *Listing) Totals() (files, bytes int64, last time.Time) {
	var all []choose.Backup
	for _, s := range l.Snapshots {
		all = append(all, l.candidate(s))
	}
	for _, s := range choose.Current(all, time.Time{}) {
		files += s.Stats.Files
		bytes += s.Stats.Bytes
		if s.Time.After(last) {
			last = s.Time
		}
	}
	return files, bytes, last
}

// Sources returns the machine's sources, most recently saved first.
func (l *Listing) Sources() (all []string) {
	for _, s := range slices.Backward(l.Snapshots) {
		if !slices.Contains(all, s.Source) {
			all = append(all, s.Source)
		}
	}
	return all
}
