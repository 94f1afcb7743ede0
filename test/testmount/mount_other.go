//go:build !linux

package testmount

import "errors"

// Flags of [Mount] and [Unmount].
const (
	Bind = 1 << iota
	Move
	ReadOnly
	Remount
	Detach
)

// Mount fails.
func Mount(source, dir, kind string, flags uintptr, options string) error {
	return errors.ErrUnsupported
}

// Unmount fails.
func Unmount(dir string, flags int) error { return errors.ErrUnsupported }
