package op

import (
	"time"

	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/human"
	"coffer/machine"
)

// FormatTime formats a time relative to now, for example "today 18:40".
func FormatTime(t time.Time) string { return human.When(t, time.Now()) }

// ShellPath quotes a path so that it can be pasted into a shell.
func ShellPath(path string) string { return human.ShellPath(config.FolderName(path)) }

// OfflineReason says why a target cannot be reached. t may be nil.
func OfflineReason(t *machine.Target) string {
	if t != nil && t.Unplugged() {
		return "is " + disk.OfflineReason(disk.AnyLocked())
	}
	return "is offline"
}
