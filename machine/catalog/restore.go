package catalog

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/change"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/internal/disk"
	"coffer/machine"
)

// ErrForeignPath means that a path from another system cannot exist on this one. An example is /srv on Windows.
var ErrForeignPath = errors.New("it was backed up on another system, and its path is not valid here")

// RestoreOptions says what to restore, and where.
type RestoreOptions struct {
	Path     string    // on this machine
	At       time.Time // use the last backup up to this time; zero: the newest that contains Path
	To       string    // folder to write to; "": where the files were
	Exact    bool      // also move away files that the backup does not contain
	Missing  bool      // write only the files that do not exist; excludes Exact and Discard
	Force    bool      // start in spite of [Obstacles], or of a missing disk at Path
	Discard  bool      // do not keep the files that are replaced
	MakeRoom bool      // with Exact: if space is short, do not keep encrypted files that the backups hold
	Command  string    // Undo reverses all restores with the same Command together; "": only this restore
	More     bool      // another restore with the same Command follows
	Recovery bool      // the restore is part of a recovery, which keeps logins and sets the predecessor's watermarks
	Progress func(report.Progress)

	SavedBuckets *SavedBuckets // shared by the restores of one command; may be nil
	BucketOwner  BucketOwner   // nil: a bucket gets back neither Object Lock nor lifecycle rules

	withLaterWork bool // also restore the later work, as Exact always does; see [LaterWork]
	noUndo        bool
	preflight     *preflight // if set, it says which of the files that move away are later work
}

// rewinds reports whether o returns a folder to an earlier state in place.
func (o RestoreOptions) rewinds() bool { return o.Exact && o.To == "" }

// includesLaterWork reports whether a restore with the options o includes the later work.
func (o RestoreOptions) includesLaterWork() bool { return (o.Exact || o.withLaterWork) && o.To == "" }

// undoFile returns the path of the undo log, or "" if the restore cannot be undone.
func (o RestoreOptions) undoFile(m *machine.Machine) string {
	if o.noUndo {
		return ""
	}
	return undoFile(m)
}

// folderFor returns the directory into which path is restored, or "" for an in-place restore. For o.Path itself, that
// directory is o.To. For a source nested inside o.Path, it is the corresponding subdirectory of o.To.
func (o RestoreOptions) folderFor(path string) string {
	rel, err := filepath.Rel(filepath.Dir(o.Path), filepath.Dir(path))
	if o.To == "" || path == o.Path || err != nil {
		return o.To
	}
	return filepath.Join(o.To, osfs.EscapePath(rel))
}

// forEntry returns a copy of o with the path and destination adjusted to restore only the entry p.
func (o RestoreOptions) forEntry(p PlanEntry) RestoreOptions {
	o.To = o.folderFor(p.Path)
	o.Path = p.Path
	return o
}

// RestoreResult is the result of a restore.
type RestoreResult struct {
	Path      string             `json:"path"`  // where the files are now
	Time      time.Time          `json:"time"`  // of the backup
	Files     int64              `json:"files"` // in the backup, also those that were on this machine already
	Bytes     int64              `json:"bytes"`
	Identical int64              `json:"unchanged"` // files that were on this machine already, as in the backup
	Replaced  []report.Move      `json:"replaced"`  // files that the restore has moved away
	KeptIn    report.KeptFiles   `json:"-"`         // the folders that contain them now
	Renamed   []report.Rename    `json:"renamed"`   // files whose names this system cannot store
	Unowned   bool               `json:"unowned"`   // this system cannot store the owners and modes that the files had
	InUse     []InUse            `json:"in_use,omitempty"`
	Failed    []report.FileError `json:"failed"`
	Warnings  []report.FileError `json:"warnings,omitempty"` // restored files that lack something, such as an attribute
	// Why the restore cannot be undone, such as a full home disk.
	NoUndo string `json:"no_undo,omitempty"`
	// Why files may be missing or old. They include the entries of Failed.
	Gaps []report.Gap `json:"-"`
	// Remarks that do not make the restore incomplete, such as a large deletion before the backup.
	Notes []report.Gap `json:"notes,omitempty"`

	// Overlaid is set if the newest backup of a folder was restored over that folder. With continuous backups, it usually
	// lacks what the user has lost, so a front end must not say that the folder is back.
	Overlaid bool `json:"-"`

	// With --missing or --exact: how the files differed from the snapshot before the restore.
	Comparison *Preview `json:"before,omitempty"`

	LaterWork LaterWork `json:"later,omitzero"`

	// Only with --exact in place.
	Deleted  DeletedFiles `json:"deleted,omitzero"`
	Reminder bool         `json:"reminder,omitempty"` // the restore has turned a ransomware alert into a reminder

	Bucket *BucketResult `json:"bucket,omitempty"` // only for a restore into a bucket

	created int64 // directories and links

	NewOwners []report.NewOwner `json:"new_owners,omitempty"` // users and groups whose files belong to others now
}

