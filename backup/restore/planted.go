package restore

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// Root restores into directories that other users can change, before and during the restore. The checks in this file
// keep it from adopting what they have planted there. They examine open directories, because names can be swapped.

// isRoot reports whether the restore can read every user's files and give them to other users.
func isRoot() bool {
	uid, _ := osfs.EffectiveIDs()
	return uid == 0
}

// ownerKey identifies an owner on a file system.
type ownerKey struct {
	device uint64
	uid    uint32
}

// ownerAfterRestore returns the owner that a file of the user uid gets when it is restored to d. That is someone else
// on a file system without owners, or if root may not set them. To find out, it creates a temporary file.
func (r *restorer) ownerAfterRestore(d *osfs.Dir, uid uint32) uint32 {
	key := ownerKey{d.Device(), uid}
	if owner, ok := r.actualOwners.Load(key); ok {
		return owner.(uint32)
	}

	// If a killed restore has left the file and it cannot be removed, Create fails.
	probe := tempName("owner")
	_ = d.Remove(probe)
	f, err := d.Create(probe)
	if err != nil {
		return uid
	}
	defer d.Remove(probe)
	defer f.Close()

	// Stat shows whether this has worked.
	_ = f.Apply(&tree.Entry{UID: uid, GID: osfs.UnknownID, Mode: 0o600}, false)
	var e tree.Entry
	if f.Stat(&e) != nil {
		return uid
	}
	r.actualOwners.Store(key, e.UID)
	return e.UID
}

// mayAdopt reports whether the existing file old, which has the content of e, may receive the attributes of e. If not,
// the file is written anew, because whoever has it open for writing could still change it afterwards.
func (r *restorer) mayAdopt(d *outDir, e, old *tree.Entry) bool {
	// Undo could not safely return the privileges of old either.
	if isRoot() && (osfs.Privileged(e) || osfs.Privileged(old)) {
		return false
	}
	return r.hasOwner(d, old, e.UID)
}

// hasOwner reports whether a file in d has the owner that root's restore gives to a file of the user uid. It is always
// true for other processes, which cannot change owners.
func (r *restorer) hasOwner(d *outDir, file *tree.Entry, uid uint32) bool {
	if file.Type == tree.Symlink && uid == osfs.UnknownID {
		uid = osfs.Nobody
	}
	return !isRoot() || file.UID == uid || file.UID == r.ownerAfterRestore(d.Dir, uid)
}

// checkOwner returns an error if root would put the files of the user uid into a directory of another user, who could
// read them and mix them with their own.
func (r *restorer) checkOwner(d *osfs.Dir, uid uint32) error {
	if !isRoot() {
		return nil
	}
	var now tree.Entry
	if err := d.Stat("", &now); err != nil {
		return err
	}

	// In a user namespace, root has no special rights in a directory whose owner is hidden.
	if now.UID == 0 || now.UID == uid || now.UID == osfs.UnknownID {
		return nil
	}
	if r.owners.users.isFormerID(now.UID, uid) || now.UID == r.ownerAfterRestore(d, uid) {
		return nil
	}
	return fmt.Errorf("it belongs to the user %s, who could read and replace files that are not theirs: "+
		"rename it, change its owner or restore to a new folder", userName(now.UID))
}

// checkChown returns an error if root must not give the existing directory d to the user uid. A user can give a
// private directory of root's the name of a saved one, in order to become its owner.
func (r *restorer) checkChown(d *outDir, uid uint32) error {
	if !isRoot() || uid == 0 || uid == osfs.UnknownID {
		return nil
	}
	var now tree.Entry
	if err := d.Stat("", &now); err != nil {
		return err
	}
	const othersRead = 0o005
	private := now.UID == 0 && now.Mode&othersRead != othersRead && now.Flags&tree.Mounted == 0
	if private && mayBeRenamed(d.Dir) && !isEmpty(d.Dir) && r.ownerAfterRestore(d.Dir, uid) != 0 {
		return fmt.Errorf("it is a private folder of root, which the restore would give to the user %s: "+
			"rename it, change its owner or restore to a new folder", userName(uid))
	}
	return nil
}

// errSwapped means that a directory which the restore has just created is not the one that it then opened.
var errSwapped = errors.New("another program has replaced the new folder")

// checkCreated returns an error if root has opened another directory than the one that it just created.
func (r *restorer) checkCreated(d *osfs.Dir) error {
	if isRoot() && (r.checkOwner(d, 0) != nil || !isEmpty(d)) {
		return errSwapped
	}
	return nil
}

func isEmpty(d *osfs.Dir) bool {
	names, err := d.Names()
	return err == nil && len(names) == 0
}

func userName(uid uint32) string {
	return cmp.Or(osfs.UserName(uid), strconv.FormatUint(uint64(uid), 10))
}

// statAncestors returns the metadata of d and of the directories above it, as far as they can be opened.
func statAncestors(d *osfs.Dir) (all []tree.Entry) {
	var e, below tree.Entry
	for d.Stat("", &e) == nil && !sameFile(&e, &below) {
		all = append(all, e)
		up, err := d.Dir("..")
		if err != nil {
			break
		}
		defer up.Close()
		d, below = up, e
	}
	return all
}

// mayBeRenamed reports whether a user other than root could have renamed d or a directory above it. That does not matter
// for the directories of an interrupted restore, which belong to root until the end.
func mayBeRenamed(d *osfs.Dir) bool {
	const othersWrite, sticky = 0o022, 0o1000
	for i, e := range statAncestors(d) {
		if e.UID == 0 && e.Mode == unfinishedDirMode {
			return false
		}
		shared := e.Mode&othersWrite != 0 && e.Mode&sticky == 0
		if i > 0 && (e.UID != 0 || shared) {
			return true
		}
	}
	return false
}

// keepPrivate implements Options.Private for e, which is restored into the destination or, if it is a directory, as the
// destination.
func (r *restorer) keepPrivate(e *tree.Entry) {
	if !r.options.Private || !isRoot() || e.Type == tree.Symlink {
		return
	}

	above := statAncestors(r.top.Dir)
	if e.Type == tree.Dir && len(above) > 0 {
		above = above[1:]
	}
	const othersEnter = 0o011
	shutsOutOthers := func(dir tree.Entry) bool {
		return (dir.UID == 0 || dir.UID == e.UID) && dir.Mode&othersEnter == 0
	}
	if slices.ContainsFunc(above, shutsOutOthers) {
		return
	}

	// Setting an ACL would set the mode as well.
	e.Mode &^= 0o077
	e.Xattrs = slices.DeleteFunc(slices.Clone(e.Xattrs), func(x tree.Xattr) bool { return x.Name == osfs.AccessACL })
}
