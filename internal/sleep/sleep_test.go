package sleep

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoff(t *testing.T) {
	for n, want := range map[int]time.Duration{0: time.Minute, 1: 2 * time.Minute, 5: 32 * time.Minute, 6: time.Hour, 1000: time.Hour} {
		if got := Backoff(time.Minute, time.Hour, n); got != want {
			t.Errorf("after %d doublings: got %v, want %v", n, got, want)
		}
	}
}

func TestAttempts(t *testing.T) {
	for timeout, want := range map[time.Duration]string{time.Hour: "[0s 1s 3s 7s] 7s", 2 * time.Second: "[0s 1s] 2s", 0: "[0s] 0s"} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()

			start := time.Now()
			var attempts []time.Duration
			for range Attempts(ctx, 4, time.Second) {
				attempts = append(attempts, time.Since(start))
			}
			if got := fmt.Sprint(attempts, time.Since(start)); got != want {
				t.Errorf("with a timeout of %v, the attempts and the end are at %s, want %s", timeout, got, want)
			}
		})
	}
}
