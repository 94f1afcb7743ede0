package catalog

import (
	"context"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/human"
)

// Preview says what a restore would change. One preview describes all modes: [RestoreOptions.Missing] writes Missing,
// a plain restore also writes Skipped and replaces Differing, and [RestoreOptions.Exact] also moves Extra away.
type Preview struct {
	Path     string    `json:"path"`     // where the files would be written
	Time     time.Time `json:"time"`     // of the snapshot
	Snapshot string    `json:"snapshot"` // its ID

	Bucket   bool `json:"bucket,omitempty"`    // the files are objects in a bucket
	OnlyAdds bool `json:"only_adds,omitempty"` // the restore would leave the differing files as they are

	Missing   FileSet `json:"missing"`   // files that do not exist now, except the skipped ones
	Skipped   FileSet `json:"skipped"`   // files that do not exist now, but that --missing does not write
	Differing FileSet `json:"differing"` // files that exist with other content
	Extra     FileSet `json:"extra"`     // only with --exact: files that the snapshot lacks
	LaterWork FileSet `json:"later"`     // only with --exact: files of which a later version goes to a separate folder
	Intact    FileSet `json:"intact"`    // only with --exact in place: differing and extra files that do not look encrypted

	Conflicts []Conflict `json:"conflicts,omitempty"` // why files are skipped

	changedByPredecessor FileSet // the differing files that a predecessor has changed after its watermark

	Obstacles

	// Gaps are the known reasons why the restore would be incomplete.
	Gaps []report.Gap `json:"-"`

	// Notes are remarks that would not make the restore incomplete, such as a large deletion before the backup.
	Notes []report.Gap `json:"notes,omitempty"`
}

// FileSet counts files, symlinks and empty directories.
type FileSet struct {
	Count int      `json:"count"`
	Bytes int64    `json:"bytes"` // in the snapshot; for extra files, on disk
	Paths []string `json:"paths"` // the first 10,000
}

func (s *FileSet) add(path string, size int64) {
	s.Count++
	s.Bytes += size
	if len(s.Paths) < report.MaxListed {
		s.Paths = append(s.Paths, filepath.FromSlash(path))
	}
}

// Conflict is an existing Git repository, SQLite database or file that keeps missing files from being restored.
type Conflict struct {
	restore.Conflict
	Files int `json:"files"`
}

// String explains the conflict in one sentence.
func (c Conflict) String() string {
	why := "is no longer a folder"
	switch c.Kind {
	case restore.GitConflict:
		why = "is a Git repository, in which old files could undo newer commits"
	case restore.DatabaseConflict:
		why = "is a database, in which old files could undo newer changes"
	}
	return fmt.Sprintf("%s not restored, because %s %s.", human.Count(c.Files, "missing file"),
		config.FolderName(filepath.FromSlash(c.Path)), why)
}

// Obstacles are the reasons for which a restore with [RestoreOptions.Exact] refuses to start.
type Obstacles struct {
	Shortages []Shortage `json:"shortages,omitempty"`
	InUse     []InUse    `json:"in_use,omitempty"` // programs that have a file open which would be replaced or moved
}

// Any reports whether a lack of disk space or a file in use stands in the way of the restore.
func (o Obstacles) Any() bool { return len(o.Shortages)+len(o.InUse) > 0 }

// Shortage is a file system that has too little space for a restore.
type Shortage struct {
	Path string `json:"path"`
	Need int64  `json:"need"` // bytes
	Free int64  `json:"free"`

	// These are set only for a rewind.
	LaterWork int64 `json:"later,omitempty"`   // the part of Need that is for later work
	Saved     int64 `json:"saved,omitempty"`   // bytes of the displaced files that look encrypted and that the backups hold
	Unsaved   int64 `json:"unsaved,omitempty"` // bytes of the others

	disk int64 // see the field disks of [preflight]
}

// String explains the shortage in one sentence.
func (s Shortage) String() string {
	return fmt.Sprintf("The restored files need %s, but the disk of %s has only %s free.",
		human.Size(s.Need), config.FolderName(s.Path), human.Size(s.Free))
}

// BlockedError means that a restore has changed nothing because of obstacles. [RestoreOptions.Force] ignores them.
type BlockedError struct{ Obstacles }

