package catalog

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"

	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/ignore"
	"coffer/machine"
	"coffer/machine/apps"
)

// writeEntries carries out a restore plan as a single undoable operation.
//
// If a nested folder is behind a dangling symlink, writeEntries skips it, adds a warning to the result and continues. It
// also returns the skipped paths.
func (cat *Catalog) writeEntries(ctx context.Context, entries []PlanEntry, o RestoreOptions) (done RestoreResult, skipped []string, err error) {
	if o.Command == "" && len(entries) > 1 {
		o.Command = rand.Text()
	}

	done.Path = o.Path // there may be no entries
	for i, p := range entries {
		one := o.forEntry(p)
		one.More = o.More || i < len(entries)-1
		r, err := writeEntry(ctx, p, one)
		if i == 0 {
			done = r
		} else {
			done.add(r)
		}

		if link, broken := errors.AsType[*osfs.BrokenLinkError](err); broken && o.To == "" {
			err = cat.explainBrokenLink(link, p, o)
			if p.Path != o.Path {
				done.Gaps = append(done.Gaps, BrokenLinkGap(err))
				skipped = append(skipped, p.Path)
				continue
			}
		}
		if err != nil {
			return done, skipped, err
		}
	}
	return done, skipped, nil
}

// explainBrokenLink returns an error explaining that a dangling symlink prevented restoring p, with a hint on how to
// fix the link and retry. A restore does not create the link's destination itself, because a disk mounted there later
// would hide the restored files.
func (cat *Catalog) explainBrokenLink(link *osfs.BrokenLinkError, p PlanEntry, o RestoreOptions) error {
	name := config.FolderName(p.Path)
	again := action.Restore.For(name).With(cat.Options()...)
	switch {
	case o.Missing:
		again = cat.restoreAction(action.RestoreMissing, o, p.Path, p.Snapshot.ID)
	case cat.namesTime(o):
		again = cat.restoreAction(action.RestoreBackup, o, p.Path, p.Snapshot.ID)
	}

	hint := advice.Do("Mount the link's disk, create its destination or delete the link. Then", again)
	return errhint.Advise(fmt.Errorf("%s was not restored: %w", name, link), hint)
}

// BrokenLinkGap converts an error about a dangling symlink to a warning that the restore is incomplete. err comes from
// [Catalog.Restore] and wraps an [osfs.BrokenLinkError].
func BrokenLinkGap(err error) report.Gap {
	return report.Gap{Kind: report.NotWritten, Text: err.Error() + ".", Hint: errhint.Of(err)}
}

// add merges the result of a nested entry into r.
func (r *RestoreResult) add(inner RestoreResult) {
	r.Files += inner.Files
	r.Bytes += inner.Bytes
	r.Identical += inner.Identical
	r.created += inner.created
	r.KeptIn.Add(inner.KeptIn)
	r.NoUndo = cmp.Or(r.NoUndo, inner.NoUndo)
	r.Unowned = r.Unowned || inner.Unowned
	r.Replaced = append(r.Replaced, inner.Replaced...)
	r.Renamed = append(r.Renamed, inner.Renamed...)
	r.InUse = append(r.InUse, inner.InUse...)
	r.Failed = append(r.Failed, inner.Failed...)
	r.Warnings = append(r.Warnings, inner.Warnings...)
	r.Notes = append(r.Notes, inner.Notes...)
	for _, o := range inner.NewOwners {
		if !slices.Contains(r.NewOwners, o) {
			r.NewOwners = append(r.NewOwners, o)
		}
	}
}

