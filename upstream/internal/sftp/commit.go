package sftp

import (
	"context"
	"hash/crc32"
	"path"
	"strings"

	"coffer/upstream"
	"coffer/upstream/layout"
)

// repositories is the prefix of the names that several machines write at the same time. The other folders belong to the
// S3 gateway, which has only one writer.
const repositories = "repo/"

// nameLocks is the number of locks that the names of objects share.
const nameLocks = 64

// lock is a mutex whose waiters can be canceled. The channel is full while it is held.
type lock chan struct{}

// hold calls fn while it holds the lock.
func (l lock) hold(ctx context.Context, fn func() error) error {
	select {
	case l <- struct{}{}:
		defer func() { <-l }()
		return fn()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// commit publishes the finished file temp as the named object if the conditions in o hold.
func (b *Backend) commit(ctx context.Context, s *session, temp, name string, o upstream.PutOptions) error {
	if !o.IfAbsent && o.IfMatch == "" {
		return b.moveIn(ctx, s, temp, layout.Path(name), replaceExisting)
	}

	// Another write may have ended while this one was sending its body.
	nameLock := b.names[crc32.ChecksumIEEE([]byte(name))%nameLocks]
	return nameLock.hold(ctx, func() error {
		if err := b.checkConditions(ctx, s, name, o); err != nil {
			return err
		}
		return b.moveIn(ctx, s, temp, layout.Path(name), !o.IfAbsent)
	})
}

// replaceExisting is a value for the parameter replace of moveIn.
const replaceExisting = true

// moveIn renames a temporary file to dst, which is relative to the backend's folder. It returns ErrExists if dst exists
// and may not be replaced. It creates the parent directory if needed, except where [Config].Folders forbids that.
func (b *Backend) moveIn(ctx context.Context, s *session, temp, dst string, replace bool) error {
	// The directory may be missing. Servers report that inconsistently, so create it and retry after any rejection,
	// except when writing the marker, which makeDir depends on.
	err := b.rename(ctx, s, temp, b.path(dst), replace)
	if !isServerReply(err) || dst == layout.Marker {
		return err
	}

	createAndRename := func() error {
		if err := b.makeDir(ctx, s, path.Dir(dst)); err != nil {
			return err
		}
		return b.rename(ctx, s, temp, b.path(dst), replace)
	}
	switch {
	case !strings.HasPrefix(dst, repositories):
		// The S3 gateway creates and removes its folders one at a time.
		return b.folders.hold(ctx, createAndRename)
	case len(b.config.Folders) == 0:
		return createAndRename()
	}

	// The folders of repositories were created in advance. A write must not create one; see [Config].Folders.
	return err
}

// removeEmptyFolders removes the empty parent directories of a deleted S3 gateway object. Clients may use a new
// directory per upload or per day, and each leftover directory costs a request when listing.
//
// It does nothing on cloud drives. Their listings can be stale and they delete directories recursively, so removing a
// seemingly empty directory could destroy new files.
func (b *Backend) removeEmptyFolders(ctx context.Context, s *session, name string) {
	if b.config.CloudDrive || strings.HasPrefix(name, repositories) {
		return
	}

	// Stop at the first directory that is not empty. Other errors are harmless. Keep top-level directories, which
	// other machines may be about to use.
	_ = b.folders.hold(ctx, func() error {
		for dir := path.Dir(layout.Path(name)); strings.Contains(dir, "/"); dir = path.Dir(dir) {
			if err := call(ctx, s, func() error { return s.RemoveDirectory(b.path(dir)) }); err != nil {
				return err
			}
		}
		return nil
	})
}
