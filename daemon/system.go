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

// signal wakes a goroutine. It has room for one value, so nobody waits to send it.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// system contains the functions that tests replace, so that months can pass without disks, networks and people.
type system struct {
	plan       func(*machine.Machine) plan
	clocks     func() clockReading
	disks      func() ([]disk.Disk, error)
	anyLocked  func() bool
	watchDisks func(ctx context.Context, fn func()) error
	flush      func(path string) error
	device     func(uuid string) string // path of the disk's device; "": the disk is not plugged in
	mount      func(ctx context.Context, uuid string) error
	missing    func(path string) bool
	hold       func(context.Context, config.Power) string
	shell      func(ctx context.Context, user, line string) error
	tell       func(*notify.Notifier, context.Context, *config.User, notify.Notice)
	ping       func(n *notify.Notifier, ctx context.Context, f config.Folder, failed bool)
}

// Env replaces the kernel's clock and inotify. See package env.
type Env interface {
	// Boot returns the ID of the last start of the machine, and the time since then.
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
	missing:    missing,
	hold:       power.Hold,
	shell:      apps.RunShell,
	tell:       (*notify.Notifier).Tell,
	ping:       (*notify.Notifier).Ping,
}

// missing reports whether path does not exist. For a path on a network disk, it returns false without a look, because
// the disk may hang.
func missing(path string) bool {
	if config.OnShare(path) {
		return false
	}
	_, err := os.Stat(path)
	return os.IsNotExist(err)
}
