package objects

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/proxy/internal/index"
	"coffer/test/faulty"
	"coffer/upstream"
	"coffer/upstream/open"
)

// delayingBackend is a backend that can refuse changes and execute them later, and that can list late.
type delayingBackend struct {
	upstream.ObjectBackend

	mu      sync.Mutex
	holding bool
	held    []func() error
	hidden  map[string]bool // names that listings lack; nil: the backend lists at once
	written map[string]int
}

// newDelayingStore returns a store with a bucket.
func newDelayingStore(t *testing.T) (*testStore, *delayingBackend) {
	s := newStore(t)
	backend := &delayingBackend{ObjectBackend: s.faults, written: make(map[string]int)}
	s.config.Backend = backend
	s.reopen(true)
	s.bucket("bucket", "")
	return s, backend
}

// change calls do now, or keeps it for later.
func (b *delayingBackend) change(do func() error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.holding {
		return do()
	}
	b.held = append(b.held, do)
	return upstream.ErrUnavailable
}

// delay calls do, whose changes fail. It returns a function that executes them.
func (b *delayingBackend) delay(t *testing.T, do func() error) (arrive func()) {
	t.Helper()
	b.holding = true
	if err := do(); !errors.Is(err, upstream.ErrUnavailable) {
		t.Fatalf("the delayed request: %v", err)
	}
	held := b.held
	b.holding = false
	b.held = nil

	return func() {
		for _, do := range held {
			if err := do(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func (b *delayingBackend) Put(
	ctx context.Context, name string, body io.Reader, _ int64, o upstream.PutOptions,
) (upstream.Info, error) {
	data, err := io.ReadAll(body)
	if err != nil {
		return upstream.Info{}, err
	}
	return upstream.Info{}, b.change(func() error {
		b.written[name]++
		if b.hidden != nil {
			b.hidden[name] = true
		}
		_, err := b.ObjectBackend.Put(context.WithoutCancel(ctx), name, bytes.NewReader(data), int64(len(data)), o)
		return err
	})
}

func (b *delayingBackend) Delete(ctx context.Context, name string) error {
	return b.change(func() error { return b.ObjectBackend.Delete(context.WithoutCancel(ctx), name) })
}

func (b *delayingBackend) EventuallyConsistent() bool { return b.hidden != nil }

func (b *delayingBackend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	return b.ObjectBackend.List(ctx, prefix, after, func(info upstream.Info) error {
		b.mu.Lock()
		hidden := b.hidden[info.Name]
		b.mu.Unlock()
		if hidden {
			return nil
		}
		return fn(info)
	})
}

// expectFiles compares the number of files in the backend, including hidden ones but not those of the replica.
func (s *testStore) expectFiles(what string, want int) {
	s.t.Helper()
	var names []string
	s.must(s.faults.List(s.t.Context(), s.prefix(), "", func(info upstream.Info) error {
		if _, isReplica := s.parseReplicaName(info.Name); !isReplica {
			names = append(names, info.Name)
		}
		return nil
	}))
	if len(names) != want {
		s.t.Errorf("%s: want %d files, got\n%s", what, want, strings.Join(names, "\n"))
	}
}

// A request that has failed arrives after a later one has succeeded. The later one wins, also for a new index.
func TestLateRequests(t *testing.T) {
	put := func(data []byte) func(*testStore) error {
		return func(s *testStore) error { return s.put("key", data) }
	}
	remove := func(s *testStore) error {
		_, err := s.Delete(s.t.Context(), DeleteRequest{Bucket: "bucket", Key: "key"})
		return err
	}
	lates := map[string]func(*testStore) error{
		"small": put([]byte("late")), "stream": put(make([]byte, maxSmallObject+1)), "deletion": remove,
	}

	for name, late := range lates {
		for want, later := range map[string]func(*testStore) error{"new": put([]byte("new")), "": remove} {
			s, backend := newDelayingStore(t)
			s.must(s.put("key", []byte("old")))
			arrive := backend.delay(t, func() error { return late(s) })
			s.must(later(s))
			arrive()

			check := func(when string) {
				t.Helper()
				if got := s.get("key"); string(got) != want {
					t.Errorf("late %s, %s: got %.10q, want %q", name, when, got, want)
				}
			}
			check("at once")
			s.must(s.Compare(t.Context(), All))
			check("after a comparison")
			s.expectFiles(name, 1+min(len(want), 1))
			s.reopen(true)
			check("with a new index")
			for file, times := range backend.written {
				if times > 1 {
					t.Errorf("%s was written %d times", file, times)
				}
			}
		}
	}
}

// A write arrives after the deletion of its key. The next call of Maintain deletes its file, so a new index lacks it,
// too.
func TestLateWriteAfterDeletion(t *testing.T) {
	s, backend := newDelayingStore(t)
	s.Maintain(t.Context())
	arrive := backend.delay(t, func() error { return s.put("key", []byte("late")) })
	s.remove("key")
	s.Maintain(t.Context())

	arrive()
	s.Maintain(t.Context())
	s.reopen(true)
	s.expect("with a new index", ", lost:")
}

// A deletion that arrives late is no loss, and late settings of a bucket do not replace newer ones.
func TestLateDeletionAndSettings(t *testing.T) {
	s, backend := newDelayingStore(t)
	ctx := t.Context()
	s.must(s.put("key", []byte("old")))
	deletion := backend.delay(t, func() error {
		_, err := s.Delete(ctx, DeleteRequest{Bucket: "bucket", Key: "key"})
		return err
	})
	settings := backend.delay(t, func() error { return s.SetVersioning(ctx, "bucket", "Suspended") })
	s.must(s.SetVersioning(ctx, "bucket", "Enabled"))
	s.reopen(false)
	deletion()
	settings()

	s.must(s.Compare(ctx, nil))
	s.expect("after the late deletion", ", lost:")
	s.reopen(true)
	if b, err := s.Bucket("bucket"); err != nil || b.Versioning != "Enabled" {
		t.Errorf("the bucket is %+v, %v", b, err)
	}
}

// A client repeats the completion of an upload, and just then the index finds that the first attempt has arrived. Both
// attempts have the same file, which must stay.
func TestLateCompletion(t *testing.T) {
	s, backend := newDelayingStore(t)
	ctx := t.Context()
	s.config.Backend = open.Staged(backend, t.TempDir())
	s.reopen(false)

	w := &Write{Bucket: "bucket", Key: "key"}
	u, err := s.StartUpload(ctx, w, "", "")
	s.must(err)
	_, err = s.PutPart(ctx, "bucket", "key", u, 1, content([]byte("part")))
	s.must(err)
	complete := func() error {
		all := func(_ *index.Upload, parts []index.UploadedPart) (PartList, error) {
			return PartList{Parts: parts}, nil
		}
		_, err := s.Complete(ctx, w, u.ID, all)
		return err
	}
	arrive := backend.delay(t, complete)
	arrive()

	// With IfAbsent, the write itself adopts the file, at the moment when a comparison could do so.
	w.IfAbsent = true
	s.must(complete())
	if got := s.get("key"); string(got) != "part" {
		t.Errorf("the object is %q", got)
	}
}

// A write succeeds although the replaced file cannot be deleted. This file never becomes the object again.
func TestReplacedFileCannotBeDeleted(t *testing.T) {
	for _, next := range []string{"deletion", "restart and deletion", "an hour"} {
		s, _ := newDelayingStore(t)
		s.must(s.put("key", []byte("old")))
		s.faults.Add(faulty.Fault{Op: faulty.Delete, Err: upstream.ErrUnavailable})
		s.must(s.put("key", []byte("new")))
		s.faults.Reset()

		if next == "an hour" {
			s.must(s.reconcileStrays(t.Context(), time.Now().Add(MaxBackendLag)))
			s.expectFiles(next, 2)
			continue
		}
		if next != "deletion" {
			s.reopen(false)
		}
		s.remove("key")
		s.expectFiles(next, 1)
	}
}

// A drive does not list the last writes of a machine that is lost. The next machine neither loses them, nor brings back
// what it has deleted or replaced meanwhile.
func TestStaleListingAfterTakeover(t *testing.T) {
	next := t.TempDir()
	s, drive := newDelayingStore(t)
	ctx := t.Context()
	s.openInEpoch(s.config.Dir, 1, 1)
	drive.hidden = make(map[string]bool)
	for _, key := range []string{"deleted", "kept", "replaced"} {
		s.must(s.put(key, []byte("old")))
	}
	s.must(s.Compare(ctx, All))
	s.expect("the first machine", "deleted kept replaced, lost:")

	s.openInEpoch(next, 2, 2)
	s.remove("deleted")
	s.must(s.put("replaced", []byte("new")))
	if err := s.CopyTo(ctx, newStore(t).Store, func(Progress) {}); !errors.Is(err, ErrStaleListing) {
		t.Errorf("a move before the drive lists everything: %v", err)
	}

	s.Maintain(ctx)
	clear(drive.hidden)
	s.lastDailyRun = s.lastDailyRun.Add(-MaxBackendLag)
	s.Maintain(ctx)
	s.expect("an hour later", "kept replaced, lost:")
	s.expectFiles("an hour later", 3)
	if got := s.get("replaced"); string(got) != "new" {
		t.Errorf("the replaced object is %q", got)
	}
}

// Without an index, each file still ends as intact, lost or foreign. A forged name destroys nothing.
func TestEachFileIsAccountedFor(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.bucket("bucket", "")
	long := strings.Repeat("long", 200)
	for _, key := range []string{"cut", long, "undamaged"} {
		s.must(s.put(key, []byte(key)))
	}
	s.must(s.SetVersioning(ctx, "bucket", "Enabled"))
	s.must(s.put("versions", []byte("versions")))

	intact, err := s.locate("bucket", "undamaged", "")
	s.must(err)
	_, repair := s.stored("cut")
	foreign := []string{s.fileOf(long, ""), intact.file(1 << 62), intact.file(3 << 62), s.prefix() + "stranger"}
	for _, name := range append([]string{s.fileOf("cut", ""), s.fileOf("", "")}, foreign...) {
		_, err := s.backend.Put(ctx, name, strings.NewReader("junk"), 4, upstream.PutOptions{})
		s.must(err)
	}

	s.reopen(true)
	_, err = s.Find(ctx, "bucket", "cut", "")
	s.must(err)
	s.expect("a new index", "cut undamaged versions, lost: cut")
	if b, err := s.Bucket("bucket"); err != nil || b.Versioning != "Enabled" {
		t.Errorf("the bucket is %+v, %v", b, err)
	}
	s.must(s.Compare(ctx, All))
	if got := s.Foreign(); len(got) != len(foreign) {
		t.Errorf("foreign: %q, want %q", got, foreign)
	}

	repair()
	s.must(s.Compare(ctx, nil))
	s.must(s.GiveUp(ctx))
	s.must(s.checkIntact(ctx, All))
	s.expectFiles("given up", 4)
	for _, key := range []string{"cut", "undamaged"} {
		if got := s.get(key); string(got) != key {
			t.Errorf("%s is %q", key, got)
		}
	}
}

// Selections that together contain each number read each object once.
func TestSubsetsCoverAllObjects(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	for key := range strings.FieldsSeq("a b c d e f g h") {
		s.must(s.put(key, make([]byte, 1000)))
		_, rot := s.stored(key)
		rot(500)
	}

	var read int64
	for quarter := range uint32(4) {
		part := func(number uint32) bool { return number>>30 == quarter }
		versions, _, err := s.Size(part)
		s.must(errors.Join(err, s.Compare(t.Context(), part)))
		read += versions
		if lost, err := s.Lost(); err != nil || int64(len(lost)) != read {
			t.Errorf("after reading %d objects, %d are lost; %v", read, len(lost), err)
		}
	}
	if read != 8 {
		t.Errorf("%d objects were read", read)
	}
}

// A gateway is cut off from the backend in the middle of a request, and another one takes over and changes the same object.
// When the first one takes the objects back, its failed request must not undo that change, or make it look like a loss.
func TestFailedRequestBeforeTakeover(t *testing.T) {
	remove := func(s *testStore) error {
		_, err := s.Delete(s.t.Context(), DeleteRequest{Bucket: "bucket", Key: "key"})
		return err
	}
	write := func(s *testStore) error { return s.put("key", []byte("new")) }

	for _, tt := range []struct {
		name          string
		failed, later func(*testStore) error
		listsLate     bool
		want          string
	}{
		{"a deletion, then a write", remove, write, false, "key, lost:"},
		{"a deletion, then a write that is listed late", remove, write, true, "key, lost:"},
		{"a write, then a deletion", write, remove, false, ", lost:"},
		{"two writes", write, write, false, "key, lost:"},
		{"two deletions", remove, remove, false, ", lost:"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			second := t.TempDir()
			s, backend := newDelayingStore(t)
			first := s.config.Dir
			s.openInEpoch(first, 1, 1)
			s.must(s.put("key", []byte("old")))
			for _, op := range []string{faulty.Put, faulty.Delete, faulty.Head, faulty.Get} {
				s.faults.Add(faulty.Fault{Op: op, Err: upstream.ErrUnavailable})
			}
			if err := tt.failed(s); !errors.Is(err, upstream.ErrUnavailable) {
				t.Fatal(err)
			}
			s.faults.Reset()

			s.openInEpoch(second, 2, 2)
			if tt.listsLate {
				backend.hidden = make(map[string]bool)
			}
			s.must(tt.later(s))

			s.openInEpoch(first, 3, 3)
			s.Maintain(t.Context())
			clear(backend.hidden)
			s.must(s.Compare(t.Context(), All))
			s.expect("afterwards", tt.want)
			if got := s.get("key"); got != nil && string(got) != "new" {
				t.Errorf("the object contains %q", got)
			}
		})
	}
}

// Likewise, a failed deletion of a bucket must not remove the settings that another gateway has written since.
func TestFailedBucketDeletionBeforeTakeover(t *testing.T) {
	second := t.TempDir()
	s := newStore(t)
	first := s.config.Dir
	s.openInEpoch(first, 1, 1)
	s.bucket("bucket", "")
	for _, op := range []string{faulty.Delete, faulty.Get} {
		s.faults.Add(faulty.Fault{Op: op, Err: upstream.ErrUnavailable})
	}
	if err := s.DeleteBucket(t.Context(), "bucket"); !errors.Is(err, upstream.ErrUnavailable) {
		t.Fatal(err)
	}
	s.faults.Reset()

	s.openInEpoch(second, 2, 2)
	s.must(s.SetVersioning(t.Context(), "bucket", "Enabled"))

	s.openInEpoch(first, 3, 3)
	if b, err := s.index.Bucket("bucket"); err != nil || b.Versioning != "Enabled" {
		t.Errorf("the bucket is %+v, %v", b, err)
	}
}
