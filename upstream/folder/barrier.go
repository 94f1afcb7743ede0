package folder

import (
	"context"
	"errors"
	"os"
	"path"

	"coffer/internal/durable"
	"coffer/upstream/layout"
)

// To survive power loss or an unplugged disk, a file system without a journal, such as FAT, needs two precautions
// that ext4 does not.
//
// The first is a write barrier, because the size of a renamed file is persisted only by a flush of the whole file
// system. That is slow, so an object written with [upstream.PutOptions.Deferred] shares the flush of the next
// non-deferred change.
//
// The second is write ordering, because directories and the allocation table reach the disk separately. An
// interruption between the two must never leave a name whose clusters are free or shared with another name, since
// removing it would later free another object's clusters. Clusters are therefore persisted before a name refers to
// them, and freed only after the name is gone.
//
// That order cannot be enforced while a file is being written, because the kernel may store its name and size at any
// time. So a temporary file that outlives its writer is not removed, except on FUSE, where most file systems have no
// clusters but interruptions are common.

// nativeWithoutJournal reports whether the file system has no journal and is not FUSE.
func (b *Backend) nativeWithoutJournal() bool { return b.noJournal && !durable.OnFUSE(b.tmp) }

// barrier makes earlier renames durable on a file system without a journal, by flushing the whole file system. It skips
// the flush if no object was renamed since the last one. The first flush is never skipped, because a previous process
// may have been killed before its own.
func (b *Backend) barrier() error {
	b.flushing.Lock()
	defer b.flushing.Unlock()
	if !b.noJournal || b.flushed.Swap(true) {
		return nil
	}

	err := durable.Flush(b.tmp)
	if err != nil {
		b.flushed.Store(false)
	}
	return err
}

// CreateFolders creates the named directories in advance if the file system has no journal, so that later writes need
// not create any. On such a file system, power loss during a mkdir can corrupt the directory and make the kernel
// remount the disk read-only, and no ordering of system calls prevents this.
func (b *Backend) CreateFolders(ctx context.Context, names []string) (err error) {
	defer wrapError(&err, "creating folders")
	if !b.noJournal {
		return nil
	}

	for _, name := range names {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := b.root.MkdirAll(layout.Dir(name+"/"), 0o700); err != nil {
			return err
		}
	}

	b.flushed.Store(false)
	return errors.Join(b.barrier(), b.syncTmp())
}

// syncTmp syncs the directory of temporary files if the file system has no journal. This makes the files' disk
// allocations durable, as well as any removals from the directory.
func (b *Backend) syncTmp() error {
	if !b.noJournal {
		return nil
	}
	return durable.SyncOpenDir(b.tmp)
}

// holdClusters keeps the file at p open, so that its disk space cannot be reused while a directory entry on disk still
// points to it. Call the returned function once the file's removal or replacement is durable. It does nothing on a
// journaling file system.
func (b *Backend) holdClusters(p string) (release func()) {
	// FUSE would rename an open file to a hidden name, which power loss would leave behind.
	if !b.nativeWithoutJournal() {
		return func() {}
	}

	// A file that cannot be opened is usually absent. Otherwise, the caller gets the error when it changes the file.
	file, err := b.root.OpenFile(p, os.O_RDONLY|noFollow, 0)
	if err != nil {
		return func() {}
	}
	return func() { _ = file.Close() }
}

// discard removes a file or directory that is not an object, such as a temporary file or an upload. On a file system
// without a journal, it syncs the parent directory before allowing the file's disk space to be freed.
func (b *Backend) discard(p string) error {
	if !b.noJournal {
		return b.root.RemoveAll(p)
	}

	release := b.holdClusters(p)
	defer release()
	return errors.Join(b.root.RemoveAll(p), b.dirs.sync(path.Dir(p)))
}
