package open

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"coffer/internal/config"
	"coffer/test/testbackend"
	"coffer/test/testfiles"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// Another target at the same address is not changed, and does not make objects look missing.
func TestOtherTargetIsRefused(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	c := Config{At: config.Location{Kind: config.KindFolder, Path: dir}}
	c.Verify = func(context.Context, upstream.Backend) error { return upstream.ErrOtherTarget }
	onDisk, err := Lazy(c)
	testfiles.Must(t, errors.Join(err, onDisk.Create(ctx)))

	// Nothing listens at this address, so a request that is sent fails with another error.
	c.At = config.Location{Kind: config.KindS3}
	c.Config = s3.Config{Endpoint: "http://127.0.0.1:1", Bucket: "bucket", Retries: -1}
	c.AccessKey, c.SecretKey = "key", s3.NewSecret("secret")
	bucket, err := Lazy(c)
	testfiles.Must(t, err)
	objects := bucket.(upstream.ObjectBackend)
	empty := verify(openBackend{testbackend.New()}, c.Verify)

	_, copyErr := objects.Copy(ctx, "copy", "object", upstream.PutOptions{})
	_, startErr := objects.StartMultipart(ctx, "object", upstream.PutOptions{})
	_, completeErr := objects.CompleteMultipart(ctx, "object", "id", nil, upstream.PutOptions{})
	_, headErr := empty.Head(ctx, "object")
	_, _, getErr := empty.Get(ctx, "object", 0, -1)
	for call, err := range map[string]error{
		"Put to a folder": put(ctx, onDisk, strings.NewReader("x")), "Put": put(ctx, bucket, strings.NewReader("x")),
		"Delete": bucket.Delete(ctx, "object"), "Copy": copyErr, "StartMultipart": startErr, "Head": headErr, "Get": getErr,
		"CompleteMultipart": completeErr,
	} {
		if !errors.Is(err, upstream.ErrOtherTarget) {
			t.Errorf("%s returns %v", call, err)
		}
	}
}

// A slow write may have reached a disk that was swapped in after the check.
func TestTargetIsVerifiedAfterSlowWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newShare(t)
		s.delay = verifiedFor
		b := verify(s, func(context.Context, upstream.Backend) error {
			if s.calls.Load() > 0 {
				return upstream.ErrOtherTarget
			}
			return nil
		})
		if err := put(t.Context(), b, strings.NewReader("x")); !errors.Is(err, upstream.ErrOtherTarget) {
			t.Errorf("got %v", err)
		}
	})
}

func TestBusyWritersShareVerifications(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip, periods = 100 * time.Millisecond, 4
		var checks atomic.Int64
		b := verify(openBackend{testbackend.New()}, func(context.Context, upstream.Backend) error {
			checks.Add(1)
			time.Sleep(roundTrip)
			return nil
		})
		testfiles.Must(t, b.Delete(t.Context(), "object"))

		var writers sync.WaitGroup
		for range 20 {
			writers.Go(func() {
				for range periods * verifiedFor / roundTrip {
					time.Sleep(roundTrip)
					if err := b.Delete(t.Context(), "object"); err != nil {
						t.Error(err)
					}
				}
			})
		}
		writers.Wait()
		if n := checks.Load(); n < periods || n > 3*periods {
			t.Errorf("%d checks in %d periods", n, periods)
		}
	})
}

func TestFailedRenewalStopsAllWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 100 * time.Millisecond
		var result error
		b := verify(openBackend{testbackend.New()}, func(context.Context, upstream.Backend) error {
			time.Sleep(roundTrip)
			return result
		})
		testfiles.Must(t, b.Delete(t.Context(), "object"))

		result = upstream.ErrOtherTarget
		time.Sleep(verifiedFor / 2)
		write := func() {
			if err := b.Delete(t.Context(), "object"); !errors.Is(err, upstream.ErrOtherTarget) {
				t.Errorf("got %v", err)
			}
		}
		write()

		var writers sync.WaitGroup
		writers.Go(write)
		writers.Go(write)
		writers.Wait()
	})
}

// The time of the last check is on the wall clock, which can go back.
func TestTargetIsVerifiedWithClockSetBack(t *testing.T) {
	b := &verified{Backend: openBackend{testbackend.New()}}
	b.check = func(context.Context, upstream.Backend) error { return upstream.ErrOtherTarget }
	b.last.Store(time.Now().Add(time.Hour).UnixNano())
	if err := b.Delete(t.Context(), "object"); !errors.Is(err, upstream.ErrOtherTarget) {
		t.Errorf("got %v", err)
	}
}
