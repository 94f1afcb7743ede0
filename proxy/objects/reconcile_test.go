package objects

import (
	"context"
	"errors"
	"io"
	"runtime"
	"testing"

	"coffer/test/faulty"
	"coffer/upstream"
)

// A failed write makes the store look at the object's metadata again, which says nothing about damaged content.
func TestIntactMetadataDoesNotClearLoss(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", make([]byte, 1000)))
	_, damage := s.stored("key")
	damage(500)
	s.must(s.Compare(t.Context(), All))

	s.faults.Add(faulty.Fault{Op: faulty.Put, Err: upstream.ErrUnavailable})
	if err := s.put("key", nil); !errors.Is(err, upstream.ErrUnavailable) {
		t.Fatal(err)
	}
	s.expect("after a failed write", "key, lost: key")
}

// Another gateway would have deleted the older file first, so it cannot be the reason why the newer one is gone.
func TestRollbackDuringTakeoverIsNoDeletion(t *testing.T) {
	s := newStore(t)
	s.openInEpoch(s.config.Dir, 1, 1)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("old")))
	older, rollBack := s.stored("key")
	s.must(s.put("key", []byte("new")))
	s.must(s.backend.Delete(t.Context(), s.fileOf("key", "")))
	rollBack()

	s.openInEpoch(s.config.Dir, 3, 3)
	s.expect("after the takeover", "key, lost: key")
	if s.fileOf("key", "") != older {
		t.Error("the older file was not kept")
	}
}

// crashAfterPut is a backend that ends the calling goroutine once it has stored a file.
type crashAfterPut struct{ upstream.ObjectBackend }

func (p crashAfterPut) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	info, err := p.ObjectBackend.Put(ctx, name, body, size, o)
	if err == nil {
		runtime.Goexit()
	}
	return info, err
}

// After a crash between the upload and the commit, the restarted store must agree with one that rebuilds its index.
func TestCrashBeforeCommit(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("old")))
	s.config.Backend = crashAfterPut{s.faults}
	s.reopen(false)

	crashed := make(chan struct{})
	go func() {
		defer close(crashed)
		t.Errorf("the write has returned: %v", s.put("key", []byte("new")))
	}()
	<-crashed

	s.config.Backend = s.faults
	for _, rebuild := range []bool{false, true} {
		s.reopen(rebuild)
		if got := s.get("key"); string(got) != "new" {
			t.Errorf("rebuilt: %t: got %q", rebuild, got)
		}
	}
}

// What counts as lost or foreign may be deleted, so a failed request or a takeover must not make a file count as such.
func TestFailedRequestIsNoLoss(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("content")))
	name := s.fileOf("key", "")
	failure := errors.New("access denied")
	s.faults.Add(faulty.Fault{Op: faulty.Get, Err: failure})
	s.faults.Add(faulty.Fault{Op: faulty.Head, Err: failure})

	_, readErr := s.Recheck(ctx, s.find("key"), failure)
	for i, err := range []error{readErr, s.Compare(ctx, All), s.deleteForeign(ctx, name)} {
		if !errors.Is(err, failure) {
			t.Errorf("call %d returns %v", i, err)
		}
	}
	s.faults.Reset()
	s.expect("after failed requests", "key, lost:")

	s.loseBackendWhen(func() bool { return true })
	if _, err := s.Recheck(ctx, s.find("key"), upstream.ErrDamaged); !errors.Is(err, ErrEpochEnded) {
		t.Errorf("a failed read after a takeover: %v", err)
	}
	s.expect("after a takeover", "key, lost:")
}

// A client may write an object after GiveUp has listed it as lost, or its file as foreign.
func TestGiveUpSparesNewWrite(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("new")))
	s.must(errors.Join(s.giveUp(ctx, s.find("key").loc), s.deleteForeign(ctx, s.fileOf("key", ""))))
	if got := s.get("key"); string(got) != "new" {
		t.Errorf("the object is %q", got)
	}
}
