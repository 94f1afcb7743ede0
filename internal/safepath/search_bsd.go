//go:build unix && !linux

package safepath

import "golang.org/x/sys/unix"

// searchOnly is the access mode for a directory that is only traversed. It is not O_SEARCH, which we could not test.
const searchOnly = unix.O_RDONLY
