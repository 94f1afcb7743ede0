package daemon

import (
	"errors"
	"math/rand/v2"
	"strings"
	"syscall"
	"time"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/daemon/internal/upkeep"
	"coffer/internal/advice"
	"coffer/internal/problem"
	"coffer/internal/sleep"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/upstream"
)

// After each failure, the delay before the next attempt doubles, from minRetryDelay to maxRetryDelay.
const (
	minRetryDelay = time.Minute
	maxRetryDelay = time.Hour
)

// failureRecord describes the failures of a backup or task since it last succeeded.
type failureRecord struct {
	Failures    int           `json:"failures,omitempty"`
	Error       string        `json:"error,omitempty"` // of the last failure, as the fields below
	Hint        advice.Stored `json:"hint,omitempty"`
	Cause       problem.Cause `json:"cause,omitempty"`
	FoundDamage bool          `json:"found,omitempty"` // it was a [upkeep.DamageError]
}

// add records err as the latest failure and returns the delay before the next attempt, which doubles with each
// consecutive failure.
func (f *failureRecord) add(err error) time.Duration {
	*f = failureRecord{
		Failures:    f.Failures + 1,
		Error:       truncateError(err),
		Hint:        advice.Stored(machine.HintOf(err)),
		FoundDamage: errors.As(err, new(upkeep.DamageError)),
	}

	switch {
	case errors.Is(err, upstream.ErrDenied):
		f.Cause = problem.CauseAccess
	case errors.Is(err, upstream.ErrNoLogin):
		f.Cause = problem.CauseLogin
	case errors.Is(err, upstream.ErrFull):
		f.Cause = problem.CauseFull
	case errors.Is(err, syscall.EROFS):
		f.Cause = problem.CauseReadOnly
	case errors.Is(err, apps.ErrNoOutput), errors.As(err, new(*backup.ShrunkError)):
		f.Cause = problem.CauseDump
	case errors.Is(err, report.ErrVersion):
		f.Cause = problem.CauseNewer
		f.Hint = advice.Stored(report.UpdateHint)
	}

	return jitter(sleep.Backoff(minRetryDelay, maxRetryDelay, f.Failures-1), 4)
}

// jitter randomizes d by up to ±d/divisor, so that machines do not all start at the same time.
func jitter(d time.Duration, divisor int64) time.Duration {
	width := int64(d) / divisor
	return d - time.Duration(width) + time.Duration(rand.Int64N(2*width+1))
}

// truncateError returns the message of err, truncated because servers can send very long ones.
func truncateError(err error) string {
	const maxLength = 1 << 10
	text := machine.ReasonOf(err)
	if len(text) > maxLength {
		text = strings.ToValidUTF8(text[:maxLength], "") + " ..."
	}
	return text
}
