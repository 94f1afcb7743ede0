package upstream

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/internal/sleep"
)

// RetryPolicy controls how failed requests are retried. Each backend must have its own.
type RetryPolicy struct {
	Retries int         // after the first attempt
	Log     *zap.Logger // nil logs nothing
}

// DefaultRetries is the usual number of retries. The delays between them add up to at most 7 seconds. See also
// [LongTask].
const DefaultRetries = 5

// maxOutage is how long a long task waits for a previously reachable backend. It is enough for a router to restart.
const maxOutage = 5 * time.Minute

// longTaskKey is the context key for a [sync.Map] that holds the *RetryPolicy of each backend that has responded.
type longTaskKey struct{}

// LongTask marks ctx as belonging to a long-running task, such as a command or a service job. Once a backend has
// responded within the task, its failed requests are retried for up to maxOutage, so that a brief network outage does
// not abort the task. A context that is already marked is returned unchanged.
func LongTask(ctx context.Context) context.Context {
	if ctx.Value(longTaskKey{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, longTaskKey{}, new(sync.Map))
}

type outageKey struct{}

// OnOutage returns a context whose requests call report after each attempt: with the error if the request will be retried,
// and with nil if the backend has responded. A front end uses it to say why a task is waiting. Calls may be concurrent.
func OnOutage(ctx context.Context, report func(error)) context.Context {
	return context.WithValue(ctx, outageKey{}, report)
}

func reportOutage(ctx context.Context, err error) {
	if report, ok := ctx.Value(outageKey{}).(func(error)); ok {
		report(err)
	}
}

// RetryAlways is the retry predicate for requests that are always safe to repeat.
func RetryAlways(error) bool { return true }

// Put retries an upload as [RetryPolicy.Do] does, provided that body is seekable. The function try makes one attempt
// to store body under the given name in b.
//
// If an attempt succeeds but its response is lost, the retry of a conditional write fails with [ErrExists]. Put then
// compares the stored object with body and succeeds if they match.
func (p *RetryPolicy) Put(
	ctx context.Context, b Backend, name string, body io.Reader, try func() (Info, error),
) (info Info, err error) {
	rewind := Rewinder(body)
	repeated := false
	again := func(error) bool {
		repeated = rewind != nil && rewind() == nil
		return repeated
	}

	err = p.Do(ctx, again, func() error {
		info, err = try()
		return err
	})

	// The existing object can be ours only if there was a retry.
	if !repeated || !errors.Is(err, ErrExists) {
		return info, err
	}

	if err := rewind(); err != nil {
		return Info{}, err
	}
	return compareObject(ctx, b, name, body)
}

// compareObject returns the named object's Info if its content equals body, and [ErrExists] otherwise.
func compareObject(ctx context.Context, b Backend, name string, body io.Reader) (Info, error) {
	stored, info, err := b.Get(ctx, name, 0, -1)
	if errors.Is(err, ErrNotExist) || errors.Is(err, ErrDamaged) {
		return Info{}, ErrExists
	}
	if err != nil {
		return Info{}, err
	}
	defer stored.Close()

	want := sha256.New()
	size, err := io.Copy(want, body)
	if err != nil {
		return info, err
	}

	// One more byte shows whether the object is longer than body.
	got := sha256.New()
	if _, err := io.Copy(got, io.LimitReader(stored, size+1)); err != nil {
		return info, err
	}

	if !bytes.Equal(want.Sum(nil), got.Sum(nil)) {
		return Info{}, ErrExists
	}
	return info, nil
}

// Do calls try() and retries with exponential backoff as long as the error is [ErrUnavailable]. It gives up after
// p.Retries retries, or when again(err) returns false. In a [LongTask], it keeps trying for up to maxOutage if the
// backend has responded before.
func (p *RetryPolicy) Do(ctx context.Context, again func(error) bool, try func() error) error {
	var firstFailure time.Time
	for attempt := 0; ; attempt++ {
		err := try()
		if errors.Is(err, ErrNoLogin) {
			return err
		}
		if !errors.Is(err, ErrUnavailable) {
			p.recordResponse(ctx)
			reportOutage(ctx, nil)
			return err
		}

		if attempt == 0 {
			firstFailure = time.Now()
		}
		inOutage := p.waitsOutOutage(ctx, firstFailure)
		mayRetry := attempt < p.Retries || inOutage
		if !mayRetry || !again(err) {
			return err
		}

		reportOutage(ctx, err)
		if p.Log != nil {
			p.Log.Debug("request failed, trying again", zap.Int("tries", attempt+1), zap.Error(err))
		}
		select {
		case <-time.After(retryDelay(attempt)):
		case <-ctx.Done():
			return fmt.Errorf("%w; last: %w", ctx.Err(), err)
		}
	}
}

// recordResponse records in a [LongTask] context that the backend has responded, so that the task's later requests will
// wait out an outage. It does nothing for other contexts.
func (p *RetryPolicy) recordResponse(ctx context.Context) {
	responded, long := ctx.Value(longTaskKey{}).(*sync.Map)
	if long && ctx.Err() == nil {
		responded.LoadOrStore(p, nil)
	}
}

// waitsOutOutage reports whether a failing request may be retried more than p.Retries times. This is allowed only
// during a [LongTask], and only if the backend has responded earlier in that task. The extra retries end when
// maxOutage has passed since firstFailure.
func (p *RetryPolicy) waitsOutOutage(ctx context.Context, firstFailure time.Time) bool {
	responded, long := ctx.Value(longTaskKey{}).(*sync.Map)
	if !long {
		return false
	}

	// The task waits once, not once for each request.
	if time.Since(firstFailure) >= maxOutage {
		responded.Delete(p)
	}
	_, hasResponded := responded.Load(p)
	return hasResponded
}

// retryDelay returns the delay after failed attempt n. It is randomized so that clients do not all retry at once,
// with an upper bound that doubles from 200 ms to 10 s.
func retryDelay(n int) time.Duration {
	limit := sleep.Backoff(200*time.Millisecond, 10*time.Second, n)
	return rand.N(limit) + time.Millisecond
}
