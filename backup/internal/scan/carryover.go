package scan

import (
	"errors"
	"fmt"
	"hash/fnv"
	"slices"

	"coffer/backup/internal/chunk"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/errhint"
)

// Unreadable files are carried over from the previous snapshot. Otherwise a failing disk, a permission problem or a
// missing mount would look like a deletion, and the retention policy would eventually remove the last copies.

var (
	errUnmounted   = errhint.Reword(report.ErrNotMounted, "is no longer a mount point, so its disk is not backed up")
	errUnreachable = errhint.Reword(report.ErrNotMounted, "cannot be mounted: its server or disk may be offline")
	errMountGone   = errhint.Reword(report.ErrNotMounted, "was a mount point and has disappeared, so its disk is not backed up")
)

// carryOverContent replaces e, the entry of an unreadable file, with the file's entry from the previous snapshot. If there
// is no previous entry or the repository lacks its data, e is marked Missing instead.
func (r *run) carryOverContent(e, old *tree.Entry) {
	if !isSaved(old) || !r.isStored(old) {
		e.Flags |= tree.Missing
		e.Size = 0
		e.Content = nil
		e.Holes = nil
		return
	}

	*e = *old
	e.Flags |= tree.Changed
}

// withMountPoints adds the expected mount points to a directory listing, so that the scan notices those that are gone.
func (s *scanner) withMountPoints(n *dirNode, names []string) []string {
	// An empty source must stay empty, so that the backup refuses it: its own disk may be missing.
	if n.parent == nil && len(names) == 0 {
		return names
	}

	for _, name := range s.mounts.in(n) {
		if at, listed := slices.BinarySearch(names, name); !listed && name != "" {
			names = slices.Insert(names, at, name)
		}
	}
	return names
}

// vanished handles a directory entry that no longer exists. Normally it counts as deleted. A missing mount point is
// instead reported as a failure and keeps its files from the previous snapshot.
func (s *scanner) vanished(n *dirNode, slot int, name string, old *tree.Entry) error {
	if !s.mounts.has(n, name) {
		return nil
	}
	return s.carryOver(n, slot, name, old, errMountGone)
}

// deviceAfterOpen returns the device number of dir, a newly opened subdirectory of n. Opening it may have triggered an
// autofs mount. If the number differs from the earlier one, dev, the subdirectory's metadata in e is refreshed.
func deviceAfterOpen(n *dirNode, dir tree.SourceDir, e *tree.Entry, dev uint64) uint64 {
	disk, ok := diskOf(dir)
	if !ok || disk.Device() == dev {
		return dev
	}

	var now tree.Entry
	if n.dir.Stat(e.Name, &now) == nil && now.Type == tree.Dir {
		now.Device = e.Device
		*e = now
	}
	return disk.Device()
}

// checkMounted returns an error if the source itself is an expected mount point but is not mounted.
func (s *scanner) checkMounted(root *dirNode) error {
	if s.mounts.has(root, "") && root.self().Flags&tree.Mounted == 0 {
		return fmt.Errorf("is no longer a mount point: %w", report.ErrUnmounted)
	}
	return nil
}

// isStored reports whether the repository still has all the data of a file from the previous snapshot.
func (r *run) isStored(old *tree.Entry) bool {
	if !r.store.HasAll(old.Content) {
		return false
	}
	if old.Flags&tree.Indirect == 0 {
		return true
	}

	ids, err := old.ChunkIDs(func(id chunk.ID) ([]byte, error) { return r.store.NodeData(r.ctx, id) })
	return err == nil && r.store.HasAll(ids)
}

// carryOverDir fills in an unreadable or unmounted subdirectory of n from the previous snapshot. If that snapshot lacks it
// too, its entry e is marked Missing. dir is the open mount point, or a [unreadableDir] if opening failed.
func (s *scanner) carryOverDir(n, child *dirNode, e, old *tree.Entry, dir tree.SourceDir) error {
	if !isSaved(old) {
		e.Flags |= tree.Missing
		return errors.Join(dir.Close(), s.storeEmptyDir(n, e))
	}

	*e = *old

	// Only the topmost unreadable directory is flagged.
	if !n.unreadable {
		e.Flags |= tree.Changed
	}

	// Enter the directory anyway. Entries that cannot be examined are taken from the previous snapshot.
	child.unreadable = true
	return s.enter(n, child, dir, old)
}

