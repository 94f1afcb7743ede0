package osfs

import "golang.org/x/sys/unix"

func mknodat(dirfd int, name string, mode uint32, dev uint64) error {
	return unix.Mknodat(dirfd, name, mode, dev)
}

// moveat would rename a file unless the new name exists. FreeBSD has no such call, so [Dir.Move] uses a hard link.
func moveat(int, string, int, string) error { return unix.ENOSYS }

// exchangeat would swap two names in one step. FreeBSD has no such call, so a restore moves one file after the other.
func exchangeat(int, string, int, string) error { return unix.ENOSYS }

// listXattrs lists only the attributes in the namespace "user"; see xattrNames for the form of the list.
func listXattrs(fd int, b []byte) (int, error) {
	return unix.FlistxattrNS(fd, unix.EXTATTR_NAMESPACE_USER, b)
}

// xattrNames splits a list of names. One byte before each name contains the length of the name.
func xattrNames(list []byte) (names []string) {
	for len(list) > 0 && len(list) > int(list[0]) {
		n := 1 + int(list[0])
		names = append(names, "user."+string(list[1:n]))
		list = list[n:]
	}
	return names
}

// dataless reports whether a file exists only in the cloud. FreeBSD has no flag for this.
func dataless(*unix.Stat_t) bool { return false }
