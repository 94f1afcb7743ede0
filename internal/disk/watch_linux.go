package disk

import (
	"context"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"coffer/internal/env"
)

// Watch calls fn immediately and then whenever a disk is mounted, unmounted, attached or removed, until ctx is done.
// It waits for kernel events, so it uses no CPU while idle.
func Watch(ctx context.Context, fn func()) error {
	if e, simulated := env.As[Env](); simulated {
		e.WatchDisks(ctx, fn)
		return nil
	}

	// Avoid os.Open, because the runtime would poll the file too and consume the events.
	table, err := unix.Open(mountTable, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("watching for disks: %w", err)
	}
	defer unix.Close(table)

	// Closing this pipe interrupts the poll.
	r, w, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("watching for disks: %w", err)
	}
	defer r.Close()
	stop := context.AfterFunc(ctx, func() { _ = w.Close() })
	defer func() {
		if stop() {
			_ = w.Close()
		}
	}()

	devices := watchDevices()
	if devices >= 0 {
		defer unix.Close(devices)
	}

	for {
		fn()
		if err := awaitChange(ctx, table, devices, int(r.Fd())); err != nil {
			return fmt.Errorf("watching for disks: %w", err)
		}
		if ctx.Err() != nil {
			return nil
		}
	}
}

// awaitChange blocks until a mount or an attached device changes, or ctx is done. It polls three file descriptors:
// the mount table, an inotify watch for devices (or -1 for none), and the read end of a pipe. To interrupt the poll,
// the caller must close the pipe's write end when ctx is done.
func awaitChange(ctx context.Context, table, devices, interrupt int) error {
	for ctx.Err() == nil {
		// The mount table signals a change with POLLPRI. poll reports a closed pipe without being asked for it.
		fds := []unix.PollFd{
			{Fd: int32(table), Events: unix.POLLPRI},
			{Fd: int32(devices), Events: unix.POLLIN},
			{Fd: int32(interrupt)},
		}
		if _, err := unix.Poll(fds, -1); err != nil && err != unix.EINTR {
			return err
		}

		mountsChanged, devicesChanged := fds[0].Revents != 0, fds[1].Revents != 0
		if devicesChanged {
			// Just drain the events. The caller works out what changed.
			_, _ = unix.Read(devices, make([]byte, 4096))
		}
		if mountsChanged || devicesChanged {
			break
		}
	}
	return nil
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
