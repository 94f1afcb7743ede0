package proxy

import (
	"sync/atomic"
	"time"
)

// Each request confirms the gateway's claim, so the additional check every minute only keeps the status current. A provider
// charges for it, and a gateway without clients therefore makes it less often.
const (
	idleAfter         = 30 * time.Minute
	idleCheckInterval = 5 * time.Minute
)

// idleness decides when [Endpoint.Run] checks the claim. Its times are in Unix nanoseconds, because the monotonic clock stops
// while the machine sleeps.
type idleness struct {
	lastUse   atomic.Int64
	lastCheck int64 // only Run uses it
}

// noteUse records a request, or a failed check, after which the status should follow the target closely.
func (i *idleness) noteUse(now time.Time) { i.lastUse.Store(now.UnixNano()) }

// startCheck reports whether a check is due, and if so records it.
func (i *idleness) startCheck(now time.Time) bool {
	sinceCheck := time.Duration(now.UnixNano() - i.lastCheck)
	isIdle := time.Duration(now.UnixNano()-i.lastUse.Load()) >= idleAfter
	if isIdle && sinceCheck >= 0 && sinceCheck < idleCheckInterval {
		return false
	}
	i.lastCheck = now.UnixNano()
	return true
}
