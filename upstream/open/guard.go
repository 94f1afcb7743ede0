package open

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/env"
	"coffer/internal/errhint"
	"coffer/upstream"
)

// How long a share may be unresponsive. These do not limit the duration of a call.
const (
	hangTimeout          = 5 * time.Minute // long enough for a NAS or router to restart
	firstResponseTimeout = time.Minute     // before the first response; long enough for disks to spin up
	cancelTimeout        = 5 * time.Second // after the context of the call is done
)

const (
	probeEvery = time.Second // while a call waits
	mountsAge  = time.Second // a Guard reads the mount table again after this time
)

// UnresponsiveHint is the remedy for [upstream.ErrUnresponsive].
const UnresponsiveHint = "Check its server and the network. If you remount it, also restart the service."

// Guard protects the calls to one folder against a hung network share. It is safe for concurrent use.
//
// A call may run indefinitely as long as the share responds to other calls or to probes, so slow transfers and long
// flushes are not cut off. Because an abandoned call may still modify files, no new call starts until all abandoned
// ones have returned.
type Guard struct {
	dir     string
	onShare func() bool
	probe   func() bool // reports whether the share has answered; it may hang

	mu           sync.Mutex
	shared       bool      // dir has been on a share; an unmounted share may still have open files
	mountsReadAt time.Time // when onShare was last called
	responded    bool      // the share has answered at least once
	waitingSince time.Time // when the share last responded, or a call ended an idle period
	running      int       // calls that have not returned, including abandoned calls
	abandoned    int
	drained      chan struct{} // closed when abandoned becomes 0
	probing      bool
}

// NewGuard returns a guard for dir. If dir is empty or not on a share, the guard passes calls straight through.
func NewGuard(dir string) *Guard {
	return &Guard{
		dir:     dir,
		onShare: func() bool { return dir != "" && config.OnShare(dir) },
		probe:   func() bool { return probe(dir) },
	}
}

// ShareEnv lets tests simulate a hung share. See package env.
type ShareEnv interface {
	AwaitShare() // returns when the share answers
}

// probe reports whether the share at dir is responding. It queries the free space and looks up a random name, neither
// of which can be served from a local cache.
func probe(dir string) bool {
	if e, simulated := env.As[ShareEnv](); simulated {
		e.AwaitShare()
	}

	_, _, _ = disk.Space(dir) // some file systems do not report their size
	_, err := os.Lstat(filepath.Join(dir, "probe-"+rand.Text()))
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission)
}

// Do is like [Guarded], but fn returns only an error.
func (g *Guard) Do(ctx context.Context, fn func() error) error {
	_, err := Guarded(ctx, g, func() (struct{}, error) { return struct{}{}, fn() })
	return err
}

// Guarded calls fn, which accesses g's folder, and returns its results. If the share stops responding, it returns
// [upstream.ErrUnresponsive] while fn may keep running, so fn must not use the caller's memory. If fn later returns an
// [io.Closer], Guarded closes it.
func Guarded[T any](ctx context.Context, g *Guard, fn func() (T, error)) (T, error) {
	if !g.active() {
		return fn()
	}

	var none T
	if err := g.start(ctx); err != nil {
		return none, err
	}

	var value T
	var err error
	returned := make(chan struct{})
	go func() {
		value, err = fn()
		g.end(err)
		close(returned)
	}()

	timeoutErr := g.wait(ctx, returned, g.startProbe)
	if timeoutErr == nil {
		return value, err
	}

	// The share is unresponsive but fn is still running, so hold back new calls until it returns.
	release := g.abandon()
	go func() {
		defer release()
		<-returned
		if late, ok := any(value).(io.Closer); ok && err == nil {
			_ = late.Close() // nobody has used it
		}
	}()
	return none, timeoutErr
}

// Online reports whether the share answers within a few seconds. It is true for a folder that is not on a share.
func (g *Guard) Online() bool {
	if !g.active() {
		return true
	}

	responded, err := Guarded(canceledContext(), g, func() (bool, error) { return g.probe(), nil })
	return responded && err == nil
}

// canceledContext returns an already canceled context. With it, a [Guard] waits only briefly for an unresponsive network
// share.
func canceledContext() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// active reports whether calls need a deadline because the folder is, or once was, on a network share. It rereads the
// mount table at most once per mountsAge.
func (g *Guard) active() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.shared && time.Since(g.mountsReadAt) >= mountsAge {
		g.shared = g.onShare()
		g.mountsReadAt = time.Now()
	}
	return g.shared
}

// start registers a new call to the network share. It first waits for any timed-out calls that are still running in
// the background, and fails if the share stays unresponsive.
func (g *Guard) start(ctx context.Context) error {
	for {
		drained := g.admit()
		if drained == nil {
			return nil
		}
		if err := g.wait(ctx, drained, func() {}); err != nil {
			return err
		}
	}
}

// admit registers a new call and returns nil. If timed-out calls are still running in the background, it instead
// returns a channel that is closed once they have all returned.
func (g *Guard) admit() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.abandoned > 0 {
		return g.drained
	}

	// Idle time does not count as the share being unresponsive.
	if g.running == 0 {
		g.waitingSince = time.Now()
	}
	g.running++
	return nil
}

// end records that a call returned err. Any result other than ErrUnavailable shows that the share is responding.
func (g *Guard) end(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running--
	if !errors.Is(err, upstream.ErrUnavailable) {
		g.recordResponse()
	}
}

// recordResponse records that the share responded. The caller must hold g.mu.
func (g *Guard) recordResponse() {
	g.responded = true
	g.waitingSince = time.Now()
}

// abandon registers a call that is still running after its caller gave up. New calls block until release is called.
func (g *Guard) abandon() (release func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.abandoned == 0 {
		g.drained = make(chan struct{})
	}
	g.abandoned++

	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.abandoned--
		if g.abandoned == 0 {
			close(g.drained)
		}
	}
}

// wait blocks until done is closed, calling tick periodically. It fails if the share is unresponsive for too long.
func (g *Guard) wait(ctx context.Context, done <-chan struct{}, tick func()) error {
	ticker := time.NewTicker(probeEvery)
	defer ticker.Stop()
	for {
		if err := g.overdue(ctx); err != nil {
			return err
		}

		select {
		case <-done:
			return nil
		case <-ticker.C:
			tick()
		}
	}
}

// overdue returns [upstream.ErrUnresponsive] if the share has been unresponsive for too long. The limit is shorter if
// it has never responded, and shortest once ctx is done.
func (g *Guard) overdue(ctx context.Context) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	limit := firstResponseTimeout
	switch {
	case ctx.Err() != nil:
		limit = cancelTimeout
	case g.responded:
		limit = hangTimeout
	}
	if time.Since(g.waitingSince) < limit {
		return nil
	}

	err := errhint.Reword(errors.Join(upstream.ErrUnresponsive, ctx.Err()), g.dir+" is not responding")
	return errhint.With(err, UnresponsiveHint)
}

// startProbe probes the share in the background, unless a probe is already pending.
func (g *Guard) startProbe() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.probing {
		return
	}

	g.probing = true
	go func() {
		responded := g.probe()

		g.mu.Lock()
		defer g.mu.Unlock()
		g.probing = false
		if responded {
			g.recordResponse()
		}
	}()
}
