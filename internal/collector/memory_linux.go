package collector

import (
	"os"
	"path"
	"strconv"
	"strings"
	"syscall"
)

// machineMemory returns the bytes of physical memory or, if that is less, the limit of this process's container or
// service. It returns 0 if that is unknown.
func machineMemory() int64 {
	var info syscall.Sysinfo_t
	if syscall.Sysinfo(&info) != nil {
		return 0
	}
	total := int64(info.Totalram) * int64(info.Unit)

	// With cgroup v1, a container sees its own group as the root. Without a limit, there is no number to read.
	groups, _ := os.ReadFile("/proc/self/cgroup")
	_, group, _ := strings.Cut(string(groups), "0::")
	for _, file := range []string{path.Join(strings.TrimSpace(group), "memory.max"), "memory/memory.limit_in_bytes"} {
		text, _ := os.ReadFile(path.Join("/sys/fs/cgroup", file))
		if limit, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil {
			total = min(total, limit)
		}
	}
	return total
}
