package disk

import (
	"context"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"coffer/internal/env"
)

// Watch calls fn once, and again whenever a disk is mounted, unmounted, plugged in or unplugged, until ctx is done. The
// kernel reports these changes, so Watch needs no processor time while nothing happens.
func Watch(ctx context.Context, fn func()) error {
	if e, simulated := env.As[Env](); simulated {
		e.WatchDisks(ctx, fn)
		return nil
	}

	// Not os.Open: the runtime would poll the file too, and consume the changes.
	table, err := unix.Open(mountTable, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("watching for disks: %w", err)
	}
	defer unix.Close(table)
	r, w, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("watching for disks: %w", err)
	}
	defer r.Close()
	stop := context.AfterFunc(ctx, func() { w.Close() }) // interrupts the poll below
	defer func() {
		if stop() {
			w.Close()
		}
	}()
	devices := watchDevices()
	if devices >= 0 {
		defer unix.Close(devices)
	}
	fds := []unix.PollFd{{Fd: int32(table), Events: unix.POLLPRI}, {Fd: int32(devices), Events: unix.POLLIN}, {Fd: int32(r.Fd())}} // poll ignores the descriptor -1
	for {
		fn()
		for fds[0].Revents, fds[1].Revents = 0, 0; fds[0].Revents == 0 && fds[1].Revents == 0; {
			if _, err := unix.Poll(fds, -1); err != nil && err != unix.EINTR {
				return fmt.Errorf("watching for disks: %w", err)
			}
			if ctx.Err() != nil {
				return nil
			}
		}
		if fds[1].Revents != 0 {
			_, _ = unix.Read(devices, make([]byte, 4096)) // only empties the file: fn finds the change itself
		}
	}
}

// watchDevices returns a file that becomes readable when a disk is plugged in or unplugged, or -1 after an error.
func watchDevices() int {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return -1
	}
	if _, err := unix.InotifyAddWatch(fd, devices, unix.IN_CREATE|unix.IN_MOVED_TO|unix.IN_DELETE); err != nil {
		unix.Close(fd)
		return -1
	}
	return fd
}
