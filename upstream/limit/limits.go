// Package limit bounds the bandwidth and the waiting time of requests to stores.
package limit

import (
	"cmp"
	"context"
	"io"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"coffer/internal/calendar"
)

// Window is a limit that applies at some hours.
type Window struct {
	From, To time.Duration // since midnight, local time; if From > To, the window includes midnight
	Upload   int64         // bytes per second; 0: no limit
	Download int64
}

// holds reports whether a time of day is in the window.
func (w Window) holds(at time.Duration) bool {
	if w.From <= w.To {
		return w.From <= at && at < w.To
	}
	return at >= w.From || at < w.To
}

// Limits limit the speed of all buckets that share them. Nil means no limit. Limits are safe for
// concurrent use.
type Limits struct {
	mu      sync.Mutex
	windows []Window
	checked time.Time // when the rates were last set
	up      *rate.Limiter
	down    *rate.Limiter
}

const (
	// limitPiece is the number of bytes that are sent or received at once under a limit. It is small, so that a slow
	// line is used evenly and a new rate applies soon.
	limitPiece = 16 << 10

	limitAge = time.Second // after which the rates are computed again
)

// NewLimits returns Limits without any limit.
func NewLimits() *Limits {
	return &Limits{up: rate.NewLimiter(rate.Inf, limitPiece), down: rate.NewLimiter(rate.Inf, limitPiece)}
}

// Set replaces the windows. The first one that contains the time of day applies, also to
// running transfers.
func (l *Limits) Set(windows []Window) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.windows, l.checked = windows, time.Time{}
	l.refresh(time.Now())
}

// refresh sets the rates for the time of day. The caller holds l.mu.
func (l *Limits) refresh(now time.Time) {
	if now.Sub(l.checked) < limitAge {
		return
	}
	l.checked = now
	hour, minute, second := now.In(calendar.Zone()).Clock()
	at := time.Duration(hour)*time.Hour + time.Duration(minute)*time.Minute + time.Duration(second)*time.Second
	up, down := rate.Inf, rate.Inf
	for _, w := range l.windows {
		if !w.holds(at) {
			continue
		}
		if w.Upload > 0 {
			up = rate.Limit(w.Upload)
		}
		if w.Download > 0 {
			down = rate.Limit(w.Download)
		}
		break
	}
	l.up.SetLimit(up)
	l.down.SetLimit(down)
}

func (l *Limits) limiter(upload bool) *rate.Limiter {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refresh(time.Now())
	if upload {
		return l.up
	}
	return l.down
}

// Piece returns the part of p that may be sent or received at once.
func (l *Limits) Piece(p []byte, upload bool) []byte {
	if l == nil || len(p) <= limitPiece || l.limiter(upload).Limit() == rate.Inf {
		return p
	}
	return p[:limitPiece]
}

// Wait waits until n bytes may move, or ctx is done.
func (l *Limits) Wait(ctx context.Context, n int, upload bool) error {
	if l == nil || n == 0 {
		return nil
	}
	r := l.limiter(upload)
	for n > 0 && r.Limit() != rate.Inf { // n is larger than a piece if the limit has just begun
		step := min(n, limitPiece)
		if err := r.WaitN(ctx, step); err != nil {
			return err
		}
		n -= step
	}
	return nil
}

// Conn returns conn with the limits of l. A nil l changes nothing.
func (l *Limits) Conn(conn io.ReadWriteCloser) io.ReadWriteCloser {
	if l == nil {
		return conn
	}
	return limitedConn{conn, l}
}

type limitedConn struct {
	io.ReadWriteCloser
	limits *Limits
}

func (c limitedConn) Read(p []byte) (int, error) {
	n, err := c.ReadWriteCloser.Read(c.limits.Piece(p, false))
	return n, cmp.Or(err, c.limits.Wait(context.Background(), n, false))
}

func (c limitedConn) Write(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		piece := c.limits.Piece(p[n:], true)
		if err = c.limits.Wait(context.Background(), len(piece), true); err == nil {
			var m int
			m, err = c.ReadWriteCloser.Write(piece)
			n += m
		}
	}
	return n, err
}