// Unchanged reports whether all files were already present and identical.
func (r *RestoreResult) Unchanged() bool {
	return r.Files > 0 && r.Identical == r.Files && len(r.Replaced) == 0 && (r.Bucket == nil || r.Bucket.Deleted == 0)
}

// Written returns the number of files that the restore has written.
func (r *RestoreResult) Written() int64 {
	if r.Bucket != nil {
		return r.Bucket.Created + r.Bucket.Replaced
	}
	return r.Files - r.Identical
}

// retryMayHelp reports whether repeating the restore could fix any of its failures. A file that was never saved cannot
// come back, however often the user tries.
func (r *RestoreResult) retryMayHelp() bool {
	return slices.ContainsFunc(r.Failed, func(f report.FileError) bool { return f.Cause != report.CauseNeverSaved }) ||
		slices.ContainsFunc(r.Gaps, func(g report.Gap) bool { return g.Kind == report.NotWritten })
}

// Changed reports whether the restore has written or moved anything.
func (r *RestoreResult) Changed() bool {
	if r.Bucket != nil {
		return r.Written()+r.Bucket.Deleted > 0
	}
	return r.Files > r.Identical || r.created > 0 || len(r.KeptIn) > 0 || r.LaterWork.Files > 0
}

// Restore restores files from the reachable targets. Existing files that differ are moved to a "Replaced" folder, or
// deleted if o.Discard is set. It does not overwrite coffer's own configuration and state, and an in-place restore
// skips system directories such as /etc that come from another machine.
//
// In a bucket, existing objects are replaced only if o names a time or is exact, and are then kept in a new backup.
//
// A nil error does not mean that the restore is complete; check the result's Gaps. With o.Exact, Restore first checks
// for obstacles and returns a [BlockedError] if it finds any.
func (cat *Catalog) Restore(ctx context.Context, o RestoreOptions) (RestoreResult, error) {
	cat.recordDamagedSnapshots(ctx)

	// Choose a snapshot for each entry of the plan from those that Open listed.
	plan, err := cat.planRestore(ctx, o)
	if err != nil {
		return RestoreResult{}, err
	}
	if f, ok := cat.writesToBucket(plan, o); ok {
		return cat.restoreBucket(ctx, f, plan, o)
	}
	o.withLaterWork = slices.ContainsFunc(plan.Entries, func(p PlanEntry) bool { return cat.bypassesLaterSnapshots(p, o) })
	entries, before, err := cat.selectFiles(ctx, plan.Entries, o)
	if err != nil {
		return RestoreResult{}, err
	}

	// Write.
	overlays := cat.overlaysFolder(plan, o)
	done, skipped, err := cat.write(ctx, entries, before, o)
	plan.Entries = slices.DeleteFunc(plan.Entries, func(p PlanEntry) bool { return slices.Contains(skipped, p.Path) })

	// Report what the result lacks, even after an error.
	cat.addGaps(ctx, &done, plan, before, o)
	if err != nil {
		return done, err
	}

	done.Overlaid = overlays
	done.Notes = slices.Concat(plan.Notes, done.Notes, cat.repairNotes(cat.openedAt))

	inheritErr := cat.recordInherited(plan, o, done)
	done.Reminder, err = cat.markRewound(plan, o, LastRestore(cat.Machine))
	return done, errors.Join(inheritErr, err)
}

// overlaysFolder reports whether the restore that is about to start is [RestoreResult.Overlaid].
func (cat *Catalog) overlaysFolder(plan Plan, o RestoreOptions) bool {
	isFolder := len(plan.Entries) > 0 && plan.Entries[0].Entry.Dir()
	return isFolder && o.To == "" && !o.Missing && !cat.namesTime(o) && disk.Exists(o.Path)
}

