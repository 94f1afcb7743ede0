//go:build unix

package notify

import (
	"os"
	"runtime"
	"strings"
	"syscall"

	"coffer/internal/config"
)

// ownsDesktop reports whether desktop notifications reach only the user of this process, on this computer.
func ownsDesktop() bool {
	isRoot := os.Geteuid() == 0
	if runtime.GOOS == "darwin" {
		return !isRoot
	}

	// Another user's session bus admits only root.
	address := config.SessionBus()
	if !isRoot {
		return strings.HasPrefix(address, "unix:")
	}
	socket, isPath := strings.CutPrefix(address, "unix:path=")
	socket, _, _ = strings.Cut(socket, ",")
	var info syscall.Stat_t
	return isPath && syscall.Stat(socket, &info) == nil && info.Uid == 0
}
