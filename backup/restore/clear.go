package restore

import (
	"errors"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// clearExtras clears the destination directory d of files that are not in the snapshot, for [Options.Exact]. It moves
// them to the "Replaced" folder. Temporary files from an interrupted restore are deleted instead.
func (r *restorer) clearExtras(d *outDir, entries []tree.Entry) {
	found, err := r.extrasIn(d, entries)
	if err != nil {
		r.log.Failed(d.path, err)
	}

	for _, name := range found.temporary {
		r.prepareChange(d)
		if err := d.Remove(name); err != nil {
			r.log.Warn(d.path, err)
		}
	}
	for _, name := range found.files {
		r.clear(d, name)
	}
}

// extraNames are the names in a directory that the snapshot lacks.
type extraNames struct {
	files     []string
	logs      []string // of saved databases; they move with their database, or stay
	temporary []string // incomplete files of a restore that was killed
}

// extrasIn lists the files in the destination directory d that are not in the snapshot.
//
// It skips directories that this restore created. It also skips those that must be left alone: the "Replaced" folder
// and its subfolders, ZFS's snapshot directory, mounts that were not backed up, and caches if Options.KeepCaches is
// set.
func (r *restorer) extrasIn(d *outDir, entries []tree.Entry) (found extraNames, err error) {
	foreignMount := d.mounted && d.entry.Flags&tree.Mounted == 0
	if d.created || foreignMount || d.inReplaced() || (r.options.KeepCaches && isCache(d.Dir)) {
		return found, nil
	}
	names, err := d.Names()
	if osfs.IsZFSControl(d.name, names) {
		return found, nil
	}

	saved := r.savedNames(entries)
	for _, name := range names {
		isReplacedDir := name == Replaced && d == d.replaced.top
		db, isLog := osfs.DatabaseOf(name)
		switch {
		case isReplacedDir || saved(name) || d.isClosedLostAndFound(name):
			// It stays.
		case isLog && saved(db) && d.statRegular(name).Type != 0 && d.hasDatabase(db):
			found.logs = append(found.logs, name)
		case tree.IsTemporary(name):
			found.temporary = append(found.temporary, name)
		default:
			found.files = append(found.files, name)
		}
	}
	return found, err
}

// isClosedLostAndFound reports whether backups skip the named entry of d; see [osfs.IsClosedLostAndFound].
func (d *outDir) isClosedLostAndFound(name string) bool {
	var e tree.Entry
	return name == osfs.LostAndFound && d.Stat(name, &e) == nil && osfs.IsClosedLostAndFound(&e)
}

// savedNames returns a function that reports whether a file name matches one of the entries. The match ignores case if
// the destination's file system does. The file system is probed only when necessary, because the probe creates a
// temporary file, even in a dry run.
func (r *restorer) savedNames(entries []tree.Entry) func(name string) bool {
	exact := make(map[string]bool, len(entries))
	folded := make(map[string]bool, len(entries))
	for _, name := range r.destNames(entries) {
		exact[name] = true
		folded[osfs.NoCase.Key(name)] = true
	}
	return func(name string) bool {
		return exact[name] || (folded[osfs.NoCase.Key(name)] && r.naming() != osfs.AnyName)
	}
}

// inReplaced reports whether d is at or below the "Replaced" folder, where restores keep the files that they would
// otherwise overwrite. Those files must stay there even if they are not in the snapshot, so [Options.Exact] skips the
// folder.
func (d *outDir) inReplaced() bool {
	for ; d != d.replaced.top; d = d.parent {
		if d.parent == d.replaced.top {
			return d.name == Replaced
		}
	}
	return false
}

func isCache(d *osfs.Dir) bool {
	b, err := d.ReadSmall(osfs.CacheTag, 1<<10)
	return err == nil && osfs.IsCacheTag(b)
}

// isVaultServer reports whether d is the existing folder of a vault server, whose content a restore must not change.
func (d *outDir) isVaultServer() bool { return !d.created && osfs.IsVaultServer(d.Dir) }

// clear moves an unwanted file or directory from d to the "Replaced" folder. Protected files, such as those excluded
// from backups, stay in place; see [restorer.protects]. Errors are recorded in the restore's report.
func (r *restorer) clear(d *outDir, name string) {
	some, all, err := r.protects(d.Dir, name, tree.Join(d.rel, name))
	switch {
	case err != nil || all:
		// Nothing moves.
	case some:
		err = r.clearInside(d, name)
	default:
		err = r.moveExtra(d, name)
	}
	if unlessGone(err) != nil {
		r.log.Failed(tree.Join(d.path, name), err)
	}
}

// clearInside moves the contents of the named subdirectory of d to the Replaced folder entry by entry. It is used
// when the subdirectory cannot be moved as a whole because some of its files must stay.
func (r *restorer) clearInside(d *outDir, name string) error {
	sub, err := r.openExtra(d, name)
	if err != nil {
		return err
	}

	// finishDirs restores the mode of each directory in the list.
	r.dirs = append(r.dirs, sub)

	names, err := sub.Names()
	for _, n := range names {
		r.clear(sub, n)
	}
	return err
}

// openExtra opens the named subdirectory of d, which the snapshot lacks, in order to move entries out of it. The caller
// must restore its mode.
func (r *restorer) openExtra(d *outDir, name string) (sub *outDir, err error) {
	sub = &outDir{
		parent:   d,
		name:     name,
		path:     tree.Join(d.path, name),
		rel:      tree.Join(d.rel, name),
		replaced: d.replaced,
	}
	var old tree.Entry
	if err := d.Stat(name, &old); err != nil {
		return nil, err
	}
	sub.Dir, sub.oldMode, err = openUnlocked(d.Dir, name)
	if err != nil {
		return nil, err
	}
	r.noteExistingDir(sub, &old)
	return sub, nil
}

// protects reports whether some or all of the named file or directory is protected from cleanup. The cleanup
// ([Options.Exact]) moves away files that are not in the snapshot. Protected are coffer's own files, mount points,
// sockets and files excluded from backups. rel is the entry's path relative to the snapshot's root.
func (r *restorer) protects(in *osfs.Dir, name, rel string) (some, all bool, err error) {
	var e tree.Entry
	if err := in.Stat(name, &e); err != nil {
		return false, false, err
	}

	if r.protectsEntry(&e, rel) {
		return true, true, nil
	}
	if e.Type != tree.Dir {
		return false, false, nil
	}

	d, oldMode, err := openUnlocked(in, name)
	if err != nil {
		return false, false, err
	}
	defer d.Close()
	if oldMode != 0 {
		defer func() { err = errors.Join(err, d.Chmod(oldMode)) }()
	}
	names, err := d.Names()
	if err != nil {
		return false, false, err
	}
	if osfs.IsZFSControl(name, names) {
		return true, true, nil
	}

	for _, child := range names {
		marksCache := r.options.KeepCaches && child == osfs.CacheTag && isCache(d)
		marksTarget := osfs.IsTargetFile(child) && r.isTarget(d, child)
		marksVault := child == osfs.VaultSettings && osfs.IsVaultServer(d)
		if marksCache || marksTarget || marksVault {
			return true, true, nil
		}

		found, _, err := r.protects(d, child, tree.Join(rel, child))
		if err != nil {
			return some, false, err
		}
		some = some || found
	}
	return some, false, nil
}

// protectsEntry reports whether the existing file or directory e must stay in place when a restore clears away extra
// files ([Options.Exact]). It does not look inside directories.
func (r *restorer) protectsEntry(e *tree.Entry, rel string) bool {
	isDir := e.Type == tree.Dir
	isSocket := e.Type == 0
	isMountPoint := isDir && e.Flags&tree.Mounted != 0
	if isSocket || isMountPoint || r.isOwn(e) || r.rules.Match(rel, isDir) {
		return true
	}

	// Cloud-only files are not backed up, and removing one would remove it from the cloud too.
	excluded := r.options.Excluded != nil && r.options.Excluded(rel, isDir, e.Size)
	return excluded || e.InCloud
}

// isTarget reports whether a directory contains backups. file is the name of the file that identifies
// a target.
func (r *restorer) isTarget(d *osfs.Dir, file string) bool {
	b, err := d.ReadSmall(file, 1<<20)
	return err == nil && osfs.IsTarget(b, []string{r.store.TargetID()})
}
