package folder

import (
	"context"
	"errors"
	"os"
	"path"

	"coffer/internal/durable"
	"coffer/upstream/layout"
)

// A cut is a power failure or an unplugged disk. To survive it, a file system without a journal, such as FAT, needs two
// things that ext4 does not need.
//
// First, a barrier. It stores the size of a renamed file only with a flush of the whole file system. That is slow, so
// an object with [upstream.PutOptions.Deferred] waits for the flush of the next other change.
//
// Second, an order. Directories and the table of clusters reach the disk one after the other. A cut between them must
// never leave a name whose clusters are free, or have a second name: removing that name would later free the clusters
// of another object. So clusters are stored before a name refers to them, and freed after the name is gone.

// barrier makes all earlier changes durable on a file system without a journal, by flushing the whole file system. It
// skips the flush if no object was renamed since the last one. The first barrier of a Backend always flushes, because
// another process may have been killed before its own barrier.
func (f *Backend) barrier() error {
	f.flushing.Lock()
	defer f.flushing.Unlock()
	if !f.noJournal || f.flushed.Swap(true) {
		return nil
	}

	err := durable.Flush(f.tmp)
	if err != nil {
		f.flushed.Store(false)
	}
	return err
}

// CreateFolders creates folders in advance, if the file system has no journal. There, a power cut while a folder is
// created can damage it, and the kernel then makes the whole disk read-only. No order of calls prevents this, so later
// writes should not have to create folders.
func (f *Backend) CreateFolders(ctx context.Context, names []string) (err error) {
	defer explain(&err, "creating folders")
	if !f.noJournal {
		return nil
	}

	for _, name := range names {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := f.root.MkdirAll(layout.Dir(name+"/"), 0o700); err != nil {
			return err
		}
	}

	f.flushed.Store(false)
	return errors.Join(f.barrier(), f.syncTmp())
}

// syncTmp syncs the folder .coffer/tmp, if the file system has no journal. This makes the allocation of clusters
// durable, and also the removal of names from this folder.
func (f *Backend) syncTmp() error {
	if !f.noJournal {
		return nil
	}
	return durable.SyncNames(f.tmp)
}

// holdClusters keeps the file at p open until release is called, if the file system has no journal. So the clusters of
// the file stay allocated until the caller has durably removed or replaced its name.
func (f *Backend) holdClusters(p string) (release func()) {
	// FUSE would rename an open file to a hidden name, which a cut leaves behind.
	if !f.noJournal || durable.OnFUSE(f.tmp) {
		return func() {}
	}

	// A file that cannot be opened is usually absent. Otherwise, the caller gets the error when it changes the file.
	file, err := f.root.OpenFile(p, os.O_RDONLY|noFollow, 0)
	if err != nil {
		return func() {}
	}
	return func() { _ = file.Close() }
}

// discard removes a file or a folder that is no object, such as a temporary file or an upload. Without a journal, it
// makes the removal of the name durable before the clusters of a file are freed.
func (f *Backend) discard(p string) error {
	if !f.noJournal {
		return f.root.RemoveAll(p)
	}

	release := f.holdClusters(p)
	defer release()
	return errors.Join(f.root.RemoveAll(p), f.dirs.sync(path.Dir(p)))
}
