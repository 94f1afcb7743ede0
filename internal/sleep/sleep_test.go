package sleep

import (
	"testing"
	"time"
)

func TestBackoff(t *testing.T) {
	for n, want := range map[int]time.Duration{0: time.Minute, 1: 2 * time.Minute, 5: 32 * time.Minute, 6: time.Hour, 1000: time.Hour} {
		if got := Backoff(time.Minute, time.Hour, n); got != want {
			t.Errorf("after %d doublings: got %v, want %v", n, got, want)
		}
	}
}
