package cli

import "golang.org/x/sys/unix"

// Requests to read and change the settings of a terminal.
const (
	termGet = unix.TCGETS
	termSet = unix.TCSETS
)

// disableCoreDumps prevents core dumps and debuggers, because they could read the key.
func disableCoreDumps() { _ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) } // it cannot fail for 0
