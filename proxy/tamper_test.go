package proxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/prometheus/client_golang/prometheus"

	"coffer/test/need"
	"coffer/upstream"
)

// tamperingBackend is a backend in memory whose objects a test can change.
type tamperingBackend struct {
	mu      sync.Mutex
	objects map[string]storedObject
	uploads map[string]map[int][]byte
	metas   map[string]map[string]string
	count   int
	fail    func(op, name string) error // before the call takes effect
	after   func(op, name string) error // after the call took effect
}

type storedObject struct {
	data []byte
	meta map[string]string
	etag string
}

func newTamperingBackend() *tamperingBackend {
	return &tamperingBackend{objects: make(map[string]storedObject), uploads: make(map[string]map[int][]byte), metas: make(map[string]map[string]string)}
}

func (b *tamperingBackend) call(op, name string, do func() error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.fail != nil {
		if err := b.fail(op, name); err != nil {
			return err
		}
	}
	if err := do(); err != nil {
		return err
	}
	if b.after != nil {
		return b.after(op, name)
	}
	return nil
}

func (b *tamperingBackend) store(name string, data []byte, meta map[string]string) {
	b.count++
	b.objects[name] = storedObject{data, meta, fmt.Sprint(b.count)}
}

func (b *tamperingBackend) info(name string, s storedObject) upstream.Info {
	return upstream.Info{Name: name, Size: int64(len(s.data)), ETag: s.etag, Meta: s.meta}
}

func (b *tamperingBackend) Put(_ context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	data, err := io.ReadAll(body)
	if err != nil {
		return upstream.Info{}, err
	}
	if size >= 0 && int64(len(data)) != size {
		return upstream.Info{}, fmt.Errorf("body of %d bytes, declared %d", len(data), size)
	}
	err = b.call("put", name, func() error {
		if _, there := b.objects[name]; there && o.IfAbsent {
			return upstream.ErrExists
		}
		b.store(name, data, o.Meta)
		return nil
	})
	return upstream.Info{}, err
}

func (b *tamperingBackend) Get(_ context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	var body io.ReadCloser
	var info upstream.Info
	err := b.call("get", name, func() error {
		s, ok := b.objects[name]
		if !ok {
			return upstream.ErrNotExist
		}
		off = min(off, int64(len(s.data)))
		end := int64(len(s.data))
		if n >= 0 {
			end = min(end, off+n)
		}
		body, info = io.NopCloser(bytes.NewReader(s.data[off:end])), b.info(name, s)
		return nil
	})
	return body, info, err
}

func (b *tamperingBackend) Head(_ context.Context, name string) (upstream.Info, error) {
	var info upstream.Info
	err := b.call("head", name, func() error {
		s, ok := b.objects[name]
		if !ok {
			return upstream.ErrNotExist
		}
		info = b.info(name, s)
		return nil
	})
	return info, err
}

func (b *tamperingBackend) names() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Sorted(maps.Keys(b.objects))
}

