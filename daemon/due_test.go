package daemon

import (
	"testing"
	"time"
)

func TestDue(t *testing.T) {
	now := time.Date(2027, 1, 3, 12, 0, 0, 0, time.UTC)
	in := func(minutes time.Duration) time.Time { return now.Add(minutes * time.Minute) }

	tests := []struct {
		name   string
		state  jobState
		wait   time.Duration
		reason Reason
	}{
		{"an idle folder waits for its scan", jobState{scanAt: in(60)}, time.Hour, ReasonScan},
		{"an overdue scan", jobState{scanAt: in(-1)}, -time.Minute, ReasonScan},
		{"a change before the scan", jobState{scanAt: in(60), changeAt: in(1)}, time.Minute, ReasonChange},
		{"a scan before the change", jobState{scanAt: in(1), changeAt: in(2)}, time.Minute, ReasonScan},

		{"a request overrides everything",
			jobState{requested: true, missing: true, offline: true, held: true, pause: untilResumed, retryAt: in(5)}, 0, ReasonAsked},
		{"a missing folder comes before an offline target", jobState{missing: true, offline: true}, never, ReasonMissing},
		{"an offline target comes before a hold", jobState{offline: true, held: true}, never, ReasonOffline},
		{"a hold comes before a pause", jobState{held: true, pause: untilResumed}, never, ReasonHeld},
		{"a pause without an end", jobState{pause: untilResumed, scanAt: now}, never, ReasonPaused},
		{"a pause delays a backup", jobState{pause: time.Hour, scanAt: in(1)}, time.Hour, ReasonPaused},
		{"the end of a pause starts no backup", jobState{pause: time.Minute, scanAt: in(60)}, time.Hour, ReasonPaused},

		{"a schedule ignores scans and changes",
			jobState{scheduledAt: in(60), scanAt: now, changeAt: now}, time.Hour, ReasonSchedule},
		{"a hold does not hide a future schedule", jobState{scheduledAt: in(60), held: true}, time.Hour, ReasonSchedule},
		{"a hold stops a scheduled backup", jobState{scheduledAt: now, held: true}, never, ReasonHeld},
		{"a hold stops a retry", jobState{scheduledAt: in(60), held: true, failed: true}, never, ReasonHeld},
		{"a retry does not wait for the schedule",
			jobState{scheduledAt: in(60), failed: true, retryAt: in(1)}, time.Minute, ReasonRetry},
		{"a cancelled backoff retries at once", jobState{scheduledAt: in(60), failed: true}, 0, ReasonRetry},

		{"a change waits for the backoff",
			jobState{scanAt: in(90), changeAt: now, failed: true, retryAt: in(60)}, time.Hour, ReasonRetry},
		{"a past backoff has no effect", jobState{scanAt: in(60), retryAt: in(-1)}, time.Hour, ReasonScan},
		{"a full target takes changes during the backoff",
			jobState{scanAt: in(90), changeAt: now, failed: true, limitedAt: in(1), retryAt: in(60)}, time.Minute, ReasonChange},
		{"a full target is retried without a change",
			jobState{scanAt: in(90), failed: true, limitedAt: in(1), retryAt: in(60)}, time.Hour, ReasonRetry},
	}
	for _, tt := range tests {
		if wait, reason := tt.state.due(now); wait != tt.wait || reason != tt.reason {
			t.Errorf("%s: got %v (%s), want %v (%s)", tt.name, wait, reason, tt.wait, tt.reason)
		}
	}
}
