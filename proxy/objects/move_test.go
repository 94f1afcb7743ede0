package objects

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/test/need"
	"coffer/upstream"
)

// describeAll returns everything that clients can see of a store.
func (s *testStore) describeAll() string {
	s.t.Helper()
	buckets, err := s.allBuckets()
	s.must(err)
	settings := make(map[string]string)
	for name, b := range buckets {
		settings[name] = fmt.Sprint(b.Created, b.Versioning)
	}

	var text strings.Builder
	fmt.Fprintln(&text, settings)
	s.must(s.eachVersion(func(at location, o *index.Object) error {
		v := &Version{Object: o, loc: at}
		r, err := s.Open(s.t.Context(), v, 0, o.Size)
		s.must(err)
		defer r.Close()
		content, err := io.ReadAll(r)
		s.must(err)
		parts, err := s.Parts(v)

		fmt.Fprintf(&text, "%.60s %x ", at.Name(), sha256.Sum256(content))
		fmt.Fprintln(&text, o.DeleteMarker, o.ETag, o.Modified, o.Checksum, o.Headers, o.Meta)
		for _, part := range parts {
			fmt.Fprintln(&text, part.Number, part.Size, part.MD5)
		}
		return err
	}))
	return text.String()
}

// fill stores an object of each kind.
func (s *testStore) fill() {
	ctx := s.t.Context()
	s.bucket("bucket", "")
	s.bucket("empty", "Suspended")
	s.must(s.put("stream", make([]byte, maxSmallObject+1)))
	s.must(s.put(strings.Repeat("long", 200), nil))
	s.must(s.put("versions", []byte("null")))

	w := &Write{Bucket: "bucket", Key: "parts", Headers: map[string]string{"content-type": "text/x"}}
	u, err := s.StartUpload(ctx, w, "", "")
	s.must(err)
	for number, data := range map[int][]byte{2: make([]byte, upstream.MinPart), 7: []byte("the end")} {
		_, err := s.PutPart(ctx, "bucket", "parts", u, number, content(data))
		s.must(err)
	}
	all := func(_ *index.Upload, parts []index.UploadedPart) (PartList, error) {
		return PartList{Parts: parts}, nil
	}
	_, err = s.Complete(ctx, w, u.ID, all)
	s.must(err)

	v, err := s.Find(ctx, "bucket", "versions", "")
	s.must(err)
	w = &Write{Bucket: "bucket", Key: "copy", Meta: map[string]string{"other": "attributes"}}
	_, err = s.Copy(ctx, w, v, func(*index.Object) error { return nil })
	s.must(err)

	s.must(s.SetVersioning(ctx, "bucket", "Enabled"))
	s.must(s.put("versions", []byte("one")))
	s.remove("versions")
	s.must(s.put("versions", []byte("two")))
}

// lossyBackend is a backend that loses the answer of each write after the first ones.
type lossyBackend struct {
	upstream.ObjectBackend
	left atomic.Int64
	flip bool // it damages large objects
}

func (b *lossyBackend) Put(
	ctx context.Context, name string, body io.Reader, _ int64, o upstream.PutOptions,
) (upstream.Info, error) {
	data, err := io.ReadAll(body)
	if err != nil {
		return upstream.Info{}, err
	}
	if b.flip && len(data) > maxSmallObject {
		data[len(data)/2] ^= 1
	}

	info, err := b.ObjectBackend.Put(ctx, name, bytes.NewReader(data), int64(len(data)), o)
	if b.left.Add(-1) < 0 {
		return info, upstream.ErrUnavailable
	}
	return info, err
}

// A copy has all that clients can see, although it is interrupted again and again, and the source changes in between.
func TestCopyTo(t *testing.T) {
	need.Slow(t)
	s, dst := newStore(t), newStore(t)
	ctx := t.Context()
	s.fill()
	s.bucket("deleted", "")
	backend := &lossyBackend{ObjectBackend: dst.faults}
	dst.config.Backend = backend

	for attempt := 0; ; attempt++ {
		dst.reopen(false)
		backend.left.Store(1)
		err := s.CopyTo(ctx, dst.Store, func(Progress) {})
		if err == nil {
			break
		}
		if !errors.Is(err, upstream.ErrUnavailable) || attempt == 20 {
			t.Fatalf("attempt %d: %v", attempt, err)
		}
	}

	backend.left.Store(100)
	s.must(s.DeleteBucket(ctx, "deleted"))
	_, err := s.Delete(ctx, DeleteRequest{Bucket: "bucket", Key: "copy", ID: index.NullVersion})
	s.must(errors.Join(err, s.put("versions", []byte("three"))))
	s.must(s.CopyTo(ctx, dst.Store, func(Progress) {}))

	want := s.describeAll()
	for _, index := range []string{"its index", "a new index"} {
		if got := dst.describeAll(); got != want {
			t.Errorf("with %s, the copy has\n%s\nwant\n%s", index, got, want)
		}
		dst.reopen(true)
	}
	dst.must(dst.put("versions", []byte("four")))
	if got := dst.get("versions"); string(got) != "four" {
		t.Errorf("after a write to the copy, the newest version is %q", got)
	}
}

