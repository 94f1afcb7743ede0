package s3

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"

	"coffer/upstream"
)

// AsOfView reads a versioned bucket as it was at some time, so that later deletions, overwrites and additions have no
// effect. The service's own timestamps decide which version was current. It is safe for concurrent use.
type AsOfView struct {
	live     *Backend
	at       time.Time
	prefixes []string
	harmless func(name string) bool

	mu      sync.Mutex
	objects []asOfObject // sorted by name; nil until the versions have been listed
}

// asOfObject is the version of an object that a [AsOfView] shows.
type asOfObject struct {
	upstream.Info
	version string
	current bool // the bucket still shows the same content
}

// AsOf returns a view of the objects under the given prefixes as they were at the given time. Objects created later are
// hidden unless harmless(name) returns true. The view lists all object versions on first use.
func (b *Backend) AsOf(at time.Time, prefixes []string, harmless func(name string) bool) *AsOfView {
	return &AsOfView{live: b, at: at, prefixes: prefixes, harmless: harmless}
}

// load returns the objects in this view, listing them on first use. After an error, the next call tries again.
func (v *AsOfView) load(ctx context.Context) ([]asOfObject, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.objects != nil {
		return v.objects, nil
	}

	versions := make(map[string]*objectVersions)
	for _, prefix := range v.prefixes {
		if err := v.listVersions(ctx, prefix, versions); err != nil {
			return nil, err
		}
	}

	v.objects = make([]asOfObject, 0, len(versions))
	for _, name := range slices.Sorted(maps.Keys(versions)) {
		h := versions[name]
		shown := h.asOf
		if shown == nil && v.harmless(name) {
			shown = h.firstAfter
		}
		if shown == nil || shown.deleted {
			continue
		}

		info := upstream.Info{Name: name, Size: shown.size, ModTime: shown.time, ETag: shown.etag}
		v.objects = append(v.objects, asOfObject{Info: info, version: shown.id, current: h.currentETag == shown.etag})
	}
	return v.objects, nil
}

// objectVersions holds the versions of one object that matter to a [AsOfView].
type objectVersions struct {
	asOf        *version // the last one up to the time
	firstAfter  *version // the first one after the time that is not a delete marker
	currentETag string   // "" if a delete marker hides the object
}

type version struct {
	id, etag string
	size     int64
	time     time.Time
	deleted  bool
}

// listVersions fills the histories map with the version history of each object under prefix. It keeps only the versions
// just before and just after the view's point in time, plus the current ETag.
func (v *AsOfView) listVersions(ctx context.Context, prefix string, versions map[string]*objectVersions) error {
	return v.live.eachVersion(ctx, prefix, func(name string, o minio.ObjectInfo) {
		h := versions[name]
		if h == nil {
			h = new(objectVersions)
			versions[name] = h
		}

		ver := &version{id: o.VersionID, etag: unquote(o.ETag), size: o.Size, time: o.LastModified, deleted: o.IsDeleteMarker}
		if o.IsLatest && !ver.deleted {
			h.currentETag = ver.etag
		}

		// Versions are listed newest first, which breaks ties between equal timestamps.
		switch later := ver.time.After(v.at); {
		case !later && (h.asOf == nil || ver.time.After(h.asOf.time)):
			h.asOf = ver
		case later && !ver.deleted && (h.firstAfter == nil || !ver.time.After(h.firstAfter.time)):
			h.firstAfter = ver
		}
	})
}

// eachVersion calls fn for each version and delete marker below prefix. After a failed request the listing starts
// over, so fn may see a version twice.
func (b *Backend) eachVersion(ctx context.Context, prefix string, fn func(name string, o minio.ObjectInfo)) (err error) {
	defer upstream.WrapError(&err, "listing the versions of %q", prefix)

	options := minio.ListObjectsOptions{Prefix: b.prefix + prefix, Recursive: true, WithVersions: true}
	return b.do(ctx, func() error {
		for o := range b.core.ListObjectsIter(ctx, b.bucket, options) {
			if o.Err != nil {
				return o.Err
			}
			fn(strings.TrimPrefix(o.Key, b.prefix), o)
		}

		// The iterator returns no error when ctx is done.
		return ctx.Err()
	})
}

func byName(o asOfObject, name string) int { return strings.Compare(o.Name, name) }

// find returns the version of the named object that this point-in-time view shows, or [upstream.ErrNotExist].
func (v *AsOfView) find(ctx context.Context, name string) (asOfObject, error) {
	objects, err := v.load(ctx)
	if err != nil {
		return asOfObject{}, err
	}
	i, found := slices.BinarySearchFunc(objects, name, byName)
	if !found {
		return asOfObject{}, fmt.Errorf("looking for %q: %w", name, upstream.ErrNotExist)
	}
	return objects[i], nil
}

// Get is like [Backend.Get].
func (v *AsOfView) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	o, err := v.find(ctx, name)
	if err != nil {
		return nil, upstream.Info{}, err
	}
	return v.live.getVersion(ctx, name, o.version, off, n)
}

// Head is like [Backend.Head], but returns no metadata.
func (v *AsOfView) Head(ctx context.Context, name string) (upstream.Info, error) {
	o, err := v.find(ctx, name)
	return o.Info, err
}

// List is like [Backend.List].
func (v *AsOfView) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	objects, err := v.load(ctx)
	if err != nil {
		return err
	}

	first, _ := slices.BinarySearchFunc(objects, max(prefix, after), byName)
	for _, o := range objects[first:] {
		if !strings.HasPrefix(o.Name, prefix) {
			break
		}
		if o.Name == after {
			continue
		}
		if err := fn(o.Info); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// RollBack rolls back every object that was overwritten or deleted after the view's point in time. It makes a
// server-side copy of the earlier version, so the object gets a new modification time and a new object lock. Nothing
// is deleted, not even objects that were created later.
func (v *AsOfView) RollBack(ctx context.Context) error {
	objects, err := v.load(ctx)
	if err != nil {
		return err
	}

	const copiers = 8
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(copiers)
	for _, o := range objects {
		if o.current || o.ModTime.After(v.at) {
			continue
		}
		group.Go(func() (err error) {
			defer upstream.WrapError(&err, "reinstating %q", o.Name)
			_, err = v.live.copyWhole(ctx, o.Name, o.Info, o.version, upstream.PutOptions{})
			return err
		})
	}
	return group.Wait()
}
