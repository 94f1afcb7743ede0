//go:build darwin || freebsd || windows

package osfs

import "strings"

// kindByName classifies a file system by the type name that macOS, FreeBSD or Windows reports.
func kindByName(name string) Kind {
	name = strings.ToLower(name)
	switch {
	case name == "nfs":
		return NFS
	case strings.Contains(name, "fat"), strings.HasPrefix(name, "msdos"):
		return FAT
	case strings.Contains(name, "fuse"), name == "smbfs", name == "afpfs", name == "webdav":
		return Emulated
	}
	return Local
}
