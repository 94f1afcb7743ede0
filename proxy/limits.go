package proxy

import (
	"context"
	"errors"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"coffer/proxy/internal/s3"
)

const (
	// maxRequests limits the number of concurrent requests, each of which needs up to 1.5 MiB. Queued requests need
	// memory only for their headers.
	maxRequests = 256

	// maxWait is how long a request waits before the client is told to try again.
	maxWait = 20 * time.Second
)

// admission limits concurrent requests. A client is admitted only while it holds fewer slots than remain free, so no
// client can take more than half of them.
type admission struct {
	slots   int
	maxWait time.Duration // a field, so that a test can wait longer

	mu        sync.Mutex
	free      int
	running   map[string]int
	slotFreed chan struct{} // closed when a request ends
}

func newAdmission(slots int) *admission {
	return &admission{slots: slots, maxWait: maxWait, free: slots, running: make(map[string]int), slotFreed: make(chan struct{})}
}

// enter waits for a slot on behalf of client, and gives up with [s3.ErrSlowDown] after maxWait. The
// caller must call leave when the request ends.
func (a *admission) enter(ctx context.Context, client string) (leave func(), err error) {
	timer := time.NewTimer(a.maxWait)
	defer timer.Stop()

	for {
		entered, slotFreed := a.tryEnter(client)
		if entered {
			return func() { a.leave(client) }, nil
		}

		select {
		case <-slotFreed:
		case <-timer.C:
			return nil, s3.ErrSlowDown.WithMessage("Too many concurrent requests. The gateway serves up to %d at once, "+
				"and half as many for one client. Please reduce your request rate.", a.slots)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// tryEnter tries to take a request slot without blocking. For fairness, a client is refused once it holds as many slots
// as remain free. On refusal, the returned channel is closed when any request ends.
func (a *admission) tryEnter(client string) (entered bool, slotFreed <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.running[client] >= a.free {
		return false, a.slotFreed
	}
	a.running[client]++
	a.free--
	return true, nil
}

// leave frees a slot of the client, and wakes the waiting requests.
func (a *admission) leave(client string) {
	a.mu.Lock()
	defer a.mu.Unlock()

	a.free++
	a.running[client]--
	if a.running[client] == 0 {
		delete(a.running, client)
	}

	close(a.slotFreed)
	a.slotFreed = make(chan struct{})
}

// clientBody wraps a request body so that read errors are attributed to the client rather than the backend.
type clientBody struct {
	io.ReadCloser
	eof      bool         // all bytes are read
	received atomic.Int64 // bytes; after a failure, a goroutine may still be reading
}

// Read records the end of the body, and converts each failure to an S3 error that blames the client.
func (c *clientBody) Read(b []byte) (int, error) {
	n, err := c.ReadCloser.Read(b)
	c.received.Add(int64(n))
	switch {
	case err == io.EOF:
		c.eof = true
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = s3.ErrRequestTimeout.WithCause(err)
	case err != nil:
		// The connection broke, or the framing is wrong.
		err = s3.ErrIncompleteBody.WithCause(err)
	}
	return n, err
}
