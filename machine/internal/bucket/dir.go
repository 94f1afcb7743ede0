package bucket

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"sync"

	"coffer/backup/tree"
)

// dir presents the objects with a common prefix as a directory. Until [dir.Names] has listed it or one of its parents, it asks
// the gateway about each name, so that a partial scan lists nothing.
type dir struct {
	source *Source
	prefix string // "" or with a trailing slash

	isListed bool
	objects  listing

	samples sync.Map // by key, the result of [client.sample]
}

// list lists all objects below d, unless that has been done.
func (d *dir) list() (err error) {
	if !d.isListed {
		d.objects, err = d.source.client.list(d.source.ctx, d.prefix)
		d.isListed = err == nil
	}
	return err
}

// Names must not run concurrently with the other methods of d.
func (d *dir) Names() ([]string, error) {
	if err := d.list(); err != nil {
		return nil, err
	}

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

// lookup returns either the folder or the object that has the given name in d, or else [fs.ErrNotExist].
func (d *dir) lookup(name string) (*dir, *object, error) {
	segment, ok := unescape(name)
	if !ok {
		return nil, nil, fs.ErrNotExist
	}
	key := d.prefix + segment
	known, err := d.objectsAround(key)
	if err != nil {
		return nil, nil, err
	}

	below := known.below(key + "/")
	hasSuffix := strings.HasSuffix(name, conflictSuffix)
	if len(below) > 0 && !hasSuffix {
		return &dir{source: d.source, prefix: key + "/", isListed: d.isListed, objects: below}, nil, nil
	}
	if i, found := known.find(key); found && hasSuffix == (len(below) > 0) {
		return nil, &known[i], nil
	}
	return nil, nil, fs.ErrNotExist
}

// objectsAround returns a listing that shows whether key is an object, a folder or both. It is the same for each call.
func (d *dir) objectsAround(key string) (listing, error) {
	if d.isListed {
		return d.objects, nil
	}
	sample, known := d.samples.Load(key)
	if !known {
		sample, _ = d.samples.LoadOrStore(key, sync.OnceValues(func() (listing, error) { return d.source.client.sample(d.source.ctx, key) }))
	}
	return sample.(func() (listing, error))()
}

// Stat describes an object or a folder in d. The empty name means d itself.
func (d *dir) Stat(name string, e *tree.Entry) error {
	if name != "" {
		_, o, err := d.lookup(name)
		if err != nil {
			return err
		}
		if o != nil {
			d.source.describe(o.version, e)
			return nil
		}
	}

	e.Type = tree.Dir
	e.Mode = 0o700
	e.UID, e.GID = d.source.owner.uid, d.source.owner.gid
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
	folder, _, err := d.lookup(name)
	if folder == nil {
		return nil, cmp.Or(err, fs.ErrNotExist)
	}
	return folder, nil
}

// getAttempts limits the attempts to open an object that clients keep replacing.
const getAttempts = 3

func (d *dir) File(name string) (tree.SourceFile, error) {
	_, o, err := d.lookup(name)
	if o == nil {
		return nil, cmp.Or(err, fs.ErrNotExist)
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
