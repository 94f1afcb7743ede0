package bucket

import (
	"context"
	"fmt"
	"hash/crc64"
	"maps"
	"slices"
	"sort"
	"strings"

	"github.com/minio/minio-go/v7"
)

// version identifies what an object contains, as far as a listing can tell.
type version struct {
	size     int64
	modified int64 // seconds since 1970

	// hash covers the ETag and the [listedHeaders]. The time alone would miss changes, because S3 reports whole seconds and does not
	// update the time when tags change.
	hash uint64
}

// hashOf returns [version.hash] for an object with the headers h and an ETag without quotes.
func hashOf(etag string, h headers) uint64 {
	text := []byte(etag)
	for _, name := range listedHeaders {
		text = append(text, h[name]...)
	}
	return crc64.Checksum(text, crc64.MakeTable(crc64.ISO))
}

// objectOf converts an entry of a listing.
func objectOf(o *minio.ObjectInfo) object {
	h := headers{tagsHeader: encodeTags(o.UserTags)}
	maps.Copy(h, o.UserMetadata)
	if o.ChecksumAlgorithm != defaultAlgorithm {
		h[algorithmHeader] = o.ChecksumAlgorithm
	}
	return object{key: o.Key, tags: h[tagsHeader], size: o.Size, modified: o.LastModified.Unix(), hash: hashOf(o.ETag, h)}
}

// object is an entry of a listing. It is kept small, because a backup holds one for each object in the bucket.
type object struct {
	key  string
	tags string // see [encodeTags]
	version
}

// listing holds objects in the byte order of their keys.
type listing []object

// list returns all objects whose keys start with prefix. It needs one request per thousand objects.
func (c *client) list(ctx context.Context, prefix string) (listing, error) {
	// Appending to a single slice would copy it many times, and leave spare capacity.
	const pageSize = 1024
	pages := []listing{nil}
	err := c.eachObject(ctx, prefix, func(o object) {
		if len(pages[len(pages)-1]) == pageSize {
			pages = append(pages, make(listing, 0, pageSize))
		}
		pages[len(pages)-1] = append(pages[len(pages)-1], o)
	})
	return slices.Concat(pages...), err
}

// eachObject calls fn for each object whose key starts with prefix, in the order of the keys.
func (c *client) eachObject(ctx context.Context, prefix string, fn func(object)) error {
	options := minio.ListObjectsOptions{Prefix: prefix, Recursive: true, WithMetadata: true}
	for o := range c.ListObjectsIter(ctx, c.bucket, options) {
		if o.Err != nil {
			return fmt.Errorf("listing bucket %q: %w", c.bucket, o.Err)
		}
		fn(objectOf(&o))
	}

	// A listing ends without an error when ctx is done.
	return ctx.Err()
}

// sample returns a few objects, which include the one with the given key and one below the folder of that name, if they exist.
func (c *client) sample(ctx context.Context, key string) (listing, error) {
	// The key itself comes first, and only siblings such as KEY.txt can lie between it and its folder.
	const count = 2
	found, err := c.firstObjects(ctx, key, count)
	if err != nil || len(found) < count || found[count-1].key >= key+"/" {
		return found, err
	}
	below, err := c.firstObjects(ctx, key+"/", 1)
	return append(found, below...), err
}

// firstObjects returns up to count objects whose keys start with prefix.
func (c *client) firstObjects(ctx context.Context, prefix string, count int) (found listing, err error) {
	options := minio.ListObjectsOptions{Prefix: prefix, Recursive: true, WithMetadata: true, MaxKeys: count}
	for o := range c.ListObjectsIter(ctx, c.bucket, options) {
		if o.Err != nil {
			return nil, fmt.Errorf("listing bucket %q: %w", c.bucket, o.Err)
		}
		if found = append(found, objectOf(&o)); len(found) == count {
			break
		}
	}
	return found, ctx.Err()
}

// eachChange lists the prefix again, and calls fn for each key that has been written or deleted since the listing l. now is
// nil for a deleted object.
func (c *client) eachChange(ctx context.Context, prefix string, l listing, fn func(key string, now *object)) error {
	err := c.eachObject(ctx, prefix, func(now object) {
		for len(l) > 0 && l[0].key < now.key {
			fn(l[0].key, nil)
			l = l[1:]
		}

		unchanged := false
		if len(l) > 0 && l[0].key == now.key {
			unchanged = l[0].version == now.version
			l = l[1:]
		}
		if !unchanged {
			fn(now.key, &now)
		}
	})
	if err != nil {
		return err
	}

	for _, gone := range l {
		fn(gone.key, nil)
	}
	return nil
}

// find returns the index of a key in l, or the index at which it would be inserted.
func (l listing) find(key string) (i int, found bool) {
	return sort.Find(len(l), func(i int) int { return strings.Compare(key, l[i].key) })
}

// below returns the objects whose keys start with prefix.
func (l listing) below(prefix string) listing {
	first, _ := l.find(prefix)
	l = l[first:]
	return l[:sort.Search(len(l), func(i int) bool { return !strings.HasPrefix(l[i].key, prefix) })]
}
