package daemon

import (
	"context"
	"os"

	"coffer/internal/config"
	"coffer/internal/disk"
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

// system contains functions of the operating system that tests replace.
type system struct {
	clocks     func() clockReading
	disks      func() ([]disk.Disk, error)
	watchDisks func(ctx context.Context, fn func()) error
	flush      func(path string) error
	device     func(uuid string) string // path of the disk's device; "": the disk is not plugged in
	mount      func(ctx context.Context, uuid string) error
	missing    func(path string) bool
}

var realSystem = system{readClocks, disk.List, disk.Watch, disk.Flush, disk.Device, disk.Mount, missing}

// missing reports whether path does not exist. It does not ask a network disk, which may hang.
func missing(path string) bool {
	if config.OnShare(path) {
		return false
	}
	_, err := os.Stat(path)
	return os.IsNotExist(err)
}