// writeEntry restores one path of a restore plan from its snapshot. If o.To is empty, files return to their original
// location.
func writeEntry(ctx context.Context, p PlanEntry, o RestoreOptions) (RestoreResult, error) {
	// A command holds the disk anyway, but a restore from the web UI runs in the service.
	defer p.Listing.Target.DiskUse().Hold()()

	r, written, err := entryOptions(p, o)
	if err != nil {
		return RestoreResult{}, err
	}

	if o.preflight != nil && !p.Snapshot.SingleFile {
		top := LocalDir(p.Snapshot)
		r.Later = filepath.Base(o.preflight.laterDir(top))
		r.IsLater = func(name string) bool { return o.preflight.isLater(filepath.Join(top, name)) }
	}

	logins := skipLogins(ctx, &r, p)

	var parents []string
	if o.To == "" && osfs.HasOwners {
		parents = missingParents(p)
	}
	report, err := p.Repo().Restore(ctx, p.Snapshot, r)
	done := restoreResultOf(report)
	if o.To != "" && !p.Entry.Dir() && len(done.Renamed) == 1 {
		written = filepath.Join(o.To, done.Renamed[0].Name)
	}
	done.Path = written
	done.Time = p.Time
	if err == nil {
		err = logins.putAside(ctx, p, o, &done)
	}
	if err == nil && len(parents) > 0 {
		done.Notes = append(done.Notes, privateParentsNote(parents))
	}
	if err == nil && r.Private && madePrivate(p, written) {
		done.Notes = append(done.Notes, privateCopyNote(written, p.Entry.Mode))
	}

	discarded := o.Discard && done.Identical < done.Files
	if len(done.KeptIn) > 0 || discarded {
		done.InUse = inUse(done.KeptIn.Folders(), done.Path)
	}
	return done, err
}

// missingParents returns the directories that restoring p creates with mode 0700, outermost first. It omits those in the
// user's home directory, where other users rarely need access.
func missingParents(p PlanEntry) (parents []string) {
	dir := LocalDir(p.Snapshot)
	if !p.Snapshot.SingleFile {
		dir = filepath.Dir(dir)
	}
	if inHome := !filepath.IsAbs(config.FolderName(dir)); inHome {
		return nil
	}

	for range osfs.MissingDirs(dir) {
		parents = slices.Insert(parents, 0, dir)
		dir = filepath.Dir(dir)
	}
	return parents
}

// privateParentsNote reports directories that were created with mode 0700.
func privateParentsNote(parents []string) report.Gap {
	return report.Gap{
		Kind: report.Private,
		Text: fmt.Sprintf("Only you can open %s, which coffer had to create.", human.And(parents)),
		Hint: advice.Say("Change the permissions if other users or services need access."),
	}
}

// madePrivate reports whether root's copy of p at path is closed to other users, unlike the original.
func madePrivate(p PlanEntry, path string) bool {
	const others = 0o077
	if uid, _ := osfs.EffectiveIDs(); uid != 0 || p.Entry.Mode&others == 0 {
		return false
	}
	now, err := osfs.Stat(path)
	return err == nil && now.Mode&others == 0
}

// privateCopyNote reports a copy that lacks the original's mode; see [restore.Options.Private]. It suggests no
// chmod, because the owner could replace the copy with a symlink before root runs the command.
func privateCopyNote(path string, mode uint32) report.Gap {
	return report.Gap{
		Kind: report.Private,
		Text: fmt.Sprintf("Only its owner can open %s, because other users can enter the folder around it.", path),
		Hint: advice.Sayf("The original had the mode %o.", mode),
	}
}

// entryOptions returns the [restore.Options] for restoring p, and the path that p will be written to.
func entryOptions(p PlanEntry, o RestoreOptions) (r restore.Options, written string, err error) {
	m := p.Listing.Target.Machine
	v := p.Version

	top := LocalDir(v.Snapshot)
	if o.To == "" && !filepath.IsAbs(top) {
		return r, "", errhint.Advise(fmt.Errorf("%s: %w", o.Path, ErrForeignPath),
			advice.Do("", action.Restore.For(o.Path).With(action.To("DIR"))))
	}

	r = restore.Options{
		To: top, Paths: []string{v.SnapshotPath}, Exact: o.Exact, Discard: o.Discard, Progress: o.Progress,
		UndoLog: o.undoFile(m), Command: o.Command, MoreFollow: o.More,
		Exclude: m.Settings.OwnExcludes(top, append(m.AccessKeyFiles(), m.File)...),
	}
	if m.ReadOnly != nil { // the access keys must not stay on a borrowed machine
		r.Exclude = m.Settings.OwnExcludes(top, m.File, filepath.Join(filepath.Dir(m.File), machine.SecretsFolder))
	}
	keepExcluded(m, &r, top)
	skipNestedEntries(&r, p, o.To == "")
	skipMissingDisks(&r, p.missingDisks)
	if p.skipsSystem {
		skipSystem(&r, p.wanted)
	}
	if p.onlyNames != nil {
		writeOnly(&r, p.onlyNames)
	}

	// With o.To, the file or folder keeps its name below o.To, without the folders above it.
	written = o.Path
	if o.To != "" {
		written = filepath.Join(o.To, osfs.EscapePath(filepath.Base(o.Path)))
		r.To = o.To
		r.Strip = true
		r.Private = true
		if v.Entry.Dir() {
			written = filepath.Join(o.To, osfs.ShortenName(filepath.Base(written)))
			r.To = written
		}
		r.Exclude = nil
	}

	// A snapshot from before a directory became a link would replace that link, and so hide all other files behind it.
	dir := o.Path
	if !v.Entry.Dir() {
		dir = filepath.Dir(dir)
	}
	if o.To == "" && !o.Exact && linksToOtherFolder(m.Settings.Folders, top, dir) {
		r.To = dir
		r.Strip = true
	}

	// The whole backup is restored, so there is no path to select or to strip.
	if v.SnapshotPath == "/" {
		r.Paths = nil
		r.Strip = false
	}
	r.OwnPaths = ownFiles(m, written)
	return r, written, nil
}

