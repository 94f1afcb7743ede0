package change

import (
	"slices"
	"time"

	"coffer/backup/snapshot"
)

// The machine keeps one list of mount points for each source. Every backup hands it to the scanner and copies it into its
// snapshot, so that a new target or key notices a missing disk as well as an old one does.

// disk is a mount point inside a source.
type disk struct {
	Path      []byte `json:"path"`                // as in [snapshot.Exceptions]; it may not be UTF-8
	Missing   bool   `json:"missing,omitempty"`   // the last backup found it unmounted
	Inherited bool   `json:"inherited,omitempty"` // only a predecessor has had it
}

func (r *Record) findDisk(name string) int {
	return slices.IndexFunc(r.Disks, func(d disk) bool { return string(d.Path) == name })
}

// removeDisks removes the disks that match. Snapshots up to the given order, or up to the latest one, no longer bring them
// back.
func (r *Record) removeDisks(order time.Time, match func(disk) bool) {
	before := len(r.Disks)
	r.Disks = slices.DeleteFunc(r.Disks, match)
	if len(r.Disks) < before {
		r.DisksChanged = slices.MaxFunc([]time.Time{r.DisksChanged, r.Latest, order.UTC()}, time.Time.Compare)
	}
}

// MissingDisks returns the directories that lack a disk according to the last backup, as paths inside the source.
func (r Record) MissingDisks() (names []string) {
	for _, d := range r.Disks {
		if d.Missing {
			names = append(names, string(d.Path))
		}
	}
	for _, a := range r.Absences {
		names = append(names, a.Folder)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Mounts returns the source's mount points. Only a snapshot that is later than the returned order can know of others.
func (w *Watch) Mounts() (names []string, changed time.Time) {
	if w == nil {
		return nil, changed
	}
	r, err := w.journal.Read(w.source)
	w.warn(err)
	for _, d := range r.Disks {
		names = append(names, string(d.Path))
	}
	w.mounts = slices.Clone(names)
	return names, r.DisksChanged
}

// RecordMounts updates the list of mount points from s, which is about to be published, and from the paths that its scan
// did not read. It applies only what has changed since [Watch.Mounts], because the user and backups to other targets may
// have edited the list meanwhile.
func (w *Watch) RecordMounts(s *snapshot.Snapshot, unread []snapshot.Unread) {
	if w == nil {
		return
	}
	w.warn(w.journal.update(w.source, func(r *Record) {
		r.removeDisks(s.Order(), func(d disk) bool {
			return slices.Contains(w.mounts, string(d.Path)) && !slices.Contains(s.Mounts, string(d.Path))
		})
		for _, name := range s.Mounts {
			if r.findDisk(name) < 0 && !slices.Contains(w.mounts, name) {
				r.Disks = append(r.Disks, disk{Path: []byte(name)})
			}

			// A checkpoint has not seen every disk, and a later backup knows better.
			i := r.findDisk(name)
			if i < 0 || s.Temporary() || s.Order().Before(r.Latest) {
				continue
			}
			d := &r.Disks[i]
			d.Missing = slices.ContainsFunc(unread, func(u snapshot.Unread) bool {
				return u.Reason == snapshot.NotMounted && snapshot.Within(u.Path, name)
			})
			d.Inherited = d.Inherited && d.Missing
		}
	}))
}

// ExpectsDisk reports whether a path inside the source is where a disk belongs, or held one that is missing.
func (r Record) ExpectsDisk(name string) bool {
	isPool := func(a absence) bool { return a.Folder == name }
	return slices.ContainsFunc(r.Absences, isPool) || slices.ContainsFunc(r.Disks, func(d disk) bool { return d.isAt(name) })
}

func (d disk) isAt(name string) bool {
	return string(d.Path) == name || (d.Missing && name != "/" && snapshot.Within(name, string(d.Path)))
}

// GiveUpDisk stops waiting for the disk at a path inside the source, so that the next backup counts its files as deleted.
func (j Journal) GiveUpDisk(source, name string) error {
	return j.update(source, func(r *Record) {
		r.Absences = slices.DeleteFunc(r.Absences, func(a absence) bool { return a.Folder == name })
		r.removeDisks(time.Time{}, func(d disk) bool { return d.isAt(name) })
	})
}

// InheritDisks updates the list of mount points after the path name of a predecessor's snapshot s has been restored in
// place. The list gains the disks of s that are mounted here, and those whose files s lacks. It loses such a disk again
// once another snapshot has supplied its files, because this machine may have fewer disks.
func (j Journal) InheritDisks(s *snapshot.Snapshot, name string, isMounted func(name string) bool) error {
	return j.update(s.Source, func(r *Record) {
		lacks := func(dir string) bool {
			u, unread := s.UnreadAt(dir)
			return unread && u.Reason == snapshot.NotMounted && u.Missing && !u.Partly
		}
		r.removeDisks(time.Time{}, func(d disk) bool {
			dir := string(d.Path)
			return d.Inherited && snapshot.Within(name, dir) && !lacks(dir) && (s.Inferred || slices.Contains(s.Mounts, dir))
		})

		dirs := slices.Clone(s.Mounts)
		for _, u := range s.Unread {
			if s.Inferred && lacks(u.Path) {
				dirs = append(dirs, u.Path)
			}
		}
		for _, dir := range dirs {
			if !snapshot.Within(name, dir) || r.findDisk(dir) >= 0 {
				continue
			}
			if mounted := isMounted(dir); mounted || lacks(dir) {
				r.Disks = append(r.Disks, disk{Path: []byte(dir), Missing: !mounted, Inherited: !mounted})
			}
		}
	})
}
