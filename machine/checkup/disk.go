package checkup

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/machine"
	"coffer/upstream"
)

// SameDisks returns a warning for each target that is on the same physical disk as a folder that is backed up. A
// mounted cloud drive counts, too, because its cache is on this machine. SameDisks accesses no network disk.
func SameDisks(m *machine.Machine) (all []machine.Finding) {
	for _, t := range m.Targets() {
		all = append(all, SameDisk(t)...)
	}
	return all
}

// SameDisk is [SameDisks] for one target.
func SameDisk(t *machine.Target) []machine.Finding {
	if err := machine.RefuseCloudFolder(t.Target); err != nil {
		return []machine.Finding{{Check: "disk", State: "warning", Text: err.Error(), Fix: upstream.Hint(err)}}
	}

	own := drives(t.Dir())
	if len(own) == 0 || !machine.HasBackups(t.Dir()) { // an empty mount point is not the disk that belongs there
		return nil
	}
	for _, f := range t.Machine.Settings.Folders {
		if len(f.Command) > 0 || f.Bucket != "" {
			continue
		}
		if slices.ContainsFunc(drives(f.Path), func(d string) bool { return slices.Contains(own, d) }) {
			return []machine.Finding{{Check: "disk", State: "warning", Fix: "Back up to another disk or a bucket: coffer target add",
				Text: fmt.Sprintf("%q is on the same disk as %s, so it is no backup if this disk fails", t.Name, f.Name)}}
		}
	}
	return nil
}

// drives returns the physical drives that store path. It returns nil if path does not exist, because the disk that
// belongs there may be unplugged.
func drives(path string) []string {
	if path == "" || config.OnShare(path) {
		return nil
	}
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil
	}
	return disk.Drives(path)
}

// memory warns if swap is not encrypted, because the kernel may write the key there.
func (f *findings) memory() {
	if runtime.GOOS == "windows" { // BitLocker encrypts the swap file with the disk
		return
	}
	var open []string
	if b, err := os.ReadFile("/proc/swaps"); err == nil {
		open = openSwaps(b)
	}
	if len(open) > 0 {
		f.Warn("memory", "encrypt it, or use zram: sudo swapoff "+open[0], "swap that may not be encrypted: %s", strings.Join(open, " "))
	} else {
		f.OK("memory", "swap is encrypted, or there is none")
	}
}

// openSwaps lists the swap areas of /proc/swaps that are neither in memory nor on a mapped
// device, which is usually encrypted.
func openSwaps(b []byte) (open []string) {
	s := bufio.NewScanner(bytes.NewReader(b))
	s.Scan() // the heading
	for s.Scan() {
		name, _, _ := strings.Cut(s.Text(), " ")
		name, _, _ = strings.Cut(name, "\t")
		if name != "" && !strings.HasPrefix(name, "/dev/dm-") && !strings.HasPrefix(name, "/dev/mapper/") && !strings.HasPrefix(name, "/dev/zram") {
			open = append(open, name)
		}
	}
	return open
}