// A copy that the backend has damaged is noticed, and replaced by the next attempt.
func TestCopyToVerifies(t *testing.T) {
	s, dst := newStore(t), newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", make([]byte, maxSmallObject+1)))
	backend := &lossyBackend{ObjectBackend: dst.faults, flip: true}
	backend.left.Store(100)
	dst.config.Backend = backend
	dst.reopen(false)

	if err := s.CopyTo(t.Context(), dst.Store, func(Progress) {}); !errors.Is(err, upstream.ErrDamaged) {
		t.Errorf("with a damaged copy: %v", err)
	}
	backend.flip = false
	s.must(s.CopyTo(t.Context(), dst.Store, func(Progress) {}))
	if got, want := dst.describeAll(), s.describeAll(); got != want {
		t.Errorf("the copy has\n%s\nwant\n%s", got, want)
	}
}

// A failed write of an earlier attempt does not bring back an object that a client has deleted since.
func TestCopyToWithLateWrite(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	dst, backend := newDelayingStore(t)
	copyAll := func() error { return s.CopyTo(ctx, dst.Store, func(Progress) {}) }
	s.bucket("bucket", "")
	s.must(copyAll())

	s.must(s.put("key", nil))
	arrive := backend.delay(t, copyAll)
	s.remove("key")
	s.must(copyAll())
	arrive()
	dst.must(dst.Compare(ctx, nil))
	dst.expect("after the late write", ", lost:")
}

// The table of parts disappears with its version. A reader that has found the version before must look again.
func TestPartsOfDeletedVersion(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.fill()
	v, err := s.Find(ctx, "bucket", "parts", "")
	s.must(err)
	_, err = s.Delete(ctx, DeleteRequest{Bucket: "bucket", Key: "parts", ID: v.Object.VersionID()})
	s.must(err)

	_, openErr := s.Open(ctx, v, 0, v.Object.Size)
	_, partsErr := s.Parts(v)
	for _, failed := range []error{openErr, partsErr} {
		if again, err := s.Recheck(ctx, v, failed); !again {
			t.Errorf("the read is not repeated: %v", err)
		}
	}
	s.must(s.copyVersion(ctx, newStore(t).Store, v))
}

// A file that the store cannot identify may be the only copy of an object, and the move would erase it afterwards.
func TestCopyToStopsAtForeignFile(t *testing.T) {
	s := newStore(t)
	_, err := s.backend.Put(t.Context(), s.prefix()+"stranger", strings.NewReader("junk"), 4, upstream.PutOptions{})
	s.must(err)
	if err := s.CopyTo(t.Context(), newStore(t).Store, func(Progress) {}); !errors.Is(err, ErrNotIntact) {
		t.Errorf("got %v", err)
	}
}

// After a key rotation, the old and the new store are on the same target.
func TestEraseSparesOtherStore(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(Erase(t.Context(), s.backend, seal.NewID(), s.config.Dir))
	s.expectFiles("afterwards", 1)
}

// A second attempt also copies what clients have deleted or changed since the first.
func TestCopyToCatchesUp(t *testing.T) {
	s, dst, ctx := newStore(t), newStore(t), t.Context()
	s.openInEpoch(s.config.Dir, 5, 5)
	s.bucket("bucket", "")
	s.bucket("deleted", "")
	s.must(errors.Join(s.put("deleted", nil), s.put("tagged", nil), s.put("replaced", []byte("old"))))
	s.must(s.complete("parts", s.startUpload("parts")))
	s.must(s.CopyTo(ctx, dst.Store, func(Progress) {}))

	s.remove("deleted")
	s.must(errors.Join(s.DeleteBucket(ctx, "deleted"), s.setTags(s.find("tagged"), "a=b"), s.put("replaced", []byte("new"))))
	s.must(s.SetVersioning(ctx, "bucket", "Enabled"))
	s.must(s.CopyTo(ctx, dst.Store, func(Progress) {}))
	if got, want := dst.describeAll(), s.describeAll(); got != want {
		t.Errorf("the copy has\n%s\nwant\n%s", got, want)
	}

	dst.must(dst.put("replaced", []byte("newest")))
	if got := dst.get("replaced"); string(got) != "newest" {
		t.Errorf("after a write to the copy, the newest version is %q", got)
	}
}

// The originals are erased after a copy succeeds, so it must fail unless both stores have the same objects.
func TestCopyToComparesStores(t *testing.T) {
	s, dst := newStore(t), newStore(t)
	s.bucket("bucket", "")
	for key, changed := range map[string]*testStore{"only in the source": s, "only in the copy": dst} {
		err := s.CopyTo(t.Context(), dst.Store, func(p Progress) {
			if p.Verifying {
				s.must(changed.put(key, nil))
			}
		})
		if !strings.Contains(fmt.Sprint(err), "changed during the move") {
			t.Errorf("an object is %s: got %v", key, err)
		}
	}
}

func TestCopyToStopsAtDamagedContent(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", make([]byte, 1000)))
	_, damage := s.stored("key")
	damage(500)

	copyErr := s.CopyTo(t.Context(), newStore(t).Store, func(Progress) {})
	if err := s.CheckIntact(t.Context()); !errors.Is(copyErr, ErrNotIntact) || !errors.Is(err, ErrNotIntact) {
		t.Errorf("the copy returns %v, and a later check %v", copyErr, err)
	}
}
