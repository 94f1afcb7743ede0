// Package proxy implements the S3 gateway, an HTTP server that transparently encrypts the objects of any S3 client.
// Clients work unmodified because they see the names, sizes, ETags and checksums of the plaintext.
//
// This package contains the routing, the limits and a handler for each S3 operation; request.go is a good place to
// start. It relies on package objects for storage, index for lookups, sign for authentication and s3 for the wire
// protocol. FORMAT.md specifies the stored format.
//
// Unsupported operations return 501. A request never succeeds with part of its body unread, and clients never receive
// unverified data: if an error occurs in the middle of a response, the gateway closes the connection.
package proxy

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sync/singleflight"
	"golang.org/x/time/rate"

	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
	"coffer/seal"
	"coffer/upstream"
)

// Keys provides the keys of the repository, which never change. While it returns an error, requests fail with 503.
type Keys interface {
	Keys() (*seal.Keys, error)
}

// Config describes a gateway.
type Config struct {
	Backend  upstream.ObjectBackend // required: where the encrypted objects are stored
	Keys     Keys                   // required
	Epoch    objects.Epoch          // nil: nobody else writes to Backend
	Claim    objects.Epoch          // see [objects.Config]; may be nil
	StateDir string                 // required: folder for the index and the spool
	Access   []AccessKey            // client credentials; see SetAccess

	CacheSize int64 // bytes in StateDir for recently written and read objects; 0 means no cache

	Region string // region that the gateway reports; "" means us-east-1. Clients may sign for any region
	Domain string // host name of the gateway; if it is set, the host name BUCKET.DOMAIN selects a bucket
	Host   string // another host name of the gateway; names below it select no bucket

	// TakeoverAdvice is a sentence for the clients whose requests fail because Epoch has ended. It may be empty.
	TakeoverAdvice string

	Report func(Result) // called after each request that has used the backend, or has failed; may be nil

	// BucketChanged is called with a bucket's current state after a client has created or deleted it, and before that client
	// gets its response. Calls do not overlap. It may be nil.
	BucketChanged func(name string, exists bool)

	// ObjectChanged is [objects.Config.Changed]. It is also called with an empty bucket before each newly opened store serves a
	// request, because anything may differ from the previous one. It may be nil.
	ObjectChanged func(bucket, key string)

	LogNames       bool           // the log has the keys of objects
	TrustedProxies []netip.Prefix // reverse proxies whose X-Forwarded-For is believed

	Log     *zap.Logger           // nil logs nothing
	Metrics prometheus.Registerer // nil registers nothing
}

// Endpoint is an [http.Handler] that serves S3 requests.
type Endpoint struct {
	config    Config
	access    atomic.Pointer[map[string]AccessKey] // by id; replaced as a whole
	log       *zap.Logger
	metrics   *metrics
	admission *admission // by access key
	anonymous *anonymousRequests
	usage     usageCache
	traffic   *trafficCounter

	reportingBucket sync.Mutex // held during Config.BucketChanged

	// unverifiedForms counts the upload forms whose fields are being read.
	unverifiedForms atomic.Int64

	keepAliveEvery time.Duration // see keepAlive; shorter in tests
	openWait       time.Duration // maxOpenWait, except in tests
	epochInterval  time.Duration // see [objects.Config]; 0, except in tests

	openedStore atomic.Pointer[objects.Store] // nil until the first request
	openErr     atomic.Pointer[error]         // see OpenError
	opening     singleflight.Group

	rebuild      atomic.Pointer[objects.Rebuild] // nil unless the store is being opened
	openForProbe rate.Sometimes

	// endRound makes Run check at once whether the store is stale. It is nil unless Run has been called.
	endRound atomic.Pointer[context.CancelFunc]
	idleness idleness

	// storeInUse is read-locked by every request and write-locked to close the store. New requests are rejected
	// rather than queued in the meantime, because running uploads may take hours.
	storeInUse sync.RWMutex

	frozen       atomic.Bool  // see Freeze
	activeWrites atomic.Int64 // requests that may change something

	// shutdownCtx is the context for work that outlives a request. It is canceled when the gateway closes.
	shutdownCtx context.Context
	shutdown    context.CancelFunc
}

// New validates c and returns a gateway. The store is opened later, by Run or the first request.
func New(c Config) (*Endpoint, error) {
	if c.Backend == nil || c.Keys == nil || c.StateDir == "" {
		return nil, errors.New("proxy: Backend, Keys and StateDir are required")
	}

	c.Domain = strings.ToLower(c.Domain)
	if c.Region == "" {
		c.Region = defaultRegion
	}
	if c.Log == nil {
		c.Log = zap.NewNop()
	}

	p := &Endpoint{
		config:         c,
		log:            c.Log,
		metrics:        newMetrics(c.Metrics),
		admission:      newAdmission(maxRequests),
		anonymous:      newAnonymousRequests(),
		traffic:        newTrafficCounter(),
		keepAliveEvery: keepAliveEvery,
		openWait:       maxOpenWait,
		openForProbe:   rate.Sometimes{Interval: probeOpenInterval},
	}
	p.SetAccess(c.Access)
	p.shutdownCtx, p.shutdown = context.WithCancel(context.Background())
	return p, nil
}

