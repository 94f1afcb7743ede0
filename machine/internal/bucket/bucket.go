// Package bucket backs up and restores buckets of the S3 gateway. It acts as an ordinary S3 client, so the service
// must be running.
//
// A bucket is presented as a directory tree in which each object is a file, with its headers, metadata and tags in an
// extended attribute. The bucket's settings are in an extended attribute of the root. A snapshot contains only the current
// version of each object; older versions are found in earlier snapshots.
//
// A full scan lists the whole bucket, whereas a partial scan looks up only the keys that the gateway has reported as changed.
// Either then reads the changed objects, so its snapshot shows a single moment only if nobody has written meanwhile. The
// snapshot records how many objects have changed during the backup.
package bucket

import (
	"context"
	"fmt"
	"os"
	"strings"

	"coffer/backup"
	"coffer/backup/tree"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
)

// Source is a bucket as the root directory of one backup.
type Source struct {
	dir
	ctx      context.Context
	client   *client
	settings Settings
	headers  headerCache
	owner    struct{ uid, gid uint32 } // the current user, because objects have no owner on this machine
}

// Open makes the named bucket the source of the backup with the options o. The caller must close the result afterwards.
//
// For a partial scan, each of o.Touched is o.Path, a slash and a key, and o.CountChanges must count the keys that have changed
// since.
func Open(ctx context.Context, settings config.S3, name string, o *backup.BackupOptions) (*Source, error) {
	c, err := connect(ctx, settings, name, forReading)
	if err != nil {
		return nil, err
	}
	if !c.exists {
		err := fmt.Errorf("the S3 gateway has no bucket %q", name)
		return nil, errhint.Advise(err, advice.Do("Get it back", action.Restore.For("/s3/"+name)))
	}

	s := &Source{ctx: ctx, client: c}
	s.source = s
	s.owner.uid = uint32(os.Getuid())
	s.owner.gid = uint32(os.Getgid())
	if s.settings, err = c.settings(ctx); err != nil {
		return nil, err
	}

	o.Files = &s.dir
	o.ObjectStore = true
	o.Changed = nil // the scan would look for them on the disk
	if o.Touched != nil {
		o.Touched = touchedPaths(o.Path, o.Touched)
		return s, nil
	}
	o.CountChanges = s.countChanges

	// A scan would take a very long listing for a call that hangs.
	return s, s.list()
}

// Close closes the connections to the gateway.
func (s *Source) Close() { s.client.closeIdle() }

// touchedPaths converts the changed keys in [backup.Request.Touched] to the paths of the files that they may affect.
// Those include each name with [conflictSuffix] on the way, since a key can create or remove a folder next to an object.
func touchedPaths(root string, keys []string) []string {
	paths := []string{}
	for _, key := range keys {
		path := root
		for segment := range strings.SplitSeq(strings.TrimPrefix(key, root+"/"), "/") {
			path += "/" + escape(segment)
			paths = append(paths, path+conflictSuffix)
		}
		paths = append(paths, path)
	}
	return paths
}

// countChanges lists the bucket again, and returns the number of objects that have been written or deleted since [Open].
func (s *Source) countChanges(ctx context.Context) (n int64, err error) {
	err = s.client.eachChange(ctx, "", s.objects, func(string, *object) { n++ })
	return n, err
}

// describe fills e with the metadata of an object.
func (s *Source) describe(v version, e *tree.Entry) {
	v.describe(e)
	e.Mode = 0o600
	e.UID, e.GID = s.owner.uid, s.owner.gid
}

// describe makes e a file with the version v. The inode number is its hash, so that a backup notices when that changes.
func (v version) describe(e *tree.Entry) {
	e.Type = tree.File
	e.Size = v.size
	e.Mtime = tree.Time{Sec: v.modified}
	e.Ctime = e.Mtime
	e.Inode = v.hash
}

// versionOf is the inverse of [version.describe].
func versionOf(e *tree.Entry) version {
	return version{size: e.Size, modified: e.Mtime.Sec, hash: e.Inode}
}
