// Package policy holds the decisions that surround the choice of a snapshot: which snapshots belong to one machine,
// which of them a restore may trust, and whether the chosen one looks encrypted or emptied. The main program and
// coffer-restore both use it, so that they restore the same files from the same disk.
//
// A restore first groups the snapshots with [Machines] or [Lineage], then filters them with [WithoutUnfinishedFirst] and
// [SplitUntrusted], passes the rest to package choose, and finally has [Inspect] examine each selection.
package policy

import (
	"cmp"
	"slices"

	"coffer/backup/choose"
	"coffer/backup/snapshot"
	"coffer/internal/subpath"
)

// Backup is a snapshot together with what is known about its key.
type Backup struct {
	choose.Backup
	KeyAge   int  // 0 for the newest key
	KeyInUse bool // this machine is known to still back up with that key
}

// Machines splits backups, which must be sorted oldest first, into one list per machine. Machines with newer keys come
// first, because an attacker with an old key can invent a machine, and ties go to the most recent backup.
//
// A machine and its replacement normally share a list. The old machine has its own if it kept making backups, or if it
// had a different host name.
func Machines(backups []Backup) (machines [][]Backup) {
	// The newest unassigned snapshot identifies the next machine.
	assigned := make(map[*snapshot.Snapshot]bool)
	for _, last := range slices.Backward(backups) {
		if assigned[last.Snapshot] {
			continue
		}

		own := slices.DeleteFunc(Lineage(backups, last.Snapshot), func(b Backup) bool { return b.Host != last.Host })
		if len(own) == 0 { // a forged snapshot may have no machine ID
			own = []Backup{last}
		}
		for _, b := range own {
			assigned[b.Snapshot] = true
		}
		machines = append(machines, own)
	}

	slices.SortStableFunc(machines, func(a, b []Backup) int {
		// A stolen machine has the newest key too once its history has been copied, but its last backup does not.
		lastA, lastB := a[len(a)-1], b[len(b)-1]
		return cmp.Or(NewestKey(a)-NewestKey(b), lastA.KeyAge-lastB.KeyAge, lastB.Time.Compare(lastA.Time))
	})
	return machines
}

// IsReplaced reports whether one of machines, the result of [Machines], continues all backups of machine.
func IsReplaced(machine []Backup, machines [][]Backup) bool {
	last := machine[len(machine)-1].Snapshot
	return slices.ContainsFunc(machines, func(other []Backup) bool {
		// An attacker with an old key could claim to be the successor.
		theirs := other[len(other)-1].Snapshot
		keyLead := NewestKey(machine) - NewestKey(other)
		if keyLead < 0 || !theirs.Continues(last) {
			return false
		}

		// A renamed machine is listed under each of its names, and those continue each other.
		return !last.Continues(theirs) || keyLead > 0 || snapshot.OldestFirst(theirs, last) > 0
	})
}

// NewestKey returns the lowest [Backup.KeyAge] among backups, which must not be empty.
func NewestKey(backups []Backup) int {
	return slices.MinFunc(backups, func(a, b Backup) int { return a.KeyAge - b.KeyAge }).KeyAge
}

// Lineage returns the backups of the machine that made last, and of the machines that it has replaced.
func Lineage(backups []Backup, last *snapshot.Snapshot) []Backup {
	return slices.DeleteFunc(slices.Clone(backups), func(b Backup) bool { return !last.Continues(b.Snapshot) })
}

// WithoutUnfinishedFirst returns the backups of one target without a folder's unfinished first backup under a new key,
// as long as another key has a complete backup of that folder.
func WithoutUnfinishedFirst(backups []Backup) []Backup {
	complete := slices.DeleteFunc(slices.Clone(backups), func(b Backup) bool { return b.Incomplete })
	return slices.DeleteFunc(slices.Clone(backups), func(b Backup) bool {
		return b.IsCheckpoint() && completeOnlyElsewhere(b, complete)
	})
}

// completeOnlyElsewhere reports whether b's folder has a complete backup in another repository but none in b's own.
func completeOnlyElsewhere(b Backup, complete []Backup) bool {
	elsewhere := false
	for _, other := range complete {
		related := b.Continues(other.Snapshot) || other.Continues(b.Snapshot)
		if b.Source != other.Source || !related {
			continue
		}
		if other.Repo == b.Repo {
			return false
		}
		elsewhere = true
	}
	return elsewhere
}

// folder identifies a source and its path on the machine that restores it.
type folder struct{ source, path string }

func folderOf(b Backup) folder { return folder{b.Source, b.LocalPath()} }

// SplitUntrusted separates the backups of one machine that may be forged from the others, and keeps the order of both.
//
// An attacker may have an old backup key. A backup with an old key is therefore untrusted if it is dated after its
// folder's last complete backup with a newer key, unless its key is [Backup.KeyInUse]. A mere copy of that backup is in
// neither result.
//
// The attacker could also invent a folder that has no backup with a newer key. Such a folder is compared with other
// folders instead: related, which is [Overlap] or [AnyFolders], selects which pairs of paths to compare.
func SplitUntrusted(backups []Backup, related func(a, b string) bool) (trusted, untrusted []Backup) {
	last := lastWithNewestKey(backups)
	for _, b := range backups {
		other, outranked := newerKeyBackup(b, last, related)

		// A copy of other has the same order but may sort after it by ID. It is worth reporting only if other is
		// missing files.
		isCopy := outranked && folderOf(other) == folderOf(b) && b.Order().Equal(other.Order())
		switch {
		case !outranked:
			trusted = append(trusted, b)
		case !isCopy, other.Partial && !b.Partial:
			untrusted = append(untrusted, b)
		}
	}
	return trusted, untrusted
}

// lastWithNewestKey returns each folder's last complete backup under the newest key that has one.
func lastWithNewestKey(backups []Backup) map[folder]Backup {
	last := make(map[folder]Backup)
	for _, b := range backups {
		other, found := last[folderOf(b)]
		later := found && b.KeyAge == other.KeyAge && snapshot.OldestFirst(b.Snapshot, other.Snapshot) > 0
		if !b.Incomplete && (!found || b.KeyAge < other.KeyAge || later) {
			last[folderOf(b)] = b
		}
	}
	return last
}

// newerKeyBackup returns a backup from last that has a newer key than b but an earlier date, if there is one.
func newerKeyBackup(b Backup, last map[folder]Backup, related func(a, b string) bool) (Backup, bool) {
	outranks := func(other Backup) bool {
		return !b.KeyInUse && other.KeyAge < b.KeyAge && snapshot.OldestFirst(b.Snapshot, other.Snapshot) > 0
	}

	// If b's folder has a complete backup with a newer key, only that backup counts.
	own := folderOf(b)
	if renewed, found := last[own]; found && renewed.KeyAge < b.KeyAge {
		return renewed, outranks(renewed)
	}
	for f, other := range last {
		if outranks(other) && related(f.path, own.path) {
			return other, true
		}
	}
	return Backup{}, false
}

// Overlap reports whether either path contains the other. The comparison is purely lexical.
func Overlap(a, b string) bool { return subpath.Contains(a, b) || subpath.Contains(b, a) }

// AnyFolders makes [SplitUntrusted] compare backups across all folders. That is needed before using the settings in a
// snapshot, because a forgery in any folder contains settings too.
func AnyFolders(_, _ string) bool { return true }
