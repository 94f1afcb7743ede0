package daemon

import (
	"context"
	"os"
	"time"

	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/notify"
	"coffer/internal/power"
	"coffer/internal/udisks"
	"coffer/machine"
	"coffer/machine/apps"
)

// signal wakes a goroutine. It buffers one value, and send never blocks.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// system holds the functions that tests replace to simulate months of operation without real disks, networks or
// users.
type system struct {
	plan       func(*machine.Machine) plan
	clocks     func() clockReading
	disks      func() ([]disk.Disk, error)
	anyLocked  func() bool
	watchDisks func(ctx context.Context, fn func()) error
	flush      func(path string) error
	device     func(uuid string) string // path of the disk's device; "": the disk is not plugged in
	mount      func(ctx context.Context, uuid string) error
	eject      func(ctx context.Context, uuid string) error
	missing    func(path string) bool
	holdReason func(context.Context, config.Power) string
	shell      func(ctx context.Context, stateDir, user, line string) error
	notify     func(*notify.Notifier, context.Context, *config.Settings, notify.Notice)
	ping       func(n *notify.Notifier, ctx context.Context, m notify.Monitor, failed bool)
}

// Env replaces the kernel's clock and inotify. See package env.
type Env interface {
	// Boot returns the current boot ID and the uptime.
	Boot() (id string, uptime time.Duration)
	// WatchFolder calls changed with each path in folder that changes, until ctx is done.
	WatchFolder(ctx context.Context, folder string, changed func(path string))
}

var realSystem = system{
	plan:       planFor,
	clocks:     readClocks,
	disks:      disk.List,
	anyLocked:  disk.AnyLocked,
	watchDisks: disk.Watch,
	flush:      disk.Flush,
	device:     disk.Device,
	mount:      udisks.Mount,
	eject:      udisks.Eject,
	missing:    missing,
	holdReason: power.DeferReason,
	shell:      apps.RunHook,
	notify:     (*notify.Notifier).Notify,
	ping:       (*notify.Notifier).Ping,
}

// missing reports whether path does not exist. Paths on network shares are assumed to exist, because accessing them
// may hang.
func missing(path string) bool {
	if config.OnShare(path) {
		return false
	}
	_, err := os.Stat(path)
	return os.IsNotExist(err)
}
