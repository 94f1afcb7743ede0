package service

import "golang.org/x/sys/unix"

// hidesTrusted reports whether this process lacks CAP_SYS_ADMIN, without which Linux does not even list the extended
// attributes named trusted.*.
func hidesTrusted() bool {
	var sets [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])
	return err != nil || sets[0].Effective&(1<<unix.CAP_SYS_ADMIN) == 0
}