func (e *BlockedError) Error() string {
	if len(e.Shortages) > 0 {
		return "nothing was changed, because there is not enough space"
	}
	return "nothing was changed, because files are in use"
}

// Preview compares the files on disk with those that [Catalog.Restore] would write, and changes nothing.
func (cat *Catalog) Preview(ctx context.Context, o RestoreOptions) (Preview, error) {
	plan, err := cat.planRestore(ctx, o)
	if err != nil {
		return Preview{}, err
	}
	if f, ok := cat.writesToBucket(plan, o); ok {
		return cat.previewBucket(ctx, f, plan, o)
	}

	pf := cat.newPreflight()
	if err := pf.add(ctx, plan.Entries, o); err != nil {
		return Preview{}, err
	}
	if err := pf.findShortages(); err != nil {
		return Preview{}, err
	}

	pf.Shortages = pf.blocking(o)

	pf.Gaps = slices.Concat(plan.Gaps, FailedGaps(pf.failed), pf.laterWorkGaps)
	if o.Missing {
		pf.Gaps = append(pf.Gaps, cat.missingGaps(pf, plan, o)...)
	}
	pf.Notes = plan.Notes
	pf.OnlyAdds = o.Missing
	return pf.Preview, nil
}

// CheckExact returns a [BlockedError] if an exact restore of all the paths would run out of disk space or affect
// files that are in use. [Catalog.Restore] checks only one path at a time, so a caller with several paths should call
// CheckExact before restoring any of them.
func (cat *Catalog) CheckExact(ctx context.Context, paths []string, o RestoreOptions) error {
	pf := cat.newPreflight()
	for _, o.Path = range paths {
		// A path that cannot be planned needs no space, and its restore reports the error.
		plan, err := cat.planRestore(ctx, o)
		if _, isBucket := cat.writesToBucket(plan, o); err != nil || isBucket {
			continue
		}
		if err := pf.add(ctx, plan.Entries, o); err != nil {
			return err
		}
	}
	return pf.blocked(o)
}

// preflight builds a [Preview] from the differences between the entries of a plan and the files on disk.
type preflight struct {
	Preview
	failed      []report.FileError
	conflicts   map[restore.Conflict]int // indexes in Conflicts
	neededBytes map[string]int64         // bytes, by [restore.Difference.Disk]

	// wanted contains the names in the snapshot of all files in Missing and of their directories, by [PlanEntry.Path].
	wanted map[string]map[string]bool

	// disks identifies the file system of each key of need by its size, since nothing else is portable.
	disks map[string]int64

	// The other fields are for a rewind; see laterwork.go and makeroom.go.
	cat            *Catalog
	fullCatalog    *Catalog // cat without its limit in time, once it is needed
	displaced      map[string]*displacedFile
	laterFiles     []laterFile
	laterWorkBytes map[string]int64 // like need
	laterWorkGaps  []report.Gap
	laterDirs      map[string]string // by the top of the source
	intact         map[string]int64  // the sizes of the local files that move to the later work

	readBackGaps []report.Gap // see [preflight.canReadBack]
}

func (cat *Catalog) newPreflight() *preflight {
	return &preflight{
		cat:            cat,
		disks:          make(map[string]int64),
		displaced:      make(map[string]*displacedFile),
		laterDirs:      make(map[string]string),
		intact:         make(map[string]int64),
		laterWorkBytes: make(map[string]int64),
		conflicts:      make(map[restore.Conflict]int),
		neededBytes:    make(map[string]int64),
		wanted:         make(map[string]map[string]bool),
	}
}

// add compares each entry of the plan with the files on disk and records the differences.
func (pf *preflight) add(ctx context.Context, entries []PlanEntry, o RestoreOptions) error {
	pf.Path = o.Path
	for i, p := range entries {
		one := o.forEntry(p)
		r, written, err := entryOptions(p, one)
		if err != nil {
			return err
		}
		skipLogins(ctx, &r, p)
		if i == 0 {
			pf.Path = written
			pf.Time = p.Time
			pf.Snapshot = p.Snapshot.ID
		}
		if err := pf.addEntry(ctx, p, r, o); err != nil {
			return err
		}
	}
	return nil
}