// bypassesLaterSnapshots reports whether restoring p follows advice that passes over the snapshots after p: it takes a
// predecessor's source from an earlier time, or fills in the files of a predecessor or of a mass deletion.
func (cat *Catalog) bypassesLaterSnapshots(p PlanEntry, o RestoreOptions) bool {
	if !o.Missing {
		return cat.inherits(p, o) && cat.namesTime(o) && p.SnapshotPath == "/"
	}
	follows := func(event change.Deletion) bool { return event.Before.ID == p.Snapshot.ID }
	return cat.inherits(p, o) || slices.ContainsFunc(cat.Machine.Deletions(), follows)
}

// namesTime reports whether the user has asked for a certain time or snapshot.
func (cat *Catalog) namesTime(o RestoreOptions) bool {
	return !o.At.IsZero() || cat.query.UntilID != ""
}

// write is [Catalog.writeEntries] with the additional steps of a rewind: it makes room, and restores the later work.
func (cat *Catalog) write(ctx context.Context, entries []PlanEntry, pf *preflight, o RestoreOptions) (RestoreResult, []string, error) {
	if !o.includesLaterWork() {
		return cat.writeEntries(ctx, entries, o)
	}
	if err := ctx.Err(); err != nil {
		return RestoreResult{}, nil, err
	}

	// An undo would remove the restored files without bringing back the deleted ones.
	deleted := pf.makeRoom(ctx, o)
	o.noUndo = deleted.Saved.Count+deleted.Unsaved.Count > 0
	o.Command = cmp.Or(o.Command, rand.Text())

	// An interrupted rewind must not yet have moved the files with which the later work was compared. In other restores,
	// the later work can wait for the files that the user has asked for.
	main := o
	if o.Exact {
		pf.writeLaterWork(ctx, o, true)
		main.preflight = pf
	}
	main.More = o.More || (!o.Exact && len(pf.laterFiles) > 0)
	done, skipped, err := cat.writeEntries(ctx, entries, main)
	if !o.Exact && err == nil {
		pf.writeLaterWork(ctx, o, o.More)
	}

	done.countLaterWork(pf.laterDirs)
	done.Notes = append(done.Notes, pf.readBackGaps...)
	done.Deleted = deleted
	done.Gaps = append(done.Gaps, pf.laterWorkGaps...)
	if o.noUndo {
		done.NoUndo = "files were deleted to make room"
	}
	return done, skipped, err
}

// planRestore is like [Catalog.Plan], but skips the system folders, logins and missing disks that a restore in place must
// not write.
func (cat *Catalog) planRestore(ctx context.Context, o RestoreOptions) (Plan, error) {
	if o.Missing && (o.Exact || o.Discard) {
		return Plan{}, errors.New("a restore of missing files cannot be exact or discard files")
	}
	if err := cat.checkDestination(o); err != nil {
		return Plan{}, err
	}

	plan, err := cat.Plan(ctx, o)
	if err != nil || o.To != "" {
		return plan, err
	}
	for i, p := range plan.Entries {
		plan.Entries[i].keepsLogins = cat.keepsLogins(p, o)
	}
	return cat.dropMissingDisks(cat.dropSystemFolders(ctx, plan), o)
}

// selectFiles decides what a restore should write. With o.Missing, o.Exact or later work, it compares the snapshots with
// the disk and also returns that comparison, which is otherwise nil.
//
// With o.Missing, it selects only the files that are missing now. If a program creates one of them in the meantime, the
// restore moves it to the Replaced folder as usual.
func (cat *Catalog) selectFiles(
	ctx context.Context, all []PlanEntry, o RestoreOptions,
) (entries []PlanEntry, before *preflight, err error) {
	if !o.Missing && !o.Exact && !o.includesLaterWork() {
		return all, nil, nil
	}

	before = cat.newPreflight()
	if err := before.add(ctx, all, o); err != nil {
		return nil, nil, err
	}
	if o.Exact {
		return all, before, before.blocked(o)
	}

	// The later work must not take the space that the other files need.
	if o.includesLaterWork() {
		if err := before.findShortages(); err != nil {
			return nil, nil, err
		}
	}
	if !o.Missing {
		return all, before, nil
	}

	for _, p := range all {
		p.onlyNames = before.wanted[p.Path]
		if len(p.onlyNames) > 0 {
			entries = append(entries, p)
		}
	}
	return entries, before, nil
}
