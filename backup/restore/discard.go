package restore

import (
	"errors"
	"fmt"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// fileVersion is a fingerprint that changes whenever a program saves the file. The zero value means that there is no
// file.
type fileVersion struct {
	kind  tree.Type
	inode uint64
	size  int64
	mtime tree.Time
}

func versionOf(e *tree.Entry) fileVersion {
	return fileVersion{kind: e.Type, inode: e.Inode, size: e.Size, mtime: e.Mtime}
}

// discardName returns a hidden name for a file that is about to be deleted. Renaming the file first lets the restore
// check for last-moment edits without a race. The file may hold the only copy of such an edit, so the name must not
// look temporary: temporary files are deleted automatically.
func discardName(name string) string {
	return ".coffer-discard-" + tempName(name)[len(tree.TemporaryPrefix):]
}

// discard replaces the old file with the restored file e, without keeping a copy. However, if another program has just
// modified the old file, discard saves it in the "Replaced" folder.
func (r *restorer) discard(d *outDir, e, old *tree.Entry) error {
	// A restore that was killed may have left an edit under this name.
	aside := discardName(old.Name)
	var left tree.Entry
	if d.Stat(aside, &left) == nil {
		if err := r.moveToReplaced(d, &left); err != nil {
			return err
		}
	}

	made := creationStep(e)
	made.Discarded = true
	r.undo.add(d.relPathOf(old.Name), made)
	moved, err := swap(d.Dir, old.Name, d.Dir, aside)
	if !moved {
		return err
	}

	// No other program uses this name, so the file cannot be replaced between the check and the removal.
	var now tree.Entry
	if err == nil && d.Stat(aside, &now) == nil && versionOf(&now) == versionOf(old) {
		return d.Remove(aside)
	}
	return errors.Join(err, r.keepEdit(d, e, old))
}

// keepEdit rescues an old file that was edited just as the restore was replacing it with e. It moves the old file to
// the "Replaced" folder. If that fails, the error tells the user where to find the file.
func (r *restorer) keepEdit(d *outDir, e, old *tree.Entry) error {
	aside := discardName(old.Name)
	if err := r.moveEdit(d, e, old); err != nil {
		return fmt.Errorf("another program just saved it; that version is now called %s: %w", aside, err)
	}
	return nil
}

// moveEdit moves the old file from its hidden name ([discardName]) to the "Replaced" folder, where it gets its original
// name back. e is the restored file that took its place.
func (r *restorer) moveEdit(d *outDir, e, old *tree.Entry) error {
	kept, err := r.prepareMove(d, old, creationStep(e))
	if err != nil {
		return err
	}
	if err := move((*osfs.Dir).MoveNonAtomic, d.Dir, discardName(old.Name), kept.Dir, old.Name); err != nil {
		return err
	}

	r.reportMoved(d, old.Name, kept)
	return nil
}
