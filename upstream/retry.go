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
)

// RetryPolicy limits the repetitions of a request. Each backend has a RetryPolicy of its own.
type RetryPolicy struct {
	Retries int         // after the first attempt
	Log     *zap.Logger // nil logs nothing
}

// DefaultRetries is the usual number of retries. The delays between them add up to at most 7 seconds. See also
// [LongTask].
const DefaultRetries = 5

// maxOutage is how long a long task waits for a backend that has answered before. A router restarts in this time.
const maxOutage = 5 * time.Minute

// longKey is the key of a [sync.Map] in a context. It contains the *RetryPolicy of each backend that has answered.
type longKey struct{}

// LongTask marks the context of a long task, such as a command or a job of the service. Once a backend has answered in
// this task, its failed requests are repeated for up to maxOutage. So a short failure of the network does not end the
// task. If ctx is marked already, LongTask returns it unchanged.
func LongTask(ctx context.Context) context.Context {
	if ctx.Value(longKey{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, longKey{}, new(sync.Map))
}

// RetryAlways is for requests that may be repeated after any error.
func RetryAlways(error) bool { return true }

// Put is like [RetryPolicy.Do] for a function try that stores body as name in b. It repeats try only if body can seek.
//
// An attempt may succeed although its answer is lost. The next attempt then fails with [ErrExists] if the write has a
// condition. In this case, Put compares the stored object with body, and succeeds if they are equal.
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

	// Only after a repetition can the existing object be from this call. Its content shows whether it is.
	if !repeated || !errors.Is(err, ErrExists) {
		return info, err
	}

	if err := rewind(); err != nil {
		return Info{}, err
	}
	return compareObject(ctx, b, name, body)
}

// compareObject describes the object at name if its content is body. Otherwise, it returns [ErrExists].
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

// Do calls try, and repeats it after [ErrUnavailable], with growing delays. It stops after p.Retries repetitions, or
// when again returns false for the error. In a [LongTask], it waits up to maxOutage for a backend that has answered
// before.
func (p *RetryPolicy) Do(ctx context.Context, again func(error) bool, try func() error) error {
	var firstFailure time.Time
	for attempt := 0; ; attempt++ {
		err := try()
		if !errors.Is(err, ErrUnavailable) {
			p.recordAnswer(ctx)
			return err
		}

		if attempt == 0 {
			firstFailure = time.Now()
		}
		patient := p.waitsOutOutage(ctx, firstFailure)
		mayRetry := attempt < p.Retries || patient
		if !mayRetry || !again(err) {
			return err
		}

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

// recordAnswer notes that the backend has answered, if ctx belongs to a [LongTask].
func (p *RetryPolicy) recordAnswer(ctx context.Context) {
	answered, long := ctx.Value(longKey{}).(*sync.Map)
	if long && ctx.Err() == nil {
		answered.LoadOrStore(p, nil)
	}
}

// waitsOutOutage reports whether a request that has been failing since firstFailure may be repeated beyond p.Retries.
// This is true in a [LongTask] in which the backend has answered, until the failure has lasted for maxOutage.
func (p *RetryPolicy) waitsOutOutage(ctx context.Context, firstFailure time.Time) bool {
	answered, long := ctx.Value(longKey{}).(*sync.Map)
	if !long {
		return false
	}

	// The task waits once, not once for each request.
	if time.Since(firstFailure) >= maxOutage {
		answered.Delete(p)
	}
	_, hasAnswered := answered.Load(p)
	return hasAnswered
}

// retryDelay returns the time to wait after attempt n failed. It is random, so that clients
// do not return all at once. Its limit doubles from 200 ms to 10 s.
func retryDelay(n int) time.Duration {
	limit := min(200*time.Millisecond<<min(n, 10), 10*time.Second)
	return rand.N(limit) + time.Millisecond
}
