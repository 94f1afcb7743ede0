package open

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/internal/config"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// A new machine looks at a bucket in several independent steps, each of which connects and reads the same key files
// and snapshots. A memo lets the later steps reuse the answers, which saves most of the round trips.

const (
	memoAge     = 30 * time.Second
	memoObject  = 64 << 10 // bytes in the largest object that is remembered
	memoListing = 10_000   // names that are remembered of a listing
)

type memoKey struct{}

// memo holds the opened buckets and the recent answers of a context.
type memo struct {
	buckets   sync.Map // Backend by account
	responses sync.Map // *answer by request
}

// account identifies a bucket and the way to reach it.
type account struct {
	at                                       config.Location
	region, caFile, accessKey, accessKeyFile string
	iam                                      bool
}

// request is a Get, or a List if list is set.
type request struct {
	account
	list        bool
	name, after string
}

// response is the result of a request. It never changes.
type response struct {
	received time.Time
	infos    []upstream.Info // of the object, or the start of the listing
	complete bool            // infos is the whole listing
	content  []byte
	absent   error // the object does not exist
}

// WithMemo returns a context in which read-only buckets share their connections, and may answer with key files,
// snapshots and listings that are up to half a minute old. Use it only while nothing is being written to them. If ctx
// already has a memo, it is returned unchanged.
func WithMemo(ctx context.Context) context.Context {
	if memoOf(ctx) != nil {
		return ctx
	}
	return context.WithValue(s3.WithSharedRegions(ctx), memoKey{}, new(memo))
}

// WithoutMemo undoes [WithMemo], except that the regions of buckets stay known.
func WithoutMemo(ctx context.Context) context.Context { return context.WithValue(ctx, memoKey{}, nil) }

func memoOf(ctx context.Context) *memo {
	m, _ := ctx.Value(memoKey{}).(*memo)
	return m
}

// recent returns the remembered answer to r, or an empty one.
func (m *memo) recent(r request) *response {
	if found, ok := m.responses.Load(r); ok && time.Since(found.(*response).received) < memoAge {
		return found.(*response)
	}
	return &response{received: time.Now()}
}

// memoized is a bucket that uses the memo of each call's context, if there is one.
type memoized struct {
	Backend
	account account
}

func (c Config) account() account {
	return account{c.At, c.Region, c.CAFile, c.AccessKey, c.AccessKeyFile, c.IAM}
}

// usesMemo reports whether c describes the current state of a bucket that is only read.
func (c Config) usesMemo() bool { return c.ReadOnly && c.At.Kind == config.KindS3 && c.AsOf.IsZero() }

// memoFor returns the memo for an object or a prefix, or nil. Readers of the index and the packs must notice a
// concurrent prune, and the objects of the S3 gateway are not read twice.
func memoFor(ctx context.Context, name string) *memo {
	if strings.Contains(name, "/index/") || strings.Contains(name, "/packs/") || strings.HasPrefix(name, "s3/") {
		return nil
	}
	return memoOf(ctx)
}

func (m memoized) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	cache := memoFor(ctx, name)
	if cache == nil || upstream.RepairEnabled(ctx) {
		return m.Backend.Get(ctx, name, off, n)
	}

	r := request{account: m.account, name: name}
	a := cache.recent(r)
	if a.absent != nil {
		return nil, upstream.Info{}, a.absent
	}
	if a.infos == nil {
		body, info, err := m.Backend.Get(ctx, name, off, n)
		if errors.Is(err, upstream.ErrNotExist) {
			a.absent = err
			cache.responses.Store(r, a)
		}
		if _, length := upstream.ClipRange(off, n, info.Size); err != nil || length != info.Size || length > memoObject {
			return body, info, err
		}
		defer body.Close()

		a.infos = []upstream.Info{info}
		if a.content, err = io.ReadAll(body); err != nil {
			return nil, upstream.Info{}, err
		}
		cache.responses.Store(r, a)
	}

	off, n = upstream.ClipRange(off, n, int64(len(a.content)))
	return io.NopCloser(bytes.NewReader(a.content[off : off+n])), a.infos[0], nil
}

// List replays what an earlier listing has returned, and asks the bucket only for the rest.
func (m memoized) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	cache := memoFor(ctx, prefix)
	if cache == nil {
		return m.Backend.List(ctx, prefix, after, fn)
	}

	r := request{account: m.account, list: true, name: prefix, after: after}
	known := cache.recent(r)
	for _, info := range known.infos {
		if err := fn(info); err != nil {
			return err
		}
		after = info.Name
	}
	if known.complete {
		return nil
	}

	a := &response{received: known.received, infos: slices.Clone(known.infos)}
	err := m.Backend.List(ctx, prefix, after, func(info upstream.Info) error {
		if len(a.infos) < memoListing {
			a.infos = append(a.infos, info)
		}
		return fn(info)
	})
	a.complete = err == nil && len(a.infos) < memoListing
	cache.responses.Store(r, a)
	return err
}
