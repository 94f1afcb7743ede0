package source

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"coffer/backup"
	"coffer/proxy"
	"coffer/proxy/index"
	"coffer/proxy/objects"
)

// Result counts what Restore did.
type Result struct {
	Restored int // objects
	Kept     int // objects that the bucket has already
}

// errExists stops the restore of one object.
var errExists = errors.New("the bucket has this object")

// Restore puts the objects of a backup back into a bucket, which it creates if necessary. It replaces
// only objects that are lost.
func Restore(ctx context.Context, gateway *proxy.Proxy, bucket string, repo *backup.Repo, s *backup.Snapshot) (r Result, err error) {
	store, release, err := gateway.Hold(ctx)
	if err != nil {
		return r, err
	}
	defer release()
	err = repo.Walk(ctx, s, "", func(name string, e backup.Entry) error {
		name = strings.TrimPrefix(path.Clean(name), "/")
		a := attributes{}
		if value, ok := e.Xattrs[attribute]; ok {
			if err := json.Unmarshal(value, &a); err != nil {
				return fmt.Errorf("attributes of %q: %w", name, err)
			}
		}
		if name == "" {
			return createBucket(ctx, store, bucket, a)
		}
		if e.Dir() {
			return nil
		}
		err := restore(ctx, gateway, store, bucket, repo, s, name, e, a)
		switch {
		case errors.Is(err, errExists):
			r.Kept++
			return nil
		case err == nil:
			r.Restored++
		}
		return err
	})
	if err != nil {
		return r, fmt.Errorf("restoring bucket %q: %w", bucket, err)
	}
	return r, nil
}

func createBucket(ctx context.Context, store *objects.Store, bucket string, a attributes) error {
	b := &index.Bucket{Versioning: a.Versioning, Tags: a.Tags}
	if a.CORS != "" {
		b.CORS = []byte(a.CORS)
	}
	err := store.CreateBucket(ctx, bucket, b)
	if errors.Is(err, objects.ErrBucketExists) {
		return nil
	}
	return err
}

func restore(ctx context.Context, gateway *proxy.Proxy, store *objects.Store, bucket string, repo *backup.Repo, s *backup.Snapshot, name string, e backup.Entry, a attributes) error {
	key, ok := Key(name)
	if !ok || e.Type != "file" {
		return fmt.Errorf("%q is not an object of a bucket: %w", name, fs.ErrInvalid)
	}
	w := &objects.Write{Bucket: bucket, Key: key, Headers: a.Headers, Meta: a.Meta, Tags: a.Tags, Check: func(newest *index.Object) error {
		if newest != nil && !newest.Marker && !newest.Lost {
			return errExists
		}
		return nil
	}}
	if err := store.Begin(ctx, w); err != nil {
		return err
	}
	content, err := repo.ReadFile(ctx, s, name)
	if err != nil {
		return err
	}
	_, err = store.Put(ctx, w, gateway.NewBody(content, e.Size))
	return err
}
