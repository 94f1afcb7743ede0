//go:build darwin || freebsd

package cli

import "golang.org/x/sys/unix"

// Requests to read and change the settings of a terminal.
const (
	termGet = unix.TIOCGETA
	termSet = unix.TIOCSETA
)

// disableCoreDumps turns core dumps off, because they would contain the key.
func disableCoreDumps() { _ = unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{}) } // lowering a limit is always allowed
