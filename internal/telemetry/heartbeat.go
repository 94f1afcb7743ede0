package telemetry

import (
	"fmt"
	"sync/atomic"
	"time"
)

// Heartbeat is a heartbeat that detects a stalled loop. Check fails if the last Beat is older than the limit, and always
// succeeds before the first Beat.
type Heartbeat struct {
	limit time.Duration
	last  atomic.Pointer[time.Time]
}

func NewHeartbeat(limit time.Duration) *Heartbeat { return &Heartbeat{limit: limit} }

// Beat records that the loop is still running.
func (h *Heartbeat) Beat() {
	now := time.Now()
	h.last.Store(&now)
}

// Check returns an error if the last beat is too old, not counting time during which the machine was suspended.
func (h *Heartbeat) Check() error {
	last := h.last.Load()
	if last == nil {
		return nil
	}
	if late := time.Since(*last); late > h.limit {
		return fmt.Errorf("no heartbeat for %v", late.Round(time.Millisecond))
	}
	return nil
}
