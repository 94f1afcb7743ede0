package testmount

import "golang.org/x/sys/unix"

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

// Unmount is umount2(2).
func Unmount(dir string, flags int) error { return unix.Unmount(dir, flags) }
