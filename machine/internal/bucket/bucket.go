// Package bucket backs up and restores buckets of the S3 gateway. It acts as an ordinary S3 client, so the service
// must be running.
//
// A bucket is presented as a directory tree in which each object is a file, with its headers, metadata and tags in an
// extended attribute. The bucket's settings are in an extended attribute of the root. A snapshot contains only the current
// version of each object; older versions are found in earlier snapshots.
//
// A backup lists the whole bucket and then reads the changed objects one after another, so its snapshot shows a single
// moment only if nobody has written meanwhile. [Source.CountChanges] finds that out.
package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"slices"
	"strings"

	"coffer/backup/tree"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
)

// Source is a bucket as it was listed by [Open]. It is the root directory of a backup.
type Source struct {
	dir
	ctx      context.Context
	client   *client
	settings Settings
	headers  headerCache
	owner    struct{ uid, gid uint32 } // the current user, because objects have no owner on this machine
}

// Open lists the named bucket, and returns it as a backup source.
func Open(ctx context.Context, settings config.S3, name string) (*Source, error) {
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
	s.objects, err = c.list(ctx, "")
	return s, err
}

// CountChanges lists the bucket again, and returns the number of objects that have been written or deleted since [Open].
func (s *Source) CountChanges(ctx context.Context) (n int64, err error) {
	err = s.client.eachChange(ctx, "", s.objects, func(string, *object) { n++ })
	return n, err
}

// describe fills e with the metadata of an object. The inode number is the hash of its version, so that a backup notices
// when that changes.
func (s *Source) describe(v version, e *tree.Entry) {
	e.Type = tree.File
	e.Mode = 0o600
	e.UID, e.GID = s.owner.uid, s.owner.gid
	e.Size = v.size
	e.Mtime = tree.Time{Sec: v.modified}
	e.Ctime = e.Mtime
	e.Inode = v.hash
}

// versionOf is the inverse of [Source.describe].
func versionOf(e *tree.Entry) version {
	return version{size: e.Size, modified: e.Mtime.Sec, hash: e.Inode}
}

// dir presents the objects with a common prefix as a directory.
type dir struct {
	source  *Source
	prefix  string // "" or with a trailing slash
	objects listing
}

func (d *dir) Names() ([]string, error) {
	var names []string
	for rest := d.objects; len(rest) > 0; {
		segment, _, isFolder := strings.Cut(rest[0].key[len(d.prefix):], "/")
		name := escape(segment)
		if isFolder {
			rest = rest[len(rest.below(d.prefix+segment+"/")):]
		} else {
			name += rest.suffixOf(rest[0].key)
			rest = rest[1:]
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return names, nil
}

// lookup returns the folder or else the object that has the given name in d. Both results are nil if there is neither.
func (d *dir) lookup(name string) (*dir, *object) {
	segment, ok := unescape(name)
	if !ok {
		return nil, nil
	}

	key := d.prefix + segment
	if below := d.objects.below(key + "/"); len(below) > 0 && !strings.HasSuffix(name, conflictSuffix) {
		return &dir{source: d.source, prefix: key + "/", objects: below}, nil
	}
	if i, found := d.objects.find(key); found {
		return nil, &d.objects[i]
	}
	return nil, nil
}

// Stat describes an object or a folder in d. The empty name means d itself.
func (d *dir) Stat(name string, e *tree.Entry) error {
	switch folder, o := d.lookup(name); {
	case o != nil:
		d.source.describe(o.version, e)
	case folder != nil || name == "":
		e.Type = tree.Dir
		e.Mode = 0o700
		e.UID, e.GID = d.source.owner.uid, d.source.owner.gid
	default:
		return fs.ErrNotExist
	}
	return nil
}

// Details adds the bucket's settings to the root. An object's headers are only available once it is opened, so [file.Details]
// adds those.
func (d *dir) Details(name string, e *tree.Entry) error {
	if d.prefix != "" || name != "" {
		return nil
	}
	return d.source.settings.addTo(e)
}

func (d *dir) Dir(name string) (tree.SourceDir, error) {
	folder, _ := d.lookup(name)
	if folder == nil {
		return nil, fs.ErrNotExist
	}
	return folder, nil
}

// getAttempts limits the attempts to open an object that clients keep replacing.
const getAttempts = 3

func (d *dir) File(name string) (tree.SourceFile, error) {
	_, o := d.lookup(name)
	if o == nil {
		return nil, fs.ErrNotExist
	}

	s := d.source
	content, now, err := s.client.get(s.ctx, o.key, o.tags)
	for try := 1; errors.Is(err, errReplaced) && try < getAttempts; try++ {
		content, now, err = s.client.get(s.ctx, o.key, o.tags)
	}
	if statusOf(err) == http.StatusNotFound {
		return nil, fs.ErrNotExist
	}
	if err != nil {
		return nil, fmt.Errorf("object %q: %w", o.key, err)
	}
	return &file{ReadCloser: content, source: s, state: now}, nil
}

func (d *dir) Close() error { return nil }

// file is an object that is being read.
type file struct {
	io.ReadCloser
	source *Source
	state  state
}

func (f *file) Stat(e *tree.Entry) error {
	f.source.describe(f.state.version, e)
	return nil
}

// Details puts the headers, metadata and tags of the object into an extended attribute.
func (f *file) Details(e *tree.Entry) error {
	value, err := f.state.headers.encode()
	e.Xattrs = []tree.Xattr{{Name: headersXattr, Value: f.source.headers.share(value)}}
	return err
}
