package disk

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
)

const mountTable = "/proc/self/mountinfo"

// mounts returns the mount table, in the order of mounting.
func mounts() (all []mount, err error) {
	file, err := os.Open(mountTable)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	table, err := mountinfo.GetMountsFromReader(file, nil)
	for _, m := range table {
		// Both the mount and the file system have options, and either can be read-only.
		options := strings.Split(m.Options+","+m.VFSOptions, ",")
		all = append(all, mount{
			number:   fmt.Sprintf("%d:%d", m.Major, m.Minor),
			root:     m.Root,
			path:     m.Mountpoint,
			kind:     m.FSType,
			source:   m.Source,
			readOnly: slices.Contains(options, "ro"),
		})
	}
	return all, err
}