// unreadableDir is a directory that cannot be opened.
type unreadableDir struct{ err error }

func (d unreadableDir) Names() ([]string, error) { return nil, d.err }

func (d unreadableDir) Stat(string, *tree.Entry) error { return d.err }

func (d unreadableDir) Details(string, *tree.Entry) error { return d.err }

func (d unreadableDir) Dir(string) (tree.SourceDir, error) { return nil, d.err }

func (d unreadableDir) File(string) (tree.SourceFile, error) { return nil, d.err }

func (d unreadableDir) Close() error { return nil }

// withPreviousNames adds the names from the previous snapshot to an incomplete listing of the directory n. It also
// marks n as unreadable and reports err, the listing error, unless n is already marked.
func (s *scanner) withPreviousNames(n *dirNode, prev *tree.Entry, names []string, err error) []string {
	// With no known names, mark the directory as missing rather than outdated, so that readers do not enter it.
	self := n.self()
	wasEmpty := isSaved(prev) && prev.Count == 0
	missing := err != nil && len(names)+len(n.previous) == 0 && !wasEmpty
	if !n.unreadable {
		n.unreadable = true
		self.Flags |= tree.Changed
		s.failed(n, "", err, missing || !isSaved(prev))
	}

	// The repository may have lost the copy that should be carried over.
	if prev != nil && prev.Count > 0 && len(n.previous) == 0 {
		s.coverage.addUnread(snapshot.Unread{Path: n.name(), Missing: true})
	}
	if missing {
		self.Flags &^= tree.Changed
		self.Flags |= tree.Missing
	}

	return withNamesOf(n.previous, names)
}

// withNamesOf adds the names of entries to names, and returns them sorted and without duplicates.
func withNamesOf(entries []tree.Entry, names []string) []string {
	for i := range entries {
		names = append(names, entries[i].Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// carryOver handles a file or directory that the scan could not examine because of err, by carrying over its entry from
// the previous snapshot. If there is no such entry, or the name is now excluded, the new snapshot omits the name.
func (s *scanner) carryOver(n *dirNode, slot int, name string, old *tree.Entry, err error) error {
	child := n.child(slot, name)

	// In an unreadable directory, the error was reported once for all names.
	if !n.unreadable {
		s.failed(n, name, err, !isSaved(old) || (old.Type == tree.File && !s.isStored(old)))
	}
	if old == nil || n.rules.Match(child.rel, old.Type == tree.Dir) {
		return nil
	}

	e := &n.entries[slot]
	*e = *old
	s.noteOwner(e)

	switch e.Type {
	case tree.Dir:
		return s.carryOverDir(n, child, e, old, unreadableDir{err})
	case tree.File:
		s.carryOverContent(e, old)
		if e.Flags&tree.Missing != 0 {
			s.coverage.addUnread(snapshot.Unread{Path: child.name(), Missing: true})
			return nil
		}
		if n.unreadable {
			// The directory has the flag Changed already.
			e.Flags = old.Flags
		}
		s.countCarriedOver(e)
	default:
		s.others.Add(1)
	}
	return nil
}

// includeCarriedOver includes a file whose entry comes from another snapshot, without reading it. If the repository no
// longer has its chunks, the file is reported as failed and marked Missing.
func (s *scanner) includeCarriedOver(n *dirNode, e *tree.Entry) {
	if s.isStored(e) {
		s.countCarriedOver(e)
		return
	}
	s.failed(n, e.Name, errors.New("the repository has lost its content"), true)
	s.carryOverContent(e, nil)
}

// countCarriedOver adds a file carried over from an earlier snapshot to the statistics.
func (s *scanner) countCarriedOver(e *tree.Entry) {
	s.files.Add(1)
	s.allFiles.Add(1)
	s.doneFiles.Add(1)
	s.allBytes.Add(e.Size)
	s.doneBytes.Add(e.Size)
}

// stableDeviceID identifies a file system by a hash of the path at which the walk first encounters it. Unlike the
// kernel's device number, this is stable across reboots.
func (s *scanner) stableDeviceID(dev uint64, path string) uint64 {
	if id, ok := s.deviceIDs[dev]; ok {
		return id
	}

	hash := fnv.New32a()
	hash.Write([]byte(path))
	id := uint64(hash.Sum32())
	s.deviceIDs[dev] = id
	return id
}
