//go:build darwin || freebsd

package daemon

import (
	"context"
	"time"

	"golang.org/x/sys/unix"
)

// uptime returns the time since the machine started, including sleep.
func uptime() time.Duration {
	var up unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &up) // it cannot fail for this clock
	return time.Duration(up.Nano())
}

// watcher watches nothing, because kqueue needs an open file for each watched file. The regular scan finds the changes.
type watcher struct{}

func newWatcher(*folder) *watcher { return new(watcher) }

func (*watcher) sync() {}

func (*watcher) checkMounts() {}

func (*watcher) run(context.Context) {}
