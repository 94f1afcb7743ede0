package app

import (
	"net"
	"time"

	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/human"
	"coffer/machine"
)

// formatTime formats a time relative to now, for example "today 18:40".
func formatTime(t time.Time) string { return human.When(t, time.Now()) }

// shellPath quotes a path so that it can be pasted into a shell.
func shellPath(path string) string { return human.ShellPath(config.FolderName(path)) }

// portOf returns the port of HOST:PORT, or "".
func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}

// offlineReason says why a target cannot be reached. t may be nil.
func offlineReason(t *machine.Target) string {
	if t != nil && t.Unplugged() {
		return "is " + disk.OfflineReason(disk.AnyLocked())
	}
	return "is offline"
}
