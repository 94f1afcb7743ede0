package policy

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/change"
	"coffer/backup/choose"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/human"
	"coffer/upstream"
)

// deletionTime is how long deleting a folder may take. A snapshot made in that window contains only part of it.
const deletionTime = time.Hour

// Source gives [Inspect] access to the snapshots of the source that a part belongs to.
type Source struct {
	Chosen change.Tree // the part's own snapshot

	// Complete returns the source's complete snapshots, oldest first.
	Complete func() []change.Tree

	// Name returns how a local path is shown to the user.
	Name func(path string) string

	// Excluded returns a function that reports whether the chosen snapshot lacks a file of previous because of an
	// exclusion rule. It may be nil.
	Excluded func(previous *snapshot.Snapshot) func(name string, size int64) bool

	// Cached reports whether a snapshot is read from the cache because its target is offline. It may be nil.
	Cached func(change.Tree) bool
}

// Inspection is the comparison of a folder with its states in the 30 days before its snapshot. It needs no local
// state, so it also works on a new machine.
type Inspection struct {
	Encrypted change.Finding
	Deleted   change.Finding
	Unmounted []change.Finding // the files of disks that were not mounted
	LastHour  change.Finding   // only if the whole folder was deleted afterwards
	Err       error            // some earlier states could not be read

	part choose.Part
	name func(string) string
}

// Inspect looks for signs of ransomware, for deleted files and for missing disks in the folder that p restores.
func Inspect(ctx context.Context, p choose.Part, source Source) Inspection {
	x := Inspection{part: p, name: source.Name}
	if !p.Entry.Dir() || p.Backup.Single {
		return x
	}
	now := source.Chosen
	all := source.Complete()
	earlier := change.Window(all, now, change.Lookback)

	excluded := func(string, int64) bool { return false }
	if source.Excluded != nil {
		// Even if nothing has changed for a month, a disk may have been missing for longer.
		previous := now
		if len(earlier) > 0 {
			previous = earlier[len(earlier)-1]
		}
		excluded = source.Excluded(previous.Snapshot)
	}
	o := change.Options{
		Folder:  p.Name,
		LeftOut: func(name string, size int64) bool { return p.Skips(name, true) || excluded(name, size) },

		// A snapshot that is missing a mounted disk is marked partial. If it is not, the user has accepted the disk's
		// absence.
		MountsMayGo: !now.Partial,
	}

	var errs [4]error
	x.Encrypted, errs[0] = change.Encrypted(ctx, earlier, now, o)
	x.Deleted, errs[1] = change.Deleted(ctx, earlier, now, o)
	if p.Deleted {
		x.LastHour, errs[2] = change.Deleted(ctx, change.Window(earlier, now, deletionTime), now, o)
	}
	x.Unmounted, errs[3] = change.Unmounted(ctx, all, now, o)

	// Snapshots from 1.0.0-rc.1 do not record a missing disk, but the search for deletions usually comes across it.
	if len(x.Unmounted) == 0 && len(x.Deleted.Unreachable) > 0 {
		x.Unmounted = []change.Finding{x.Deleted}
	}

	// The cache need not have the old directories of an offline target.
	readsCache := source.Cached != nil && slices.ContainsFunc(earlier, source.Cached)
	for _, err := range errs {
		if err != nil && !(readsCache && errors.Is(err, upstream.ErrUnavailable)) {
			x.Err = err
		}
	}
	return x
}

// Loss describes files that a part lacks, or has only in encrypted form. Its Hint is empty, because the remedy depends
// on the program.
type Loss struct {
	report.Gap
	Before *snapshot.Snapshot // has the files; nil if no such snapshot is known
	Single bool               // it is only one file
}

// Suspicious reports whether the user probably wants an earlier snapshot instead of the chosen one, because many files
// look encrypted or most were deleted.
func (x *Inspection) Suspicious() (loss Loss, ok bool) {
	switch {
	case x.Encrypted.LooksEncrypted():
		text := x.Encrypted.Alert(x.name(x.part.Path)).String()
		return Loss{Gap: report.Gap{Kind: report.Ransomware, Text: text}, Before: x.Encrypted.Before.Snapshot}, true
	case x.Deleted.MostlyDeleted():
		return x.Deletion(x.Deleted), true
	}
	return Loss{}, false
}

// Deletion describes the files that found, which is x.Deleted or x.LastHour, counts as deleted.
func (x *Inspection) Deletion(found change.Finding) Loss {
	files := found.Deletion().Deleted
	verb := "were"
	if files == 1 {
		verb = "was"
	}
	text := fmt.Sprintf("%s that %s had %s %s deleted.", human.Count(files, "file"), x.name(x.part.Path),
		human.When(found.Before.Time, time.Now()), verb)
	return Loss{Gap: report.Gap{Kind: report.Deleted, Text: text}, Before: found.Before.Snapshot, Single: files == 1}
}

// MissingDisks describes each disk whose files the part lacks because the disk was not mounted.
func (x *Inspection) MissingDisks() (losses []Loss) {
	p := x.part
	add := func(files, dir string, before *snapshot.Snapshot) {
		text := fmt.Sprintf("This backup is missing %s in %s because their disk was not mounted.",
			files, x.name(filepath.Join(p.Backup.Top, dir)))
		losses = append(losses, Loss{Gap: report.Gap{Kind: report.NotMounted, Text: text}, Before: before})
	}

	for _, found := range x.Unmounted {
		for _, missing := range found.Unreachable {
			add(human.Count(missing.Files, "file"), missing.Folder, found.Before.Snapshot)
		}
	}

	// For these disks, no snapshot with their files could be found.
	for _, dir := range p.Backup.Unmounted {
		reported := slices.ContainsFunc(x.Unmounted, func(f change.Finding) bool { return f.HasUnreachable(dir) })
		if Overlap(p.Name, dir) && p.Entry.Dir() && !p.Skips(dir, true) && !reported {
			add("files", dir, nil)
		}
	}
	return losses
}