func (b *tamperingBackend) List(_ context.Context, prefix, after string, fn func(upstream.Info) error) error {
	for _, name := range b.names() {
		if strings.HasPrefix(name, prefix) && name > after {
			if err := fn(upstream.Info{Name: name}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (*tamperingBackend) EventuallyConsistent() bool { return false }
func (*tamperingBackend) Locker() upstream.Locker    { return nil }
func (*tamperingBackend) Parity() upstream.Parity    { return nil }
func (*tamperingBackend) Close() error               { return nil }

func (*tamperingBackend) Free(context.Context) (int64, error) { return 1 << 40, nil }

func (b *tamperingBackend) Delete(_ context.Context, name string) error {
	return b.call("delete", name, func() error {
		delete(b.objects, name)
		return nil
	})
}

func (b *tamperingBackend) Copy(_ context.Context, dst, src string, o upstream.PutOptions) (upstream.Info, error) {
	return upstream.Info{}, b.call("copy", dst, func() error {
		s, ok := b.objects[src]
		if !ok {
			return upstream.ErrNotExist
		}
		b.store(dst, s.data, o.Meta)
		return nil
	})
}

func (b *tamperingBackend) StartMultipart(_ context.Context, name string, o upstream.PutOptions) (string, error) {
	var id string
	err := b.call("start", name, func() error {
		b.count++
		id = fmt.Sprint(b.count)
		b.uploads[id], b.metas[id] = make(map[int][]byte), o.Meta
		return nil
	})
	return id, err
}

func (b *tamperingBackend) PutPart(_ context.Context, name, id string, number int, body io.Reader, size int64) (string, error) {
	data, err := io.ReadAll(body)
	if err != nil || int64(len(data)) != size {
		return "", errors.Join(err, fmt.Errorf("part of %d bytes, declared %d", len(data), size))
	}
	return "part", b.call("part", name, func() error {
		if b.uploads[id] == nil {
			return upstream.ErrNotExist
		}
		b.uploads[id][number] = data
		return nil
	})
}

func (b *tamperingBackend) CompleteMultipart(_ context.Context, name, id string, parts []upstream.Part, _ upstream.PutOptions) (upstream.Info, error) {
	return upstream.Info{}, b.call("complete", name, func() error {
		if b.uploads[id] == nil {
			return upstream.ErrNotExist
		}
		var data []byte
		for _, part := range parts {
			data = append(data, b.uploads[id][part.Number]...)
		}
		b.store(name, data, b.metas[id])
		delete(b.uploads, id)
		return nil
	})
}

func (b *tamperingBackend) AbortMultipart(_ context.Context, name, id string) error {
	return b.call("abort", name, func() error {
		delete(b.uploads, id)
		return nil
	})
}

func (b *tamperingBackend) ListMultipart(context.Context, string, func(upstream.Upload) error) error {
	return nil
}

// startTampering starts a gateway over a liar.
func startTampering(t testing.TB) (*testEndpoint, *tamperingBackend) {
	l := newTamperingBackend()
	return startEndpoint(t, func(c *Config) { c.Backend = l }), l
}

// randomBytes are always the same for one seed.
func randomBytes(seed byte, size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

// read reads an object or a range of it, and returns the bytes before an error.
func read(t testing.TB, c *minio.Client, key string, off, n int64) ([]byte, error) {
	t.Helper()
	var o minio.GetObjectOptions
	if n >= 0 {
		if err := o.SetRange(off, off+n-1); err != nil {
			t.Fatal(err)
		}
	}
	core := minio.Core{Client: c}
	body, _, _, err := core.GetObject(t.Context(), "bucket", key, o)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return io.ReadAll(body)
}

// putTestObjects creates objects of every kind, and returns their contents.
func putTestObjects(t testing.TB, g *testEndpoint) map[string][]byte {
	t.Helper()
	c := g.client()
	if err := c.MakeBucket(t.Context(), "bucket", minio.MakeBucketOptions{}); err != nil {
		t.Fatal(err)
	}
	objects := map[string][]byte{
		"empty": {}, "small": randomBytes(1, 1000), "chunks": randomBytes(2, 300000), "stream": randomBytes(3, 1<<20+1),
		"parts": randomBytes(4, 11<<20),
	}
	for key, data := range objects {
		put(t, c, key, data)
	}
	_, err := c.CopyObject(t.Context(), minio.CopyDestOptions{Bucket: "bucket", Object: "copy"}, minio.CopySrcOptions{Bucket: "bucket", Object: "chunks"})
	if err != nil {
		t.Fatal(err)
	}
	objects["copy"] = objects["chunks"]
	return objects
}

func put(t testing.TB, c *minio.Client, key string, data []byte) {
	t.Helper()
	_, err := c.PutObject(t.Context(), "bucket", key, bytes.NewReader(data), int64(len(data)), minio.PutObjectOptions{PartSize: 5 << 20})
	if err != nil {
		t.Fatalf("putting %s: %v", key, err)
	}
}

// wantGetFails checks that a GET of key fails, and that the bytes before the error are a beginning of want.
func wantGetFails(t *testing.T, c *minio.Client, key string, want []byte, what string) {
	t.Helper()
	got, err := read(t, c, key, 0, -1)
	if err == nil {
		t.Errorf("%s: a GET of %s succeeds", what, key)
	}
	if !bytes.HasPrefix(want, got) || (len(got) == len(want) && len(want) > 0) {
		t.Errorf("%s: a GET of %s returns %d bytes, which are not the first of %d bytes", what, key, len(got), len(want))
	}
	var e minio.ErrorResponse
	if errors.As(err, &e) && (e.Key != key || e.Code != "ObjectCorrupt") {
		t.Errorf("%s: the error for %s is %s of %q", what, key, e.Code, e.Key)
	}
}

// TestTamper: if the backend changes an object in any way, a GET fails. It never returns a wrong byte,
// and never a part as if it were complete.
func TestTamper(t *testing.T) {
	g, l := startTampering(t)
	c := g.client()
	objects := putTestObjects(t, g)
	for _, key := range slices.Sorted(maps.Keys(objects)) {
		want := objects[key]
		if got, err := read(t, c, key, 0, -1); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("%s before all: %d bytes, %v", key, len(got), err)
		}
		name := g.storedName("bucket", key, "")
		whole := l.objects[name]
		try := func(what string, s storedObject) {
			t.Helper()
			l.objects[name] = s
			wantGetFails(t, c, key, want, what)
			l.objects[name] = whole
		}
		for _, at := range flipOffsets(t, len(whole.data)) {
			data := bytes.Clone(whole.data)
			data[at] ^= 1
			try(fmt.Sprintf("flipped at %d of %d", at, len(data)), storedObject{data, whole.meta, whole.etag})
		}
		n := len(whole.data)
		for _, cut := range []int{0, 1, 191, 192, n / 2, n - 545, n - 32, n - 1} {
			if cut >= 0 && cut < n {
				try(fmt.Sprintf("cut at %d", cut), storedObject{whole.data[:cut], whole.meta, whole.etag})
			}
		}
		try("extended", storedObject{append(bytes.Clone(whole.data), 0), whole.meta, whole.etag})
		try("doubled", storedObject{append(bytes.Clone(whole.data), whole.data...), whole.meta, whole.etag})
		try("metadata stripped", storedObject{whole.data, nil, whole.etag})
		envelope := []byte(whole.meta["coffer"])
		envelope[len(envelope)/2] ^= 1
		try("envelope flipped", storedObject{whole.data, map[string]string{"coffer": string(envelope)}, whole.etag})
		try("plain bytes", storedObject{want, whole.meta, whole.etag})
		delete(l.objects, name)
		wantGetFails(t, c, key, want, "deleted")
		l.objects[name] = whole
	}
}

// flipOffsets returns offsets at which to flip a bit: all of a small object, and the important ones of a
// large object.
func flipOffsets(t *testing.T, n int) []int {
	var out []int
	if n <= 2000 {
		for i := 0; i < n; i += need.Rounds(t, 9, 1) {
			out = append(out, i)
		}
		return out
	}
	out = append(out, 0, 8, 11, 20, 40, 75, 130, 160, 184, 191, 192, 65727, 65728, 65743, 65744)
	for back := 1; back <= 600; back += 37 {
		out = append(out, n-back)
	}
	for i := 1; i < 6; i++ {
		out = append(out, n/6*i)
	}
	return slices.DeleteFunc(out, func(at int) bool { return at < 0 || at >= n })
}

// TestSwap: two objects of the same size are exchanged, with and without their envelopes.
func TestSwap(t *testing.T) {
	need.Slow(t)
	g, l := startTampering(t)
	c := g.client()
	putTestObjects(t, g)
	one, two := randomBytes(8, 5000), randomBytes(9, 5000)
	put(t, c, "one", one)
	put(t, c, "two", two)
	a := g.storedName("bucket", "one", "")
	b := g.storedName("bucket", "two", "")
	first, second := l.objects[a], l.objects[b]
	l.objects[a], l.objects[b] = second, first
	wantGetFails(t, c, "one", one, "swapped")
	wantGetFails(t, c, "two", two, "swapped")
	l.objects[a] = storedObject{second.data, first.meta, first.etag}
	l.objects[b] = storedObject{first.data, second.meta, second.etag}
	wantGetFails(t, c, "one", one, "bytes swapped")
	wantGetFails(t, c, "two", two, "bytes swapped")
	l.objects[a] = storedObject{first.data, second.meta, first.etag}
	wantGetFails(t, c, "one", one, "envelope swapped")
}

// TestRollback: an older version of an object is not accepted as the newest one.
func TestRollback(t *testing.T) {
	need.Slow(t)
	g, l := startTampering(t)
	c := g.client()
	putTestObjects(t, g)
	for _, size := range []int{100, 2 << 20} {
		old, young := randomBytes(5, size), randomBytes(6, size)
		put(t, c, "key", old)
		name := g.storedName("bucket", "key", "")
		before := l.objects[name]
		put(t, c, "key", young)
		name = g.storedName("bucket", "key", "")
		after := l.objects[name]
		l.objects[name] = before
		wantGetFails(t, c, "key", young, "rolled back")
		g.restart()
		c = g.client()
		wantGetFails(t, c, "key", young, "rolled back, after a restart")
		l.objects[name] = after
		if got, err := read(t, c, "key", 0, -1); err != nil || !bytes.Equal(got, young) {
			t.Errorf("after all: %d bytes, %v", len(got), err)
		}
	}
	// A deleted object does not reappear.
	put(t, c, "gone", []byte("gone"))
	name := g.storedName("bucket", "gone", "")
	before := l.objects[name]
	if err := c.RemoveObject(t.Context(), "bucket", "gone", minio.RemoveObjectOptions{}); err != nil {
		t.Fatal(err)
	}
	l.objects[name] = before
	if _, err := read(t, c, "gone", 0, -1); minio.ToErrorResponse(err).Code != "NoSuchKey" {
		t.Errorf("a removed object that the storage brings back: %v", err)
	}
}

// TestRangesOfDamaged: a range can be read if its own chunks are not damaged.
func TestRangesOfDamaged(t *testing.T) {
	need.Slow(t)
	g, l := startTampering(t)
	c := g.client()
	objects := putTestObjects(t, g)
	for _, key := range []string{"chunks", "stream", "parts"} {
		want := objects[key]
		name := g.storedName("bucket", key, "")
		s := l.objects[name]
		data := bytes.Clone(s.data)
		data[192+65552+100] ^= 1 // in the second chunk
		l.objects[name] = storedObject{data, s.meta, s.etag}
		if _, err := read(t, c, key, 65536, 10); err == nil {
			t.Errorf("%s: a range in a damaged chunk is given", key)
		}
		if got, err := read(t, c, key, 100, 65436); err != nil || !bytes.Equal(got, want[100:65536]) {
			t.Errorf("%s: a range in a good chunk: %d bytes, %v", key, len(got), err)
		}
		if got, err := read(t, c, key, 131072, 1000); err != nil || !bytes.Equal(got, want[131072:132072]) {
			t.Errorf("%s: a range behind a damaged chunk: %d bytes, %v", key, len(got), err)
		}
	}
	r := prometheus.NewRegistry()
	r.MustRegister(g.metrics.corrupt)
	if all, err := r.Gather(); err != nil || all[0].GetMetric()[0].GetCounter().GetValue() != 3 {
		t.Errorf("metrics count %v, %v; want 3 requests for damaged objects", all, err)
	}
}