// writeOnly changes the restore options r to write only the named entries and to keep the attributes of existing
// directories. Each file is synced before being renamed into place. Otherwise a power cut could leave an empty file,
// which a second restore of missing files would skip.
func writeOnly(r *restore.Options, names map[string]bool) {
	r.Skip = func(name string, _ bool) bool { return !names[name] }
	r.Merge = true
	r.SyncEach = true
}

// restoreResultOf converts a restore's report to a [RestoreResult]. The caller must fill in the Path, Time and InUse fields.
func restoreResultOf(r report.Report) RestoreResult {
	return RestoreResult{
		Files:     r.Files,
		Bytes:     r.Bytes,
		Identical: r.Unchanged,
		Replaced:  r.Replaced,
		KeptIn:    r.KeptIn,
		Renamed:   r.Renamed,
		Unowned:   r.OwnersUnsupported,
		NoUndo:    r.NoUndo,
		Failed:    r.Failed,
		Warnings:  r.Warnings,
		Notes:     report.UnstableNotes(r.Unstable...),

		NewOwners: r.NewOwners,
		created:   r.New,
	}
}

// skipNestedEntries changes the restore options r to leave alone the sources nested inside p, which are restored from
// their own snapshots. inPlace indicates that files are being restored to their original location.
func skipNestedEntries(r *restore.Options, p PlanEntry, inPlace bool) {
	r.Skip = func(name string, dir bool) bool {
		// In its original location, a source may be behind a symlink, which must be restored first.
		if inPlace && !dir && !p.selection.IsNestedFile(name) {
			return false
		}
		return p.Skips(name, dir)
	}

	// An exact restore must not move the files of the nested entries away, nor the later work.
	keep := r.Excluded
	r.Excluded = func(name string, dir bool, size int64) bool {
		isLaterWork := dir && laterWorkDirPattern.MatchString(path.Base(name))
		return isLaterWork || p.Skips(name, false) || (keep != nil && keep(name, dir, size))
	}
}

// keepExcluded configures r to keep the files that are excluded from backups. An exact restore would otherwise
// remove them, because they are not in the snapshot. The exclusion rules come from the innermost configured folder
// that contains top, the snapshot's root directory.
func keepExcluded(m *machine.Machine, r *restore.Options, top string) {
	innermost := ""
	for _, f := range m.Settings.Folders {
		if at, ok := config.Within(f.Path, top); ok && len(f.Command) == 0 && len(f.Path) > len(innermost) {
			innermost = f.Path
			rules := ignore.Folder(f.Path, slices.Concat(f.Exclude, apps.DumpedExcludes(m.Settings, f.Path)))
			r.KeepCaches = f.ExcludeCaches
			r.Excluded = func(name string, dir bool, size int64) bool {
				tooLarge := f.ExcludeLarger > 0 && size > int64(f.ExcludeLarger)
				return rules.Match(path.Join(at, name), dir) || tooLarge
			}
		}
	}
}

// ownFiles returns coffer's own files and directories, which a restore to path must not replace.
//
// It omits backup targets on other network shares, because an unresponsive share would hang the restore. They need no
// protection: snapshots never contain a target, and restores delete nothing below a mount point.
func ownFiles(m *machine.Machine, path string) []string {
	destination, _ := config.ShareOf(path)
	return slices.DeleteFunc(append(m.Settings.OwnDirs(), m.File), func(own string) bool {
		share, _ := config.ShareOf(own)
		isTarget := slices.ContainsFunc(m.Targets(), func(t *machine.Target) bool { return t.Path == own })
		return isTarget && share.Path != "" && share != destination
	})
}
