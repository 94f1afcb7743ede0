//go:build darwin || freebsd || windows

package osfs

import "strings"

// kindByName returns the kind of a file system that macOS, FreeBSD or Windows has named.
func kindByName(name string) Kind {
	name = strings.ToLower(name)
	switch {
	case name == "nfs":
		return NFS
	case strings.Contains(name, "fat"), strings.HasPrefix(name, "msdos"):
		return FAT
	case strings.Contains(name, "fuse"), name == "smbfs", name == "afpfs", name == "webdav":
		return Emulation
	}
	return Local
}
