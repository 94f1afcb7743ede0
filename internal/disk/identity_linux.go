package disk

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"coffer/internal/env"
)

// FileSystemID returns a value that changes when another file system takes the place of the one that holds dir. Without a
// UUID, it may also change with a reboot. It is "" if dir is missing, or on a RAM disk that each boot creates anew.
func FileSystemID(dir string) string {
	if _, simulated := env.As[Env](); simulated {
		return ""
	}
	if m := mountOf(dir); remote.MatchString(m.kind) {
		return m.source // it may hang
	}
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return ""
	}

	m := mountOf(dir)
	isListed := func(e fstabEntry) bool { return e.path == m.path }
	switch {
	case remote.MatchString(m.kind):
		return m.source
	case m.kind == "tmpfs" && slices.ContainsFunc(readFstab(systemFstab), isListed):
		return ""
	}
	if uuid := cmp.Or(udevProperties(m.number)["ID_FS_UUID"], kernelUUID(dir)); uuid != "" {
		return uuid
	}

	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil || st.Fsid == (unix.Fsid{}) {
		return m.number
	}
	return fmt.Sprintf("%x", st.Fsid.Val)
}
