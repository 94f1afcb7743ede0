//go:build darwin || freebsd

package osfs

import "golang.org/x/sys/unix"

// kindOf classifies the file system that contains an open directory. If statfs fails, it returns [Emulated], a kind
// whose change times are not trusted.
func kindOf(fd handle, _ uint64) Kind {
	var st unix.Statfs_t
	if unix.Fstatfs(fd, &st) != nil {
		return Emulated
	}
	return kindByName(unix.ByteSliceToString(st.Fstypename[:]))
}

// checkSectors does nothing on this system. Only Linux is known to skip bad sectors silently when it lists a FAT
// directory, so only Linux needs to check for them.
func checkSectors(int, []byte) error { return nil }
