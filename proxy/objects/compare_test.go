package objects

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"testing"

	"coffer/proxy/internal/index"
	"coffer/test/faulty"
	"coffer/upstream"
)

func (s *testStore) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *testStore) remove(key string) {
	s.t.Helper()
	_, err := s.Delete(s.t.Context(), DeleteRequest{Bucket: "bucket", Key: key})
	s.must(err)
}

// fileOf returns the name of the only file of a version, or of the bucket if key is "".
func (s *testStore) fileOf(key, version string) string {
	s.t.Helper()
	at, err := s.locate("bucket", key, version)
	s.must(err)
	files, err := s.listFiles(s.t.Context(), at)
	if err != nil || len(files) != 1 {
		s.t.Fatalf("%q has the files %v, %v", key, files, err)
	}
	return at.file(files[0].generation)
}

// stored returns the name of a key in the backend, and a function that brings back the object that is there now, with
// some bytes flipped.
func (s *testStore) stored(key string) (name string, bringBack func(flip ...int)) {
	s.t.Helper()
	name = s.fileOf(key, "")
	body, info, err := s.backend.Get(s.t.Context(), name, 0, -1)
	s.must(err)
	defer body.Close()
	data, err := io.ReadAll(body)
	s.must(err)
	return name, func(flip ...int) {
		data := bytes.Clone(data)
		for _, i := range flip {
			data[i] ^= 1
		}
		_, err := s.backend.Put(s.t.Context(), name, bytes.NewReader(data), info.Size, upstream.PutOptions{Meta: info.Meta})
		s.must(err)
	}
}

