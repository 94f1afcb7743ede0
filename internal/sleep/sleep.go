// Package sleep provides a sleep that a context can cancel, and the delays between retries.
package sleep

import (
	"context"
	"time"
)

// For waits for the duration d, or until ctx is done. It reports whether ctx is still alive.
func For(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// Backoff returns first, doubled n times, but at most limit.
func Backoff(first, limit time.Duration, n int) time.Duration {
	n = max(n, 0)
	if first > limit>>n {
		return limit
	}
	return first << n
}

// Attempts is the loop of an operation that is tried at most n times. It pauses between the attempts, for first and then twice
// as long each time, and ends early if ctx is done. The first attempt is always made.
func Attempts(ctx context.Context, n int, first time.Duration) func(yield func() bool) {
	return func(yield func() bool) {
		for pauses := range n {
			if !yield() || pauses == n-1 || !For(ctx, first<<pauses) {
				return
			}
		}
	}
}