func (pf *preflight) addEntry(ctx context.Context, p PlanEntry, r restore.Options, o RestoreOptions) error {
	defer p.Listing.Target.DiskUse().Hold()()

	var users map[string][]string
	if !o.Missing {
		users = openersBelow(r.To)
	}
	wanted := make(map[string]bool)
	pf.wanted[p.Path] = wanted
	inherits := pf.cat.inherits(p, o)
	watermark := pf.cat.Machine.LocalState().Placeholder().Succession.Until(p.Snapshot)

	failed, err := p.Repo().Preview(ctx, p.Snapshot, r, func(d restore.Difference) {
		if o.Missing && d.Kind == restore.WrongOwner {
			return
		}
		pf.count(d)
		if inherits && d.Kind == restore.Modified && d.Changed.After(watermark) {
			pf.changedByPredecessor.add(d.Path, d.Size)
		}
		for _, program := range users[d.Path] {
			pf.InUse = addInUse(pf.InUse, InUse{Program: program, File: path.Base(d.Path)})
		}

		// Discard deletes a modified file anyway, which spaceFor has allowed for.
		if o.rewinds() && (d.Kind == restore.Extra || (d.Kind == restore.Modified && !o.Discard)) {
			pf.recordDisplaced(d.Path, d.Disk)
		}
		if o.rewinds() && (d.Kind == restore.Extra || d.Kind == restore.Modified) {
			discarded := d.Kind == restore.Modified && o.Discard
			pf.recordIntact(d, !discarded && !p.Snapshot.SingleFile)
		}
		if !o.Missing {
			pf.neededBytes[d.Disk] += spaceFor(d, o.Discard)
		} else if d.Kind != restore.Modified && d.Conflict.Kind == "" {
			pf.neededBytes[d.Disk] += spaceFor(d, false)
			for name := d.Name; !wanted[name]; name = path.Dir(name) {
				wanted[name] = true
			}
		}
	})
	pf.failed = append(pf.failed, failed...)
	if err == nil && o.includesLaterWork() && !p.Snapshot.SingleFile {
		pf.findLaterWork(ctx, p, r)
	}
	return err
}

// count adds the file d to the matching total in the restore preview: missing, modified, extra, or blocked by a
// conflict.
func (pf *preflight) count(d restore.Difference) {
	switch {
	case d.Kind == restore.Incomplete:
		// Only its attributes will change.
	case d.Kind == restore.Extra:
		pf.Extra.add(d.Path, d.OldSize)
	case d.Kind == restore.Modified || d.Kind == restore.WrongOwner:
		pf.Differing.add(d.Path, d.Size)
	case d.Conflict.Kind == "":
		pf.Missing.add(d.Path, d.Size)
	default:
		pf.Skipped.add(d.Path, d.Size)
		if _, known := pf.conflicts[d.Conflict]; !known {
			pf.conflicts[d.Conflict] = len(pf.Conflicts)
			pf.Conflicts = append(pf.Conflicts, Conflict{Conflict: d.Conflict})
		}
		pf.Conflicts[pf.conflicts[d.Conflict]].Files++
	}
}

// spaceFor estimates the additional bytes of disk space needed to restore the file d. The existing file's size is
// subtracted only if discard is set, because that file is otherwise kept in the Replaced folder.
func spaceFor(d restore.Difference, discard bool) int64 {
	size := d.Size
	if discard {
		size = max(size-d.OldSize, 0)
	}
	return blocksOf(size)
}

// findShortages records in pf.Shortages each file system that has too little free space for the restore.
func (pf *preflight) findShortages() error {
	bySize := make(map[int64]Shortage)
	for key := range pf.laterWorkBytes {
		pf.neededBytes[key] += 0 // the rewind itself may need nothing there
	}
	for key, need := range pf.neededBytes {
		dir := filepath.FromSlash(key)
		for !disk.Exists(dir) && dir != filepath.Dir(dir) {
			dir = filepath.Dir(dir)
		}

		free, size, err := disk.Space(dir)
		if err != nil {
			return fmt.Errorf("finding the free space in %s: %w", dir, err)
		}
		pf.disks[key] = size
		sum, later := bySize[size], pf.laterWorkBytes[key]
		bySize[size] = Shortage{Path: dir, Need: sum.Need + need + later, LaterWork: sum.LaterWork + later, Free: free, disk: size}
	}

	for _, f := range pf.displaced {
		sum := bySize[pf.disks[f.disk]]
		if f.saved() {
			sum.Saved += blocksOf(f.entry.Size)
		} else {
			sum.Unsaved += blocksOf(f.entry.Size)
		}
		bySize[pf.disks[f.disk]] = sum
	}

	for size, short := range bySize {
		// Some FUSE file systems report neither a size nor free space.
		if size > 0 && short.Need > short.Free {
			pf.Shortages = append(pf.Shortages, short)
		}
	}
	slices.SortFunc(pf.Shortages, func(a, b Shortage) int { return strings.Compare(a.Path, b.Path) })
	return nil
}

