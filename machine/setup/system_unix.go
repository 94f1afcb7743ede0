//go:build unix

package setup

import "golang.org/x/sys/unix"

// homeExcludes is excluded from the backup of a home folder: caches and deleted files of Linux and macOS.
var homeExcludes = []string{
	"/.cache/", "/.local/share/Trash/", "/.Trash/", "/Library/Caches/",
	"/snap/*/*/.cache/",  // Snap
	"/.var/app/*/cache/", // Flatpak

	// The layers of rootless Podman and Docker, which belong to subordinate user IDs. Volumes are stored beside them.
	"/.local/share/containers/storage/overlay*/", "/.local/share/containers/storage/vfs*/", "/.local/share/docker/overlay2/",
}

// checkReadable returns an error if this user cannot read path.
func checkReadable(path string) error { return unix.Access(path, unix.R_OK) }

// checkWritable returns an error if this user cannot write to path.
func checkWritable(path string) error { return unix.Access(path, unix.W_OK) }
