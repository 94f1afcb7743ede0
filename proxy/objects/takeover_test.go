package objects

import (
	"context"
	"errors"
	"testing"
	"time"

	"coffer/test/backendtest"
	"coffer/test/faulty"
	"coffer/upstream"
)

// watchedListings is a backend that calls a function, unless it is nil, before each listing.
type watchedListings struct {
	upstream.ObjectBackend
	before func() error
}

func (b *watchedListings) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	if b.before != nil {
		if err := b.before(); err != nil {
			return err
		}
	}
	return b.ObjectBackend.List(ctx, prefix, after, fn)
}

// A new machine loads the replica while its predecessor may still write, and serves keys before the comparison, at the cost of one
// listing for each.
func TestServingBeforeComparison(t *testing.T) {
	dir := t.TempDir()
	old, ctx := newReplicatedStore(t, ""), t.Context()
	for _, key := range []string{"deleted", "replaced", "unchanged"} {
		old.must(old.put(key, []byte("old")))
	}
	old.Maintain(ctx)
	old.faults.Reset()

	s := &testStore{t: t, config: old.config, faults: old.faults}
	listings := &watchedListings{ObjectBackend: s.faults}
	s.config.Dir, s.config.Backend, s.config.ServeEarly = dir, listings, true
	s.config.Claim = func(context.Context) (uint64, uint64, error) { return 2, 2, nil }
	waited := false
	s.config.Epoch = func(context.Context) (uint64, uint64, error) {
		if !waited {
			waited = true
			if gets, changes := s.faults.Calls(faulty.Get), s.faults.Calls(faulty.Put)+s.faults.Calls(faulty.Delete); gets != 1 || changes != 0 {
				t.Errorf("%d downloads and %d changes precede the wait, want only the base's download", gets, changes)
			}
			old.remove("deleted")
			old.must(errors.Join(old.put("replaced", []byte("new")), old.put("added", []byte("new"))))
		}
		return 2, 2, nil
	}
	s.open()
	defer s.Close()

	for key, want := range map[string]string{"deleted": "", "replaced": "new", "added": "new"} {
		if got := s.get(key); string(got) != want {
			t.Errorf("%s is %q, want %q", key, got, want)
		}
	}
	s.faults.Reset()
	lists := 0
	listings.before = func() error {
		lists++
		return nil
	}
	s.find("unchanged")
	s.find("unchanged")
	if reads := s.faults.Calls(faulty.Head) + s.faults.Calls(faulty.Get); lists != 1 || reads != 0 {
		t.Errorf("finding a key twice takes %d listings and %d other requests, want 1 and 0", lists, reads)
	}

	// The comparison first fails, and then takes too long.
	listings.before = func() error { return upstream.ErrUnavailable }
	if err := s.AwaitTakeover(ctx); !errors.Is(err, upstream.ErrUnavailable) {
		t.Errorf("without listings: %v", err)
	}
	release := make(chan struct{})
	listings.before = func() error {
		<-release
		return nil
	}
	if err := s.awaitTakeoverFor(ctx, time.Millisecond); !errors.Is(err, ErrRebuilding) || !s.IsTakingOver() {
		t.Errorf("during the comparison: %v", err)
	}
	close(release)
	s.expect("after the comparison", "added replaced unchanged, lost:")
}

// A missing attribute file is restored, so that its attributes survive the loss of the index and the replica.
func TestAttributeFileIsRestored(t *testing.T) {
	for _, subset := range []Subset{nil, All} {
		s, ctx := newStore(t), t.Context()
		s.config.maxRewrite = 1
		s.openInEpoch(s.config.Dir, 1, 1)
		s.bucket("bucket", "")
		s.must(s.put("key", []byte("large")))
		s.must(s.setTags(s.find("key"), "a=b"))
		want, v := s.describeAll(), s.find("key")
		name := attributeNames(v.loc, v.Object)[0]
		s.Maintain(ctx)
		s.must(s.backend.Delete(ctx, name))

		s.loseMachine()
		s.must(s.Compare(ctx, subset))
		backendtest.Get(t, s.faults, name, 0, -1)
		s.reopen(true)
		if got := s.describeAll(); got != want {
			t.Errorf("a new index has\n%s\nwant\n%s", got, want)
		}
	}
}
