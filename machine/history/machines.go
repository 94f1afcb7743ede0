package history

import (
	"cmp"
	"slices"
	"time"

	"coffer/backup/snapshot"
)

// Machines lists the machines that have backups in h: those with the newest key first, and then the last used first.
// The backups of a machine include those of the machines that it replaced. A replaced machine is listed only if it has
// made new backups since. But each host name has an entry of its own, so that the user can still select a former one.
func (h *History) Machines() (found []*History) {
	// The newest backup that belongs to no machine yet is the last backup of the next machine.
	all := h.Backups
	for _, last := range slices.Backward(all) {
		if slices.ContainsFunc(found, func(h *History) bool { return slices.Contains(h.Backups, last) }) {
			continue
		}
		one := &History{Target: h.Target, Host: last.Host, repoOf: h.repoOf}
		for _, s := range all {
			if s.Host == last.Host && last.Continues(s) {
				one.Backups = append(one.Backups, s)
			}
		}
		found = append(found, one)
	}

	// A machine has the age of its newest key, because a thief with an old key can invent a machine.
	age := func(x *History) int {
		byKeyAge := func(a, b *snapshot.Snapshot) int { return h.repoOf[a].Age - h.repoOf[b].Age }
		withNewestKey := slices.MinFunc(x.Backups, byKeyAge)
		return h.repoOf[withNewestKey].Age
	}
	slices.SortStableFunc(found, func(a, b *History) int {
		return cmp.Or(age(a)-age(b), b.newest().Time.Compare(a.newest().Time))
	})

	// If several machines have one host name, only this machine keeps the short name.
	own := h.Own()
	for _, h := range found {
		h.Name = h.Host
		h.OldKey = age(h) > 0
		if len(machinesNamed(found, h.Host)) > 1 && !slices.Contains(own, h.newest()) {
			h.Name = h.longName()
		}
	}
	return found
}

// Rivals reports whether other may have newer files of the same machine: both continue the same backups, and have
// made their own since. The backups of a thief do not count, and neither do those of h under a former host name.
// A clone looks like a former name until it makes a backup after h has noticed it.
func (h *History) Rivals(other *History) bool {
	mine := h.newest()
	theirs := other.newest()
	return mine.Related(theirs) && !mine.Continues(theirs) && !mine.KnowsStolen(theirs)
}

// machinesNamed returns the machines with a name. The name is a host name, or [History.Name] from any target.
func machinesNamed(machines []*History, name string) []*History {
	return slices.DeleteFunc(slices.Clone(machines), func(h *History) bool {
		return name != h.Host && name != h.longName()
	})
}

// longName returns the host name, and the first digits of the machine's ID.
func (h *History) longName() string { return h.Host + " " + h.newest().History[:8] }

func (h *History) newest() *snapshot.Snapshot { return h.Backups[len(h.Backups)-1] }

// Newest adds up the files and bytes in the newest backup of each folder. last is the time of the newest one.
func (h *History) Newest() (files, bytes int64, last time.Time) {
	seen := make(map[string]bool)
	for _, s := range slices.Backward(h.Backups) {
		if seen[s.Source] {
			continue
		}
		seen[s.Source] = true
		files += s.Stats.Files
		bytes += s.Stats.Bytes
		if s.Time.After(last) {
			last = s.Time
		}
	}
	return files, bytes, last
}

// Sources lists what the machine has backed up, the last saved first.
func (h *History) Sources() (all []string) {
	for _, s := range slices.Backward(h.Backups) {
		if !slices.Contains(all, s.Source) {
			all = append(all, s.Source)
		}
	}
	return all
}
