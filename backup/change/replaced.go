package change

import (
	"context"
	"maps"
	"path"
	"slices"
)

// A blank disk at a known mount point looks like the deletion of all files, which would let them expire. The journal therefore
// remembers which file system each mount point had. If another one lacks most of the files, the old disk counts as missing
// until it is back or the user gives it up. The files on the new one are backed up meanwhile.

// identifyFileSystems returns the IDs of the file systems at the top of the source and at its mount points. A disk that the
// backup could not read keeps its known ID.
func (d *Detector) identifyFileSystems(known map[string]string, now Tree) map[string]string {
	if d.fileSystemID == nil || now.IsCheckpoint() {
		return nil
	}

	ids := make(map[string]string)
	for _, name := range slices.AppendSeq(append([]string{"/"}, now.Mounts...), maps.Keys(known)) {
		id := known[name]
		if !now.isUnread(name) {
			id = d.fileSystemID(path.Join(now.Path, name))
		}
		if id != "" {
			ids[name] = id
		}
	}
	return ids
}

// addReplacedDisks records in o the disks whose place another file system has taken without their files. r is the
// journal's record before this backup.
func (d *Detector) addReplacedDisks(ctx context.Context, r Record, o *Observation) {
	for _, name := range slices.Sorted(maps.Keys(o.fileSystems)) {
		before := r.FileSystems[name]

		// An outage at this place either goes on, or has just ended because its disk is back.
		isKnown := func(a poolOutage) bool { return a.Folder == name }
		if before == "" || before == o.fileSystems[name] || slices.ContainsFunc(r.PoolOutages, isKnown) {
			continue
		}

		options := d.options
		options.Folder = name
		changes, err := Compare(ctx, o.previous, o.now, options)
		d.warn(err)
		if err != nil || (changes.Deleted > 0 && 2*changes.Deleted >= changes.Total) {
			o.outages = append(o.outages, poolOutage{Folder: name, Before: refOf(o.Previous), FileSystem: before})
		}
	}
}
