package proxy

import (
	"context"
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"coffer/proxy/internal/s3"
)

const (
	// maxRequests is the number of requests that run at once. Each needs up to 1.5 MiB. Waiting requests need memory only
	// for their headers.
	maxRequests = 256

	// maxWait is how long a request waits before the client is told to try again.
	maxWait = 20 * time.Second
)

// admission limits the requests that run at once. A client may start another request only if it has fewer running
// requests than there are free places. So one client uses at most half of the places.
type admission struct {
	mu      sync.Mutex
	free    int
	running map[string]int
	left    chan struct{} // closed when a request ends
}

func newAdmission(places int) *admission {
	return &admission{free: places, running: make(map[string]int), left: make(chan struct{})}
}

// enter waits for a free place. client is the id of the access key.
func (a *admission) enter(ctx context.Context, client string) (leave func(), err error) {
	timer := time.NewTimer(maxWait)
	defer timer.Stop()
	for {
		a.mu.Lock()
		if a.running[client] < a.free {
			a.running[client]++
			a.free--
			a.mu.Unlock()
			return func() { a.leave(client) }, nil
		}
		left := a.left
		a.mu.Unlock()
		select {
		case <-left:
		case <-timer.C:
			return nil, s3.ErrSlowDown
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (a *admission) leave(client string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.free++
	if a.running[client]--; a.running[client] == 0 {
		delete(a.running, client)
	}
	close(a.left)
	a.left = make(chan struct{})
}

// clientBody is the body of a request. It blames the client for errors, so that they do not count as errors of the
// backend.
type clientBody struct {
	io.ReadCloser
	ended bool // all bytes are read
}

func (c *clientBody) Read(b []byte) (int, error) {
	n, err := c.ReadCloser.Read(b)
	switch {
	case err == io.EOF:
		c.ended = true
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = s3.ErrRequestTimeout.WithCause(err)
	case err != nil: // the connection broke, or the framing is wrong
		err = s3.ErrIncompleteBody.WithCause(err)
	}
	return n, err
}
