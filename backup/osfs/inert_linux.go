package osfs

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// isNosuid reports whether the system mounts the file system of fd with nosuid.
func isNosuid(fd handle) bool {
	var st unix.Statfs_t
	if unix.Fstatfs(fd, &st) != nil || st.Flags&unix.ST_NOSUID == 0 {
		return false
	}

	// Some releases of systemd add nosuid to all mounts of a service with NoNewPrivileges, such as ours. That is not the
	// case here if the root lacks the option, which saves reading the mount tables for each file.
	if unix.Statfs("/", &st) == nil && st.Flags&unix.ST_NOSUID == 0 {
		return true
	}

	// Otherwise, the same mount in the namespace of init decides. An unreadable file is empty.
	info, _ := os.ReadFile(fmt.Sprint("/proc/self/fdinfo/", fd))
	own, _ := os.ReadFile("/proc/self/mountinfo")
	ofInit, _ := os.ReadFile("/proc/1/mountinfo")
	_, rest, _ := strings.Cut(string(info), "mnt_id:\t")
	id, _, _ := strings.Cut(rest, "\n")
	return !initAllowsSetuid(id, string(own), string(ofInit))
}

// initAllowsSetuid reports whether the mount with the given ID in the table own also appears in the table ofInit, and
// lacks nosuid there. Both tables have the format of proc_pid_mountinfo(5).
func initAllowsSetuid(id, own, ofInit string) (allows bool) {
	// A table that cannot be parsed is empty.
	ownMounts, _ := mountinfo.GetMountsFromReader(strings.NewReader(own), nil)
	initMounts, _ := mountinfo.GetMountsFromReader(strings.NewReader(ofInit), nil)
	i := slices.IndexFunc(ownMounts, func(m *mountinfo.Info) bool { return strconv.Itoa(m.ID) == id })
	if i < 0 {
		return false
	}

	// The IDs differ between the namespaces. A later mount hides an earlier one.
	wanted := ownMounts[i]
	for _, m := range initMounts {
		if m.Major == wanted.Major && m.Minor == wanted.Minor && m.Root == wanted.Root && m.Mountpoint == wanted.Mountpoint {
			allows = !slices.Contains(strings.Split(m.Options, ","), "nosuid")
		}
	}
	return allows
}

// isNodev reports whether the file system of fd is mounted with nodev.
func isNodev(fd handle) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(fd, &st) == nil && st.Flags&unix.ST_NODEV != 0
}
