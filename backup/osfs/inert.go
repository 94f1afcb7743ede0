package osfs

import (
	"slices"

	"coffer/backup/tree"
)

// A mount with nosuid or nodev ignores the privileges of programs or devices, and so allows users to attach file
// systems in which they have chosen all owners and modes. A backup marks such entries as inert, so that a restore does
// not make their privileges effective elsewhere.

// inertMark is the extended attribute that marks an entry as inert; see backup/FORMAT.md.
const inertMark = "\x00inert"

func isInertMark(x tree.Xattr) bool { return x.Name == inertMark }

func isCapability(x tree.Xattr) bool { return x.Name == "security.capability" }

func isDevice(e *tree.Entry) bool { return e.Type == tree.CharDevice || e.Type == tree.BlockDevice }

// IsInert reports whether e is marked as a program or a device whose mount ignored its privileges.
func IsInert(e *tree.Entry) bool { return slices.ContainsFunc(e.Xattrs, isInertMark) }

// MayBeInert reports whether e has privileges that a mount could ignore.
func MayBeInert(e *tree.Entry) bool { return Privileged(e) || isDevice(e) }

// ignoresPrivileges reports whether e has privileges that have no effect on the mount of fd.
func ignoresPrivileges(fd handle, e *tree.Entry) bool {
	return (Privileged(e) && isNosuid(fd)) || (isDevice(e) && isNodev(fd))
}

// IgnoresPrivileges reports whether e has privileges that would have no effect in d.
func (d *Dir) IgnoresPrivileges(e *tree.Entry) (ignored bool) {
	// A directory that cannot be opened fails the caller's next step.
	_ = d.with(func(fd handle) error {
		ignored = ignoresPrivileges(fd, e)
		return nil
	})
	return ignored
}

// MarkInert marks e as inert. It does not modify the previous e.Xattrs, which other entries may share.
func MarkInert(e *tree.Entry) {
	if !IsInert(e) {
		// The name sorts before those of all real attributes.
		e.Xattrs = slices.Concat([]tree.Xattr{{Name: inertMark}}, e.Xattrs)
	}
}

// RemovePrivileges takes the setuid and setgid bits and the capabilities from a program, and makes a device accessible
// only to root. It reports whether that has changed anything.
func RemovePrivileges(e *tree.Entry) (changed bool) {
	if !isDevice(e) {
		changed = Privileged(e)
		e.Mode &^= setuidOrSetgid
		e.Xattrs = slices.DeleteFunc(slices.Clone(e.Xattrs), isCapability)
		return changed
	}

	// The group's bits also limit an ACL, but setting the ACL would bring them back.
	changed = e.UID != 0 || e.Mode&0o077 != 0
	e.UID = 0
	e.Mode &= 0o700
	e.Xattrs = slices.DeleteFunc(slices.Clone(e.Xattrs), func(x tree.Xattr) bool { return x.Name == AccessACL })
	return changed
}
