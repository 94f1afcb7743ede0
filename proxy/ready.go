package proxy

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"coffer/internal/serve"
	"coffer/proxy/internal/s3"
	"coffer/proxy/internal/sign"
	"coffer/proxy/objects"
)

const (
	// maxOpenWait is how long a request waits for the store to open. That covers an ordinary start, and lets a client with
	// few retries outlast a takeover.
	maxOpenWait = 10 * time.Second

	// probeOpenInterval is the least time between two attempts to open the store that probes cause, since anyone can send those.
	probeOpenInterval = 5 * time.Second
)

// ErrOpening means that the store is being opened or reopened, which takes long if its index has to be rebuilt.
var ErrOpening = errors.New("the S3 gateway is opening its index")

// Ready returns nil if the gateway can answer S3 requests, and otherwise the error that they would get. Like them, it
// waits a few seconds for the store to open before it returns [ErrOpening].
func (e *Endpoint) Ready(ctx context.Context) error {
	return e.withCurrentStore(ctx, func(*objects.Store) error { return nil })
}

// ReadyToList is like [Endpoint.Ready], but also waits a few seconds for the comparison of a takeover, and repeats one that has failed.
func (e *Endpoint) ReadyToList(ctx context.Context) error {
	return e.withCurrentStore(ctx, func(s *objects.Store) error {
		limited, cancel := context.WithTimeout(ctx, e.openWait)
		defer cancel()

		err := s.AwaitTakeover(limited)
		if err != nil && limited.Err() != nil && ctx.Err() == nil {
			return ErrOpening
		}
		return err
	})
}

// StoreError returns why the store could not be opened or its index rebuilt, unless another attempt is rebuilding it.
func (e *Endpoint) StoreError() error {
	if s := e.openedStore.Load(); s != nil {
		return s.TakeoverError()
	}
	if _, total := e.RebuildProgress(); total > 0 {
		return nil
	}
	return e.OpenError()
}

// IsOpen reports whether the store is open, without contacting the backend.
func (e *Endpoint) IsOpen() bool { return e.openedStore.Load() != nil }

// RebuildProgress returns [objects.Rebuild.Progress] while the store is being opened or its index rebuilt, and zeros at any other
// time.
func (e *Endpoint) RebuildProgress() (done, total int64) {
	if r := e.rebuild.Load(); r != nil {
		return r.Progress()
	}
	if s := e.openedStore.Load(); s != nil {
		return s.TakeoverProgress()
	}
	return 0, 0
}

// withCurrentStore calls do with the store, provided that no other gateway has taken over the backend. Otherwise, even a
// read from the index could deny an object that the other one has stored.
func (e *Endpoint) withCurrentStore(ctx context.Context, do func(*objects.Store) error) error {
	// The lock is not available while the store is being closed.
	if !e.storeInUse.TryRLock() {
		return ErrOpening
	}
	defer e.storeInUse.RUnlock()

	s, err := e.awaitStore(ctx)
	if err != nil {
		return err
	}

	e.idleness.noteUse(time.Now())
	err = s.CheckCurrent(ctx)
	if endRound := e.endRound.Load(); endRound != nil && errors.Is(err, objects.ErrEpochEnded) {
		(*endRound)()
	}
	if err != nil {
		return err
	}
	return do(s)
}

// awaitStore is like [Endpoint.store], but gives up after e.openWait.
func (e *Endpoint) awaitStore(ctx context.Context) (*objects.Store, error) {
	if s := e.openedStore.Load(); s != nil {
		return s, nil
	}

	limited, cancel := context.WithTimeout(ctx, e.openWait)
	defer cancel()
	s, err := e.store(limited)
	if err == nil || limited.Err() == nil || ctx.Err() != nil {
		return s, err
	}

	// An attempt that hangs because the target is offline must not pass for a slow start.
	return nil, cmp.Or(e.StoreError(), ErrOpening)
}

// openingResponse returns the S3 error for [ErrOpening].
func (e *Endpoint) openingResponse() *s3.Error {
	if _, total := e.RebuildProgress(); total > 0 {
		return errRebuilding
	}
	return s3.ErrServiceUnavailable.WithMessage("The S3 gateway is opening its index. Try again later.")
}

// isReady answers the readiness probe, which never waits for the store to open.
func (e *Endpoint) isReady(ctx context.Context) bool {
	if e.IsOpen() {
		return e.Ready(ctx) == nil
	}

	// A load balancer sends no client until the probe succeeds, so the probe has to repeat a failed attempt.
	e.openForProbe.Do(func() { e.startOpening() })
	return false
}

// awaitOpeningForAnyone is like [Endpoint.Ready] for a request that anyone may have sent, which therefore starts no more attempts
// to open the store than a probe does.
func (e *Endpoint) awaitOpeningForAnyone(ctx context.Context) bool {
	mayWait := e.rebuild.Load() != nil || e.IsOpen()
	e.openForProbe.Do(func() { mayWait = true })
	return mayWait && e.Ready(ctx) == nil
}

// minioProbes maps the paths of MinIO's health probes, which "mc ready" and many Compose files use, to those of the gateway.
var minioProbes = map[string]string{
	"/minio/health/live":         serve.HealthyPath,
	"/minio/health/ready":        serve.ReadyPath,
	"/minio/health/cluster":      serve.ReadyPath,
	"/minio/health/cluster/read": serve.ReadyPath,
}

// asProbe returns the health probe that r stands for, or nil. A probe's path is the key of an object if the host name selects
// a bucket, and so is that of MinIO's probes if the request is signed.
func (e *Endpoint) asProbe(r *http.Request) *http.Request {
	if path, ok := minioProbes[r.URL.Path]; ok && !sign.IsSigned(r) {
		r = r.Clone(r.Context())
		r.URL.Path = path
	}
	if !serve.IsProbe(r) || bucketInHost(hostname(r), e.config.Domain) != "" {
		return nil
	}
	return r
}

// StartOpening opens the store in the background, unless it is open.
func (e *Endpoint) StartOpening() { e.startOpening() }
