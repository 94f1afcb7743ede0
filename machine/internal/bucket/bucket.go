// Package bucket backs up and restores buckets of the S3 endpoint. It acts as an ordinary S3 client, so the service
// must be running.
//
// A bucket is presented as a directory tree in which each object is a file, with its headers, metadata and tags in an
// extended attribute. A snapshot contains only the current version of each object; older versions are found in
// earlier snapshots.
package bucket

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/crc64"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"

	"coffer/backup/tree"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
)

// headersXattr is the name of the extended attribute that contains the headers of an object, in JSON.
const headersXattr = "user.coffer.s3"

// dir presents the keys with a common prefix as a directory.
type dir struct {
	ctx     context.Context
	client  *client
	files   map[string]minio.ObjectInfo // by file name
	folders map[string]string           // prefixes by folder name
}

// Open returns the named bucket as a backup source.
func Open(ctx context.Context, settings config.S3, name string) (tree.SourceDir, error) {
	c, err := connect(ctx, settings, name, forReading)
	if err != nil {
		return nil, err
	}
	if !c.exists {
		err := fmt.Errorf("the S3 endpoint has no bucket %q", name)
		return nil, errhint.Advise(err, advice.Do("Get it back", action.Restore.For("/s3/"+name)))
	}
	return c.list(ctx, "")
}

// list lists the objects whose keys start with prefix and presents them as a directory.
func (c *client) list(ctx context.Context, prefix string) (tree.SourceDir, error) {
	d := &dir{ctx: ctx, client: c, files: make(map[string]minio.ObjectInfo), folders: make(map[string]string)}
	var files []minio.ObjectInfo
	for o := range c.ListObjectsIter(ctx, c.bucket, minio.ListObjectsOptions{Prefix: prefix, WithMetadata: true}) {
		if o.Err != nil {
			return nil, fmt.Errorf("listing bucket %q: %w", c.bucket, o.Err)
		}
		if segment, isFolder := strings.CutSuffix(strings.TrimPrefix(o.Key, prefix), "/"); isFolder {
			d.folders[escape(segment)] = o.Key
		} else {
			files = append(files, o)
		}
	}

	// The name of a file depends on whether a folder has the same name, so the files come last.
	for _, o := range files {
		name := escape(strings.TrimPrefix(o.Key, prefix))
		if d.folders[name] != "" {
			name += conflictSuffix
		}
		d.files[name] = o
	}

	// A listing ends without an error when ctx is done.
	return d, ctx.Err()
}

func (d *dir) Names() ([]string, error) {
	names := slices.AppendSeq(slices.Collect(maps.Keys(d.files)), maps.Keys(d.folders))
	slices.Sort(names)
	return names, nil
}

// Stat describes an object or a folder in d. The empty name means d itself.
func (d *dir) Stat(name string, e *tree.Entry) error {
	if o, ok := d.files[name]; ok {
		return file{info: o}.Stat(e)
	}
	if name != "" && d.folders[name] == "" {
		return fs.ErrNotExist
	}
	e.Type = tree.Dir
	e.Mode = 0o700
	setOwner(e)
	return nil
}

// setOwner makes the current user the owner of e, because objects have no owner on this machine.
func setOwner(e *tree.Entry) {
	e.UID = uint32(os.Getuid())
	e.GID = uint32(os.Getgid())
}

// Details does nothing, because an object's headers are only available once it is opened. [file.Details] adds them to
// the entry.
func (d *dir) Details(string, *tree.Entry) error { return nil }

func (d *dir) Dir(name string) (tree.SourceDir, error) {
	if d.folders[name] == "" {
		return nil, fs.ErrNotExist
	}
	return d.client.list(d.ctx, d.folders[name])
}

func (d *dir) File(name string) (tree.SourceFile, error) {
	o, ok := d.files[name]
	if !ok {
		return nil, fs.ErrNotExist
	}

	core := minio.Core{Client: d.client.Client}
	body, info, header, err := core.GetObject(d.ctx, d.client.bucket, o.Key, getOptions())
	if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
		return nil, fs.ErrNotExist
	}
	if err != nil {
		return nil, fmt.Errorf("object %q: %w", o.Key, err)
	}

	// Only a listing contains the tags.
	info.UserTags = o.UserTags
	return file{body, info, header}, nil
}

func (d *dir) Close() error { return nil }

// file is an object that is being read.
type file struct {
	io.ReadCloser
	info   minio.ObjectInfo
	header http.Header
}

// Stat describes the object as a file in e. It sets the inode number to a hash of the ETag and tags, so that a backup
// notices when either changes. The modification time alone would miss changes, because S3 reports whole seconds and
// does not update the time when tags change.
func (f file) Stat(e *tree.Entry) error {
	modified := tree.Time{Sec: f.info.LastModified.Unix()}
	e.Type = tree.File
	e.Mode = 0o600
	setOwner(e)
	e.Size = f.info.Size
	e.Mtime = modified
	e.Ctime = modified
	e.Inode = crc64.Checksum([]byte(f.info.ETag+encodeTags(f.info.UserTags)), crc64.MakeTable(crc64.ISO))
	return nil
}

// storedHeaders are the headers that a backup keeps, besides the metadata.
var storedHeaders = []string{
	"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Content-Type",
	"X-Amz-Storage-Class",
}

// Details puts the headers, metadata and tags of the object into an extended attribute.
func (f file) Details(e *tree.Entry) error {
	headers := make(map[string]string)
	for name := range f.header {
		if strings.HasPrefix(name, "X-Amz-Meta-") || slices.Contains(storedHeaders, name) {
			headers[name] = f.header.Get(name)
		}
	}
	if len(f.info.UserTags) > 0 {
		headers[tagsHeader] = encodeTags(f.info.UserTags)
	}

	value, err := json.Marshal(headers)
	e.Xattrs = []tree.Xattr{{Name: headersXattr, Value: value}}
	return err
}
