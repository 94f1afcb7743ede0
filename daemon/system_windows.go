package daemon

import (
	"time"

	"golang.org/x/sys/windows"
)

// uptime returns the time since the machine started, including sleep.
func uptime() time.Duration { return windows.DurationSinceBoot() }