// expect compares the keys that the bucket lists and those that are lost with want, such as "a b, lost: b".
func (s *testStore) expect(what, want string) {
	s.t.Helper()
	page, err := s.List(s.t.Context(), "bucket", index.Query{Max: 100})
	lost, failed := s.Lost()
	s.must(errors.Join(err, failed))
	var keys []string
	for _, e := range page.Entries {
		keys = append(keys, e.Key)
	}
	got := strings.Join(keys, " ") + ", lost:"
	for _, n := range lost {
		got += " " + n.Key
	}
	if got != want {
		s.t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

// openInEpoch opens the store in an epoch, with the state folder dir.
func (s *testStore) openInEpoch(dir string, first, number uint64) {
	s.config.Dir, s.config.Epoch = dir, func(context.Context) (uint64, uint64, error) { return first, number, nil }
	s.reopen(false)
}

// A comparison finds objects that are missing, older or damaged. They stay lost until they are back, replaced or
// given up.
func TestLost(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.bucket("bucket", "")
	for _, key := range []string{"missing", "older", "read", "rotten", "undamaged"} {
		s.must(s.put(key, make([]byte, 1000)))
	}
	missing, found := s.stored("missing")
	_, rollBack := s.stored("older")
	_, read := s.stored("read")
	_, rotten := s.stored("rotten")
	settings, _ := s.stored("")
	s.must(s.put("older", nil))
	newer, _ := s.stored("older")
	s.must(s.backend.Delete(ctx, newer))
	rollBack()
	read(500)
	rotten(500)
	s.must(errors.Join(s.backend.Delete(ctx, missing), s.backend.Delete(ctx, settings)))
	const all = "missing older read rotten undamaged, lost:"
	s.Maintain(ctx)
	s.expect("first day", all+" missing older")
	v, err := s.Find(ctx, "bucket", "read", "")
	s.must(err)
	if again, err := s.Recheck(ctx, v, s.verify(ctx, v.loc, v.Object)); again || !isDamage(err) {
		t.Errorf("reading a damaged object: %t, %v", again, err)
	}
	s.reopen(false)
	s.Maintain(ctx)
	s.expect("after a read and a restart", all+" missing older read")
	s.must(s.Compare(ctx, All))
	s.expect("full check", all+" missing older read rotten")
	found()
	s.must(errors.Join(s.put("older", nil), s.Compare(ctx, nil)))
	s.expect("found and replaced", all+" read rotten")
	s.must(errors.Join(s.GiveUp(ctx), s.Compare(ctx, nil)))
	s.faults.Reset()
	s.must(s.Compare(ctx, nil))
	if s.faults.Calls(faulty.Head) > 0 {
		t.Error("a comparison asks for objects that have not changed")
	}
	s.reopen(true)
	s.expect("given up, and a new index", "missing older undamaged, lost:")
}

// The backend brings back deleted objects and buckets in vain, also after another gateway has used it.
func TestDeletedStaysDeleted(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.bucket("bucket", "")
	s.must(s.put("lock", []byte("old")))
	_, object := s.stored("lock")
	_, bucket := s.stored("")
	s.remove("lock")
	s.must(s.DeleteBucket(ctx, "bucket"))
	object()
	bucket()
	s.openInEpoch(s.config.Dir, 5, 5)
	s.bucket("bucket", "")
	s.expect("brought back", ", lost:")
	w := &Write{Bucket: "bucket", Key: "lock", IfAbsent: true}
	s.must(s.PrepareWrite(ctx, w))
	if _, err := s.Put(ctx, w, content("new")); err != nil || string(s.get("lock")) != "new" {
		t.Errorf("creating it again: %v", err)
	}
}

// An older index imports what was written and deleted since, whether or not it knows that another epoch came in between.
func TestOlderIndex(t *testing.T) {
	for _, first := range []uint64{1, 3} {
		newer := t.TempDir() // first, so that it is removed after the store is closed
		s := newStore(t)
		older := s.config.Dir
		s.openInEpoch(older, 1, 1)
		s.bucket("bucket", "")
		for _, key := range []string{"changed", "deleted", "again"} {
			s.must(s.put(key, []byte("old")))
		}
		s.remove("again")
		s.openInEpoch(newer, 2, 2)
		s.remove("deleted")
		s.bucket("second", "")
		for _, key := range []string{"again", "changed", "new"} {
			s.must(s.put(key, []byte("new")))
		}
		s.openInEpoch(older, first, 3)
		if first == 1 {
			s.Maintain(t.Context())
		}
		s.expect(fmt.Sprint("first epoch ", first), "again changed new, lost:")
		if _, err := s.Bucket("second"); err != nil || string(s.get("changed")) != "new" {
			t.Errorf("first epoch %d: a change is missing: %v", first, err)
		}
	}
}

// A deletion also covers a write that the index does not know: one that has failed and arrives late, or one that an
// older index has not seen yet.
func TestDeleteUnknown(t *testing.T) {
	older := t.TempDir()
	newer := t.TempDir()
	fresh := t.TempDir()
	s := newStore(t)
	s.openInEpoch(older, 1, 1)
	s.bucket("bucket", "")
	s.openInEpoch(newer, 1, 1)
	s.must(errors.Join(s.put("unseen", nil), s.put("late", nil)))
	late, arrive := s.stored("late")
	s.must(s.backend.Delete(t.Context(), late))
	s.openInEpoch(older, 1, 2)
	s.remove("unseen")
	s.remove("late")
	s.openInEpoch(fresh, 1, 2)
	s.expect("new index", ", lost:")
	s.openInEpoch(older, 1, 3)
	arrive()
	s.Maintain(t.Context())
	s.expect("after the late write", ", lost:")
}

// A deleted object does not come back if its delete marker is lost and given up.
func TestLostMarker(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.bucket("bucket", "Enabled")
	s.must(s.put("key", nil))
	marker, err := s.Delete(ctx, DeleteRequest{Bucket: "bucket", Key: "key"})
	s.must(err)
	s.must(s.backend.Delete(ctx, s.fileOf("key", marker.Version)))
	s.must(errors.Join(s.Compare(ctx, nil), s.GiveUp(ctx), s.Compare(ctx, All)))
	s.expect("given up", ", lost:")
	s.reopen(true)
	s.expect("new index", ", lost:")
}

// emptyListings is a backend whose listings are empty.
type emptyListings struct{ upstream.ObjectBackend }

func (emptyListings) List(context.Context, string, string, func(upstream.Info) error) error {
	return nil
}

// An object that a listing lacks is not lost, but a full check still reads it.
func TestUnlisted(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(errors.Join(s.put("rotten", make([]byte, 1000)), s.put("undamaged", nil)))
	_, rotten := s.stored("rotten")
	rotten(500)
	s.backend = emptyListings{s.backend}
	s.must(s.Compare(t.Context(), All))
	s.expect("full check", "rotten undamaged, lost: rotten")
}

// badSectors is a disk that cannot read the objects whose names begin with bad. If bad is empty, the whole disk
// has failed.
type badSectors struct {
	upstream.ObjectBackend
	bad string
}

func (b *badSectors) fail(name string) error {
	switch {
	case b.bad == "":
		return fmt.Errorf("%w: %w", upstream.ErrDiskFailed, syscall.EIO)
	case strings.HasPrefix(name, b.bad):
		return fmt.Errorf("%w: %w", upstream.ErrDamaged, syscall.EIO)
	}
	return nil
}

func (b *badSectors) Head(ctx context.Context, name string) (upstream.Info, error) {
	info, err := b.ObjectBackend.Head(ctx, name)
	return info, cmp.Or(b.fail(name), err)
}

func (b *badSectors) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if err := b.fail(name); err != nil {
		return nil, upstream.Info{}, err
	}
	return b.ObjectBackend.Get(ctx, name, off, n)
}

// A bad sector loses one object, and stops no comparison. A disk that reads nothing loses no object.
func TestBadSector(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.bucket("bucket", "")
	s.must(errors.Join(s.put("bad", nil), s.put("missing", nil), s.put("undamaged", nil)))
	bad, _ := s.stored("bad")
	missing, _ := s.stored("missing")
	disk := &badSectors{s.faults, ""}
	s.config.Backend = disk
	s.reopen(false)
	if err := s.Compare(ctx, All); !errors.Is(err, upstream.ErrUnavailable) {
		t.Errorf("without the disk: %v", err)
	}
	s.expect("without the disk", "bad missing undamaged, lost:")
	disk.bad = bad
	s.must(errors.Join(s.backend.Delete(ctx, missing), s.Compare(ctx, All)))
	s.expect("with a bad sector", "bad missing undamaged, lost: bad missing")
	s.reopen(true)
	if foreign := s.Foreign(); len(foreign) != 1 || foreign[0] != bad {
		t.Errorf("a new index reports the files %q", foreign)
	}
	_, err := s.Find(ctx, "bucket", "bad", "")
	s.must(err)
	s.expect("a new index, after a request for the key", "bad undamaged, lost: bad")
	disk.bad = "nothing"
	s.must(s.Compare(ctx, nil))
	s.expect("readable again", "bad undamaged, lost:")
}
