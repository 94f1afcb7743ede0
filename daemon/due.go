package daemon

import "time"

// Reason says why a job's next backup is planned, or why none is.
type Reason string

// The comments appear in the JSON schema of the status.
const (
	ReasonAsked    Reason = "asked"    // the user has requested a backup
	ReasonScan     Reason = "scan"     // the next full scan is planned
	ReasonChange   Reason = "change"   // files have changed
	ReasonSchedule Reason = "schedule" // the folder has a schedule
	ReasonRetry    Reason = "retry"    // the last backup failed
	ReasonPaused   Reason = "paused"   // backups are paused
	ReasonOffline  Reason = "offline"  // the target cannot be reached
	ReasonHeld     Reason = "held"     // backups over the network wait, for example while on battery
	ReasonMissing  Reason = "missing"  // the folder does not exist
)

// jobState is everything that decides when a job's next backup starts.
type jobState struct {
	requested bool          // a manual backup is waiting
	missing   bool          // the folder does not exist
	offline   bool          // the target cannot be reached
	held      bool          // the battery or the network does not allow automatic backups
	pause     time.Duration // what is left of a pause, or untilResumed
	failed    bool          // the last backup failed

	scheduledAt time.Time // the next time in the folder's schedule; zero if it has none
	scanAt      time.Time // the next full scan
	changeAt    time.Time // when the pending changes have settled; zero if there are none
	retryAt     time.Time // after a failure, no complete backup starts earlier
	limitedAt   time.Time // if not zero, files did not fit, and limited backups may run from then until retryAt
}

// due returns the time until the next backup, which is not positive if it is due, and the reason for it. If no backup
// is planned, it returns never, and the reason says why.
func (s jobState) due(now time.Time) (time.Duration, Reason) {
	// A hold matters only once a scheduled backup is due, so that the status can show the schedule until then.
	waitsForSchedule := s.scheduledAt.After(now) && !s.failed

	switch {
	case s.requested:
		return 0, ReasonAsked // if it cannot run, the backup fails and says why
	case s.missing:
		return never, ReasonMissing
	case s.offline:
		return never, ReasonOffline
	case s.held && !waitsForSchedule:
		return never, ReasonHeld
	case s.pause == untilResumed:
		return never, ReasonPaused
	}

	at, reason := s.backOff(s.wanted(now))
	if s.pause > 0 {
		return max(at.Sub(now), s.pause), ReasonPaused
	}
	return at.Sub(now), reason
}

// wanted returns when the folder needs its next backup. A folder with a schedule needs one only at its scheduled time or
// to retry a failure, whereas other folders need one at the next scan or change.
func (s jobState) wanted(now time.Time) (time.Time, Reason) {
	hasSchedule := !s.scheduledAt.IsZero()
	switch {
	case hasSchedule && s.failed:
		return now, ReasonRetry
	case hasSchedule:
		return s.scheduledAt, ReasonSchedule
	case !s.changeAt.IsZero() && s.changeAt.Before(s.scanAt):
		return s.changeAt, ReasonChange
	}
	return s.scanAt, ReasonScan
}

// backOff moves a wanted backup as the last failure requires. Normally it waits for retryAt. On a full target, it waits
// only for limitedAt, so that small files are still saved, and the complete attempt at retryAt happens in any case.
func (s jobState) backOff(at time.Time, reason Reason) (time.Time, Reason) {
	if s.limitedAt.IsZero() {
		if at.Before(s.retryAt) {
			return s.retryAt, ReasonRetry
		}
		return at, reason
	}

	if at.Before(s.limitedAt) {
		at = s.limitedAt
	}
	if at.After(s.retryAt) {
		return s.retryAt, ReasonRetry
	}
	return at, reason
}
