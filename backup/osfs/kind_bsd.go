//go:build darwin || freebsd

package osfs

import "golang.org/x/sys/unix"

func kindOf(fd handle, _ uint64) Kind {
	var st unix.Statfs_t
	if unix.Fstatfs(fd, &st) != nil {
		return Emulation
	}
	return kindByName(unix.ByteSliceToString(st.Fstypename[:]))
}

// checkSectors returns nil, because only Linux is known to skip bad sectors.
func checkSectors(int, []byte) error { return nil }
