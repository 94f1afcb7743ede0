package objects

import (
	"bytes"
	"context"
	"io"
	"sync"

	"coffer/upstream"
)

// mishap is what happens to a gateway's connection at a chosen request.
type mishap int

const (
	refuseOne  mishap = iota // the request has no effect
	loseAnswer               // it takes effect, but fails
	delayOne                 // it fails, and takes effect later
	crashAfter               // it takes effect, and all later ones fail
	crashDelay               // it takes effect later, and all later ones fail
	pauseAll                 // it and all later ones wait until the gateway resumes
	mishaps
)

// link is one gateway's unreliable connection to a backend.
type link struct {
	upstream.ObjectBackend

	mu        sync.Mutex
	countdown int // requests until the mishap; 0: none is planned
	mishap    mishap
	anyKind   bool // reads count too
	down      bool
	paused    chan struct{} // closed when the first request waits
	resumed   chan struct{} // nil unless the gateway is paused
	delayed   []func()
}

// plan makes m happen at the nth change from now or, with anyKind, at the nth request.
func (l *link) plan(m mishap, n int, anyKind bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mishap, l.countdown, l.anyKind, l.paused = m, n, anyKind, make(chan struct{})
}

// heal ends all mishaps. It reports whether the planned one has happened, and returns the requests that are still under way.
func (l *link) heal() (happened bool, delayed []func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.resumed != nil {
		close(l.resumed)
	}
	happened, delayed = l.countdown == 0, l.delayed
	l.countdown, l.down, l.resumed, l.delayed = 0, false, nil, nil
	return happened, delayed
}

// fate decides whether a request is executed now and whether it fails. It blocks while the gateway is paused.
func (l *link) fate(isChange bool, later func()) (execute, fail bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	struck := false
	if l.countdown > 0 && (isChange || l.anyKind) {
		l.countdown--
		struck = l.countdown == 0
	}
	if struck && l.mishap == pauseAll {
		l.resumed = make(chan struct{})
		close(l.paused)
	}
	if resumed := l.resumed; resumed != nil {
		l.mu.Unlock()
		<-resumed
		l.mu.Lock()
		return true, false
	}
	if !struck {
		return !l.down, l.down
	}

	l.down = l.mishap == crashAfter || l.mishap == crashDelay
	if isChange && (l.mishap == delayOne || l.mishap == crashDelay) {
		l.delayed = append(l.delayed, later)
	}
	return l.mishap == loseAnswer || l.mishap == crashAfter, true
}

// change sends a request that changes the backend. Once sent, it cannot be canceled.
func (l *link) change(ctx context.Context, do func(context.Context) error) (err error) {
	ctx = context.WithoutCancel(ctx)

	// A late copy fails if its source is gone, and nobody hears of that.
	execute, fail := l.fate(true, func() { _ = do(ctx) })
	if execute {
		err = do(ctx)
	}
	if fail {
		return upstream.ErrUnavailable
	}
	return err
}

func (l *link) readFails() bool {
	_, fail := l.fate(false, nil)
	return fail
}

func (l *link) Put(ctx context.Context, name string, body io.Reader, _ int64, o upstream.PutOptions) (upstream.Info, error) {
	data, err := io.ReadAll(body)
	if err != nil {
		return upstream.Info{}, err
	}
	return upstream.Info{}, l.change(ctx, func(ctx context.Context) error {
		_, err := l.ObjectBackend.Put(ctx, name, bytes.NewReader(data), int64(len(data)), o)
		return err
	})
}

func (l *link) Copy(ctx context.Context, dst, src string, o upstream.PutOptions) (upstream.Info, error) {
	return upstream.Info{}, l.change(ctx, func(ctx context.Context) error {
		_, err := l.ObjectBackend.Copy(ctx, dst, src, o)
		return err
	})
}

func (l *link) CompleteMultipart(
	ctx context.Context, name, id string, parts []upstream.Part, o upstream.PutOptions,
) (upstream.Info, error) {
	return upstream.Info{}, l.change(ctx, func(ctx context.Context) error {
		_, err := l.ObjectBackend.CompleteMultipart(ctx, name, id, parts, o)
		return err
	})
}

func (l *link) Delete(ctx context.Context, name string) error {
	return l.change(ctx, func(ctx context.Context) error { return l.ObjectBackend.Delete(ctx, name) })
}

func (l *link) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if l.readFails() {
		return nil, upstream.Info{}, upstream.ErrUnavailable
	}
	return l.ObjectBackend.Get(ctx, name, off, n)
}

func (l *link) Head(ctx context.Context, name string) (upstream.Info, error) {
	if l.readFails() {
		return upstream.Info{}, upstream.ErrUnavailable
	}
	return l.ObjectBackend.Head(ctx, name)
}

func (l *link) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	if l.readFails() {
		return upstream.ErrUnavailable
	}
	return l.ObjectBackend.List(ctx, prefix, after, fn)
}

// Parity is hidden, because it would bypass the link.
func (*link) Parity() upstream.Parity { return nil }
