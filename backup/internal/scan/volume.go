package scan

import (
	"slices"
	"strconv"

	"coffer/backup/internal/reread"
	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// volume is the file system that contains a directory.
type volume struct {
	kind  osfs.Kind
	round *reread.Volume // nil: no unchanged file is read again
}

// diskDir is a [tree.SourceDir] of the file system.
type diskDir interface {
	Kind() osfs.Kind
	Device() uint64
}

// diskOf unwraps dir and returns the underlying file system directory. ok is false for other kinds of source, such as
// a bucket.
func diskOf(dir tree.SourceDir) (disk diskDir, ok bool) {
	watched, _ := dir.(watchedDir)
	disk, ok = watched.source.(diskDir)
	return disk, ok
}

// volumeOf identifies the file system that contains dir, which is the root of the source or a mount point below it.
// It also registers the file system with the reread plan, which schedules unchanged files to be read again.
func (s *scanner) volumeOf(path string, dir tree.SourceDir) (v volume) {
	if disk, ok := diskOf(dir); ok {
		v.kind = disk.Kind()
	}
	v.round = s.options.Reread.Volume(path, !v.kind.HasChangeTime())
	return v
}

// forgetInode clears e's inode number on file systems where such numbers are not stable across mounts. Hard-linked
// files are exempt, because the inode number identifies the links to the same file.
func (v volume) forgetInode(e *tree.Entry) {
	if !v.kind.KeepsInodes() && !isLinked(e) {
		e.Inode = 0
	}
}

// dueForReread reports whether the file e in this directory is scheduled to be read again although its metadata is
// unchanged. Rereading detects changes that did not update the timestamps.
func (n *dirNode) dueForReread(e *tree.Entry) bool {
	if n.volume.round == nil || e.Size == 0 {
		return false
	}

	// Make all hard links to a file due in the same scan, so that it is read only once.
	id := tree.Join(n.rel, e.Name)
	if isLinked(e) {
		id = strconv.FormatUint(e.Inode, 10)
	}
	return n.volume.round.Due(tree.Join(n.path, e.Name), id)
}

// compareReread handles a file that was read again although its metadata was unchanged. If the content matches the
// previous snapshot, the file is counted as unchanged. Otherwise the difference is reported, and is recorded so that
// backups to other targets reread the file too.
func (r *run) compareReread(t task) {
	if !t.reread {
		return
	}

	// Ignore files that were modified normally since the scanner saw them, and files whose holes differ, because the
	// same content would then be chunked differently.
	e := t.entry()
	if !sameMeta(e, t.old) || e.Size != t.old.Size || !slices.Equal(e.Holes, t.old.Holes) {
		return
	}

	if slices.Equal(e.Content, t.old.Content) {
		r.changedFiles.Add(-1)
		r.unchangedFiles.Add(1)
		return
	}

	path := tree.Join(t.node.path, e.Name)
	r.log.SilentlyChanged(path)
	r.options.Reread.RecordChange(path)
}
