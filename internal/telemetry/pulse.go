package telemetry

import (
	"fmt"
	"sync/atomic"
	"time"
)

// Pulse detects a loop that has stopped. Check fails if the last Beat is older than the limit. It
// succeeds before the first Beat.
type Pulse struct {
	limit time.Duration
	last  atomic.Pointer[time.Time]
}

func NewPulse(limit time.Duration) *Pulse { return &Pulse{limit: limit} }

// Beat reports that the loop runs.
func (p *Pulse) Beat() {
	now := time.Now()
	p.last.Store(&now)
}

// Check returns an error if the last beat is too old. The time while the machine slept does not count.
func (p *Pulse) Check() error {
	last := p.last.Load()
	if last == nil {
		return nil
	}
	if late := time.Since(*last); late > p.limit {
		return fmt.Errorf("no sign of life for %v", late.Round(time.Millisecond))
	}
	return nil
}
