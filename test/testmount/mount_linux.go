package testmount

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"
)

// Flags of [Mount] and [Unmount].
const (
	Bind     = unix.MS_BIND
	Move     = unix.MS_MOVE
	ReadOnly = unix.MS_RDONLY
	Remount  = unix.MS_REMOUNT
	Detach   = unix.MNT_DETACH
)

// Mount is mount(2).
func Mount(source, dir, kind string, flags uintptr, options string) error {
	return unix.Mount(source, dir, kind, flags, options)
}

// Unmount is umount2(2), retried for ten seconds while the file system is busy. Tests in other processes inspect every
// mount, and a new child process holds its parent's files until exec. A file that was left open still causes EBUSY.
func Unmount(dir string, flags int) error {
	for end := time.Now().Add(10 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		if err := unix.Unmount(dir, flags); !errors.Is(err, unix.EBUSY) || time.Now().After(end) {
			return err
		}
	}
}
