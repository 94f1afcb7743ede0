//go:build unix

package flock

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"coffer/internal/eintr"
)

// lock calls flock(2).
func lock(f *os.File, wait, shared bool) error {
	how := unix.LOCK_EX
	if shared {
		how = unix.LOCK_SH
	}
	if !wait {
		how |= unix.LOCK_NB
	}

	err := eintr.Retry(func() error { return unix.Flock(int(f.Fd()), how) })
	if errors.Is(err, unix.EWOULDBLOCK) {
		return ErrLocked
	}
	return err
}
