package osfs

import (
	"strings"

	"golang.org/x/sys/windows"
)

// kindOf classifies the file system that contains an open directory. For a network share, or on error, it returns
// [Emulated], a kind whose change times are not trusted.
func kindOf(h handle, _ uint64) Kind {
	if h == drives {
		return Local
	}

	// Samba calls its file system NTFS.
	path, err := pathOf(h)
	if err != nil || strings.HasPrefix(path, `\\?\UNC\`) {
		return Emulated
	}

	var name [windows.MAX_PATH + 1]uint16
	if windows.GetVolumeInformationByHandle(h, nil, 0, nil, nil, nil, &name[0], uint32(len(name))) != nil {
		return Emulated
	}
	return kindByName(windows.UTF16ToString(name[:]))
}