// blocking returns the shortages that a restore with the options o cannot resolve by itself.
func (pf *preflight) blocking(o RestoreOptions) []Shortage {
	return slices.DeleteFunc(slices.Clone(pf.Shortages), func(short Shortage) bool { return !short.blocks(o) })
}

// blocked returns a [BlockedError] if the restore would run out of disk space or affect files that are in use, unless
// o.Force is set.
func (pf *preflight) blocked(o RestoreOptions) error {
	if err := pf.findShortages(); err != nil && !o.Force {
		return err
	}
	if obstacles := (Obstacles{Shortages: pf.blocking(o), InUse: pf.InUse}); obstacles.Any() && !o.Force {
		return &BlockedError{obstacles}
	}
	return nil
}

// missingGaps returns the warnings for a restore of only the missing files ([RestoreOptions.Missing]). It warns if
// conflicts block some files, or if nothing was missing.
func (cat *Catalog) missingGaps(pf *preflight, plan Plan, o RestoreOptions) []report.Gap {
	entries := plan.Entries
	var gaps []report.Gap
	for _, c := range pf.Conflicts {
		gap := report.Gap{Kind: report.Skipped, Text: c.String()}
		if o.To == "" {
			where := filepath.FromSlash(c.Path)
			restore := cat.restoreAction(action.RestoreBackup, o, where, entryFor(entries, where).Snapshot.ID)
			gap.Hint = advice.Do("Get a complete copy from that time", restore.With(action.To("DIR"))).
				Say("The copy lacks later changes, so swap it in only if what you have now no longer works.")
		}
		gaps = append(gaps, gap)
	}

	if pf.changedByPredecessor.Count > 0 {
		gaps = append(gaps, cat.predecessorChangesGap(pf.changedByPredecessor, entries[0], o))
	}

	// "No file is missing" would contradict a gap that names the deleted files.
	if slices.ContainsFunc(plan.Gaps, func(g report.Gap) bool { return g.Kind == report.Deleted }) {
		return gaps
	}

	// A predecessor's backup is restored to make sure that nothing is missing, so that is no failure.
	if pf.Missing.Count+pf.Skipped.Count+len(pf.failed) == 0 && len(entries) > 0 && !cat.inherits(entries[0], o) {
		name := config.FolderName(o.Path)
		gaps = append(gaps, report.Gap{
			Kind: report.NothingMissing,
			Text: fmt.Sprintf("No file that %s had %s is missing.", name, human.When(pf.Time, time.Now())),
			Hint: advice.Do("Find a time before the deletion", action.Find.For(name).With(cat.Options()...)),
		})
	}
	return gaps
}

// predecessorChangesGap reports the files that a restore of missing files leaves alone although p, which is a
// predecessor's backup, has later versions.
//
// Only the status offers to dismiss that backup. The command names just a path, so here it could apply to another one.
func (cat *Catalog) predecessorChangesGap(newer FileSet, p PlanEntry, o RestoreOptions) report.Gap {
	restore := cat.restoreAction(action.RestoreBackup, o, o.Path, p.Snapshot.ID)
	return report.Gap{
		Kind: report.Skipped,
		Text: fmt.Sprintf("That backup has changes to %s that you have in another version, such as %s.",
			human.Count(newer.Count, "file"), config.FolderName(newer.Paths[0])),
		Hint: advice.Do("Get a copy to compare", restore.With(action.To("DIR"))).
			Do("Or restore all of it, which sets differing files aside", restore),
	}
}

// entryFor returns the entry of a restore plan that covers path. If several do, the most deeply nested one wins. If none
// does, it returns entries[0].
func entryFor(entries []PlanEntry, path string) PlanEntry {
	for _, p := range slices.Backward(entries) {
		if _, ok := config.Within(p.Path, path); ok {
			return p
		}
	}
	return entries[0]
}
