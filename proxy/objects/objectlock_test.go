package objects

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/lifecycle"
	"coffer/proxy/internal/objectlock"
	"coffer/upstream"
)

// lagging is a backend that admits to eventually consistent listings.
type lagging struct{ upstream.ObjectBackend }

func (lagging) EventuallyConsistent() bool { return true }

// newLockedStore returns a store whose bucket has Object Lock, and the version of "key", which is under compliance retention.
func newLockedStore(t *testing.T) (*testStore, *Version) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.SetBucketOptions(t.Context(), "bucket", BucketOptions{}, BucketOptions{ObjectLock: true}))
	s.must(s.SetDefaultRetention(t.Context(), "bucket", objectlock.Default{Mode: objectlock.Compliance, Days: 1}, false))
	s.must(s.put("key", []byte("data")))
	v, err := s.Find(t.Context(), "bucket", "key", "")
	s.must(err)
	return s, v
}

func TestLockIsPermanent(t *testing.T) {
	s, _ := newLockedStore(t)
	if err := s.SetBucketOptions(t.Context(), "bucket", BucketOptions{ObjectLock: true}, BucketOptions{}); !errors.Is(err, ErrLockPermanent) {
		t.Errorf("turning it off: %v", err)
	}
}

func TestNoLockWhereListingsLag(t *testing.T) {
	dst := newStore(t)
	dst.config.Backend = lagging{dst.faults}
	dst.reopen(false)
	dst.bucket("other", "")
	if err := dst.SetBucketOptions(t.Context(), "other", BucketOptions{}, BucketOptions{ObjectLock: true}); !errors.Is(err, ErrLaggingTarget) {
		t.Errorf("turning it on: %v", err)
	}

	s, _ := newLockedStore(t)
	if err := s.CopyTo(t.Context(), dst.Store, func(Progress) {}); !errors.Is(err, ErrLaggingTarget) {
		t.Errorf("moving there: %v", err)
	}
}

func TestGiveUpLockedVersion(t *testing.T) {
	s, v := newLockedStore(t)
	s.must(s.faults.Delete(t.Context(), v.loc.file(v.Object.FileGeneration)))
	s.must(s.Compare(t.Context(), nil))
	if _, err := s.Delete(t.Context(), DeleteRequest{Bucket: "bucket", Key: "key", ID: v.Object.Version}); !errors.Is(err, objectlock.ErrRetained) {
		t.Errorf("a client's deletion, which would hide the loss: %v", err)
	}
	s.must(s.GiveUp(t.Context()))
	s.must(s.CheckIntact(t.Context()))
}

// slowKeyListings is a backend that counts and delays the listings of one key.
type slowKeyListings struct {
	upstream.ObjectBackend
	prefix string
	count  atomic.Int64
}

func (b *slowKeyListings) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	if prefix == b.prefix {
		b.count.Add(1)
		time.Sleep(20 * time.Millisecond)
	}
	return b.ObjectBackend.List(ctx, prefix, after, fn)
}

// A new gateway respects the locks that the replica lacks, also before its comparison.
func TestBulkDeletionDuringTakeover(t *testing.T) {
	dir := t.TempDir()
	old, ctx := newReplicatedStore(t, ""), t.Context()
	old.must(old.SetBucketOptions(ctx, "bucket", BucketOptions{}, BucketOptions{ObjectLock: true}))
	old.must(old.put("replicated", nil))
	old.Maintain(ctx)

	var requests []DeleteRequest
	for _, size := range []int64{1, old.maxRewrite + 1} {
		old.must(old.put("key", []byte(strings.Repeat("x", int(size)))))
		v := old.find("key")
		old.must(old.SetLock(ctx, v, func(l *objectlock.Lock) error {
			l.Hold = objectlock.On
			return nil
		}))
		requests = append(requests, DeleteRequest{Bucket: "bucket", Key: "key", ID: v.Object.Version})
	}

	listings := &slowKeyListings{ObjectBackend: old.faults, prefix: old.keyPrefix(old.keys.HashName("bucket", "key"))}
	s := &testStore{t: t, config: old.config, faults: old.faults}
	s.config.Dir, s.config.Backend, s.config.ServeEarly = dir, listings, true
	s.config.Epoch = func(context.Context) (uint64, uint64, error) { return 2, 2, nil }
	s.open()
	defer s.Close()

	_, failures := s.DeleteMany(ctx, requests)
	for _, err := range failures {
		if !errors.Is(err, objectlock.ErrHeld) {
			t.Errorf("got %v", err)
		}
	}
	if n := listings.count.Load(); n != 1 || !s.IsTakingOver() {
		t.Errorf("the store has caught up with the key %d times; taking over: %v", n, s.IsTakingOver())
	}
}

// expireAll runs a rule by which all objects have expired after the given number of days.
func (s *testStore) expireAll(days int) error {
	_, err := s.SetRules(s.t.Context(), "bucket", lifecycle.Rules{{Actions: lifecycle.Actions{Days: days}}}, "key")
	for x := (&Expiry{Bucket: "bucket", Now: time.Now().AddDate(0, 0, 3)}); err == nil && !x.Done; {
		err = s.Expire(s.t.Context(), x)
	}
	return err
}

func TestNoExpiryBeforeComparison(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("data")))
	s.reopen(false)
	if err := s.expireAll(1); !errors.Is(err, ErrNotCompared) || s.get("key") == nil {
		t.Fatalf("got %v", err)
	}

	s.must(s.Compare(t.Context(), nil))
	s.must(s.expireAll(1))
	if s.get("key") != nil {
		t.Error("the object has not expired")
	}
}

func TestFalseImportedRowExpiresNothing(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("data")))
	o, err := s.index.Version("bucket", "key", index.NullVersion)
	s.must(err)
	o.Imported = true
	o.Modified = 1
	c := s.index.NewBatch()
	c.UpdateObject("bucket", "key", o)
	s.must(c.Commit())

	s.must(s.expireAll(30))
	if s.get("key") == nil {
		t.Error("the object has expired by the replica's date")
	}
}

func TestExpiryKeepsOldNullVersion(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("null")))
	s.must(s.SetVersioning(t.Context(), "bucket", "Enabled"))
	s.must(s.put("key", []byte("current")))
	s.must(s.SetVersioning(t.Context(), "bucket", "Suspended"))

	s.must(s.expireAll(1))
	if _, err := s.Find(t.Context(), "bucket", "key", index.NullVersion); err != nil || s.get("key") != nil {
		t.Errorf("the null version: %v; the current one: %q", err, s.get("key"))
	}
}

func TestNewMachineInheritsClock(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("data")))
	o, err := s.index.Version("bucket", "key", index.NullVersion)
	s.must(err)

	// To a machine whose clock is a year ahead, the last write of its predecessor looks like this.
	o.Modified = time.Now().AddDate(-1, 0, 0).UnixNano()
	c := s.index.NewBatch()
	c.UpdateObject("bucket", "key", o)
	s.must(c.Commit())
	s.epoch.number++

	for _, ran := range []time.Duration{time.Minute, 23 * time.Hour} {
		if c, err := s.AdvanceClock(ran); err != nil || c.Time().Sub(o.ModTime()) > lifecycle.Day || !c.IsDoubtful() {
			t.Fatalf("the clock is %+v: %v", c, err)
		}
	}
}
