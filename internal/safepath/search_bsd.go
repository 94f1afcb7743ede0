//go:build unix && !linux

package safepath

import "golang.org/x/sys/unix"

// searchOnly is the access mode for a directory that is only traversed. We have had no system on which to try O_SEARCH.
const searchOnly = unix.O_RDONLY