// Run opens the store as soon as the target is reachable and calls [objects.Store.Maintain] every minute. When ctx is
// done, it waits for active requests, closes the store and returns nil. Later requests fail with 503.
func (e *Endpoint) Run(ctx context.Context) error {
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()
	e.idleness.noteUse(time.Now())

	for ctx.Err() == nil {
		e.closeIfStale(ctx)
		e.runRound(ctx, tick.C)
	}
	return e.close()
}

// runRound opens and maintains the store, and then waits for a tick. It ends early if a request finds that another gateway
// has taken over.
func (e *Endpoint) runRound(ctx context.Context, tick <-chan time.Time) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	e.endRound.Store(&cancel)

	s, err := e.store(ctx)
	if err == nil {
		s.Maintain(ctx)
	} else if ctx.Err() == nil {
		e.log.Warn("the gateway's store cannot be opened yet", zap.Error(err))
	}

	select {
	case <-ctx.Done():
	case <-tick:
	}
}

// closeIfStale closes the store if its local index can no longer be trusted, because the index is damaged or another
// gateway has used the target. The next request reopens the store.
func (e *Endpoint) closeIfStale(ctx context.Context) {
	s := e.openedStore.Load()
	if s == nil {
		return
	}
	if !s.Damaged() && !e.isReplaced(ctx, s) {
		return
	}

	// The lock waits for running requests.
	e.anonymous.interrupt()
	e.storeInUse.Lock()
	defer e.storeInUse.Unlock()
	if err := e.closeStore(); err != nil {
		e.log.Warn("closing the store", zap.Error(err))
	}
}

// isReplaced reports whether another gateway has used the target of s, as far as a check is due; see [idleness].
func (e *Endpoint) isReplaced(ctx context.Context, s *objects.Store) bool {
	if !e.idleness.startCheck(time.Now()) {
		return false
	}
	err := s.CheckCurrent(ctx)
	if err != nil {
		e.idleness.noteUse(time.Now())
	}
	return errors.Is(err, objects.ErrEpochEnded)
}

// closeStore closes the store if it is open. The caller must hold the write lock.
func (e *Endpoint) closeStore() error {
	s := e.openedStore.Swap(nil)
	if s == nil {
		return nil
	}
	return s.Close()
}

// store returns the store, opening it on first use. Opening is slow if the index must be rebuilt, so it continues in
// the background when ctx is done. If it fails, the next call tries again.
func (e *Endpoint) store(ctx context.Context) (*objects.Store, error) {
	if s := e.openedStore.Load(); s != nil {
		return s, nil
	}

	select {
	case result := <-e.startOpening():
		return e.openedStore.Load(), result.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// startOpening calls openStore in the background, unless it is already running. The caller need not read the result.
func (e *Endpoint) startOpening() <-chan singleflight.Result {
	return e.opening.DoChan("", func() (any, error) { return nil, e.openStore() })
}

// openStore opens the store unless it is already open or the gateway is shutting down.
func (e *Endpoint) openStore() error {
	if e.shutdownCtx.Err() != nil {
		return s3.ErrServiceUnavailable.WithMessage("The gateway is shutting down.")
	}
	if e.openedStore.Load() != nil {
		return nil
	}

	keys, err := e.config.Keys.Keys()
	if err != nil {
		return s3.ErrSlowDown.WithCause(err)
	}

	rebuild := new(objects.Rebuild)
	e.rebuild.Store(rebuild)
	defer e.rebuild.Store(nil)
	s, err := objects.Open(e.shutdownCtx, objects.Config{
		Backend: e.config.Backend, Keys: keys, Dir: e.config.StateDir, Log: e.log, Rebuild: rebuild,
		Changed: e.config.ObjectChanged,
		Epoch:   e.config.Epoch, EpochInterval: e.epochInterval, Claim: e.config.Claim, ServeEarly: true,
		CacheDir: objects.CachePath(e.config.StateDir), CacheSize: e.config.CacheSize,
	})
	e.openErr.Store(&err)
	if err != nil {
		return err
	}
	if e.config.ObjectChanged != nil {
		e.config.ObjectChanged("", "")
	}
	s.ContinueTakeover()
	e.openedStore.Store(s)
	return nil
}

// OpenError returns the error of the last attempt to open the store, or nil if there was none.
func (e *Endpoint) OpenError() error {
	if err := e.openErr.Load(); err != nil {
		return *err
	}
	return nil
}

// close closes the store permanently.
func (e *Endpoint) close() error {
	e.shutdown()
	e.storeInUse.Lock()
	defer e.storeInUse.Unlock()

	// If openStore is running, Do waits for it instead of calling the empty function.
	_, _, _ = e.opening.Do("", func() (any, error) { return nil, nil })
	return e.closeStore()
}
