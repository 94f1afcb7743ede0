package daemon

import (
	"testing"
	"time"

	"coffer/backup"
)

// While a video does not fit, a letter does not wait for the next complete attempt.
func TestChangesReachFullTarget(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, func(b fixture, _ *setup) {
			b.home.failure = backup.ErrOmitted
			b.home.takes = map[string]time.Duration{"docs": 10 * time.Minute}
		}, testFolder("docs"))
		wantLast := func(runs int, limited bool) {
			t.Helper()
			b.home.set(func() {
				if len(b.home.starts) != runs || b.home.limited != limited {
					t.Fatalf("backups at %v, the last one limited: %v", b.home.starts, b.home.limited)
				}
			})
		}
		advance(20 * time.Minute)
		wantLast(1, false)
		wantHeadline(t, b, "problem", `"home" is full`)

		j := b.current.Load().jobs[0]
		j.changed(dirListingPath(j.folder.config.Path), directory, 0)
		advance(time.Minute)
		wantLast(2, true)

		advance(15 * time.Minute)
		b.home.set(func() { b.home.failure = nil })
		j.retry()
		advance(11 * time.Minute)
		wantLast(3, false)
		wantHeadline(t, b, "ok", "Everything is backed up")
	})
}
