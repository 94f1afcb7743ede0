package scan

import (
	"slices"

	"coffer/backup/osfs"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// Shares finds mounted network shares and cloud drives, which a scan excludes without accessing them.
type Shares interface {
	// Below returns the mount points below folder. Each path begins with folder.
	Below(folder string) []string
}

// findShares reloads the list of network shares to exclude.
func (r *run) findShares() {
	if r.options.Shares != nil && r.options.Files == nil {
		r.shares.Store(new(r.options.Shares.Below(r.options.Path)))
	}
}

// isShare reports whether the named entry of dir is the mount point of an excluded network share.
func (r *run) isShare(dir *dirNode, name string) bool {
	shares := r.shares.Load()
	return shares != nil && len(*shares) > 0 && slices.Contains(*shares, tree.Join(dir.path, name))
}

// openedShare reports whether the subdirectory e of parent, which was just opened, turns out to be a network share.
// Such a share may be missing from the list made at the start of the scan, because autofs mounts it only when its
// directory is opened.
func (s *scanner) openedShare(parent *dirNode, e *tree.Entry, opened tree.SourceDir) bool {
	if s.options.Shares == nil || s.options.Files != nil {
		return false
	}

	// A Stat error is reported later, when the directory is scanned.
	var now tree.Entry
	if opened.Stat("", &now) != nil || now.Device == parent.dev {
		return false
	}

	s.findShares()
	return s.isShare(parent, e.Name)
}

// excludeShare excludes the network share at path from the snapshot by clearing its entry e. If the previous snapshot
// has files there, it reports the share as newly excluded.
func (s *scanner) excludeShare(path string, e, old *tree.Entry) {
	if old != nil && old.Count > 0 {
		s.log.Excluded(path)
	}
	*e = tree.Entry{}
}

// cloudOnly handles a placeholder for a file or directory whose content is only in the cloud. It does not read the
// placeholder, which would trigger a download, but keeps the version from the previous snapshot, if any. Unless that
// version is known to be up to date, the report counts the entry as cloud-only.
func (s *scanner) cloudOnly(n *dirNode, slot int, old *tree.Entry) error {
	e := &n.entries[slot]
	saved := old != nil && old.Flags&tree.Missing == 0 && (e.Type == tree.Dir || s.isStored(old))
	if !saved {
		s.log.InCloud()
		*e = tree.Entry{}
		return nil
	}

	if e.Type == tree.Dir {
		s.log.InCloud()
		return s.carryOverDir(n, n.child(slot, e.Name), e, old, unreadableDir{osfs.ErrInCloud})
	}

	current := e.Size == old.Size && e.Mtime == old.Mtime
	*e = *old
	if !current {
		s.log.InCloud()
		s.coverage.addUnread(snapshot.Unread{Path: n.name(e.Name)})
		e.Flags |= tree.Changed
	}

	s.noteOwner(e)
	s.countCarriedOver(e)
	return nil
}
