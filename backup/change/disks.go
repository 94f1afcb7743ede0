package change

import (
	"slices"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/subpath"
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
		r.DisksChanged = slices.MaxFunc([]time.Time{r.DisksChanged, r.LatestOrder, order.UTC()}, time.Time.Compare)
	}
}

// MissingDisks returns the directories that lack a disk according to the last backup, as paths inside the source.
func (r Record) MissingDisks() (names []string) {
	for _, d := range r.Disks {
		if d.Missing {
			names = append(names, string(d.Path))
		}
	}
	for _, a := range r.PoolOutages {
		names = append(names, a.Folder)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// OwnDisks returns the source's mount points, except those at which only a predecessor has had a disk.
func (r Record) OwnDisks() (names []string) {
	for _, d := range r.Disks {
		if !d.Inherited {
			names = append(names, string(d.Path))
		}
	}
	return names
}

// Mounts returns the source's mount points. Only a snapshot that is later than the returned order can know of others.
func (d *Detector) Mounts() (names []string, changed time.Time) {
	if d == nil {
		return nil, changed
	}
	r, err := d.journal.Read(d.source)
	d.warn(err)
	for _, known := range r.Disks {
		names = append(names, string(known.Path))
	}
	d.mounts = slices.Clone(names)
	return names, r.DisksChanged
}

// RecordMounts updates the list of mount points from s, which is about to be published, and from the paths that its scan
// did not read. It applies only what has changed since [Detector.Mounts], because the user and backups to other targets may
// have edited the list meanwhile.
func (d *Detector) RecordMounts(s *snapshot.Snapshot, unread []snapshot.Unread) {
	if d == nil {
		return
	}
	d.warn(d.journal.update(d.source, func(r *Record) {
		r.removeDisks(s.Order(), func(known disk) bool {
			return slices.Contains(d.mounts, string(known.Path)) && !slices.Contains(s.Mounts, string(known.Path))
		})
		for _, name := range s.Mounts {
			if r.findDisk(name) < 0 && !slices.Contains(d.mounts, name) {
				r.Disks = append(r.Disks, disk{Path: []byte(name)})
			}

			// If the user has given the disk up meanwhile, s must not bring it back.
			i := r.findDisk(name)
			if i < 0 && s.Order().After(r.DisksChanged) {
				r.DisksChanged = s.Order().UTC()
			}

			// A checkpoint has not seen every disk, and a later backup knows better.
			if i < 0 || s.IsCheckpoint() || s.Order().Before(r.LatestOrder) {
				continue
			}
			known := &r.Disks[i]
			known.Missing = slices.ContainsFunc(unread, func(u snapshot.Unread) bool {
				return u.Reason == snapshot.NotMounted && subpath.Within(u.Path, name)
			})
			known.Inherited = known.Inherited && known.Missing
		}
	}))
}

// ExpectsDisk reports whether a path inside the source is where a disk belongs.
func (r Record) ExpectsDisk(name string) bool {
	isPool := func(a poolOutage) bool { return a.Folder == name }
	return slices.ContainsFunc(r.PoolOutages, isPool) || r.findDisk(name) >= 0
}

// GiveUpDisk stops waiting for the disk at a path inside the source, so that the next backup counts its files as deleted.
func (j Journal) GiveUpDisk(source, name string) error {
	return j.update(source, func(r *Record) {
		r.PoolOutages = slices.DeleteFunc(r.PoolOutages, func(a poolOutage) bool { return a.Folder == name })
		r.removeDisks(time.Time{}, func(d disk) bool { return string(d.Path) == name })
		delete(r.FileSystems, name)
	})
}

// InheritDisks updates the list of mount points after the path name of a predecessor's snapshot s has been restored in
// place. The list gains the disks of s that are mounted here, and those whose files s lacks. It does without such a disk
// if another snapshot supplies its files, because this machine may have fewer disks. isRestored reports whether that has
// happened already.
func (j Journal) InheritDisks(s *snapshot.Snapshot, name string, isMounted, isRestored func(name string) bool) error {
	return j.update(s.Source, func(r *Record) {
		lacks := func(dir string) bool {
			u, unread := s.UnreadAt(dir)
			return unread && u.Reason == snapshot.NotMounted && u.Missing && !u.Partial
		}
		r.removeDisks(time.Time{}, func(d disk) bool {
			dir := string(d.Path)
			return d.Inherited && subpath.Within(name, dir) && !lacks(dir) && slices.Contains(s.Mounts, dir)
		})

		for _, dir := range s.Mounts {
			if !subpath.Within(name, dir) || r.findDisk(dir) >= 0 {
				continue
			}
			if mounted := isMounted(dir); mounted || (lacks(dir) && !isRestored(dir)) {
				r.Disks = append(r.Disks, disk{Path: []byte(dir), Missing: !mounted, Inherited: !mounted})
			}
		}
	})
}
