package disk

import (
	"os"
	"path"
	"slices"
	"strings"

	"coffer/internal/env"
	"coffer/internal/subpath"
)

// systemFstab lists the file systems that the system mounts by itself.
const systemFstab = "/etc/fstab"

// MountPoint is a mounted file system.
type MountPoint struct {
	Share // its path, type and source

	InFstab   bool // the system mounts it by itself
	Removable bool // it is on USB or in a card reader, or is an optical disc or an image of one
	MayHang   bool // it is on the network or the host of a virtual machine, or needs a program or a mount on demand
}

// MountPointsIn returns what is mounted at or below dir, by its path. It accesses none of it, and finds nothing on systems
// other than Linux.
func MountPointsIn(dir string) map[string]MountPoint {
	if _, simulated := env.As[Env](); simulated {
		return nil
	}

	table, _ := mounts()
	listed := readFstab(systemFstab)
	all := make(map[string]MountPoint)
	for _, m := range table {
		if !subpath.Within(dir, m.path) {
			continue
		}

		p := MountPoint{
			Share:     Share{Path: m.path, Kind: m.kind, Source: m.source},
			Removable: slices.Contains([]string{"iso9660", "udf", "squashfs"}, m.kind) || slices.ContainsFunc(Drives(m.path), isRemovable),
			MayHang:   m.kind == "virtiofs" || m.kind == "vboxsf" || (remote.MatchString(m.kind) && m.kind != "fuse.mergerfs"),
		}
		if i := slices.IndexFunc(listed, func(e fstabEntry) bool { return e.path == m.path }); i >= 0 {
			p.InFstab = listed[i].automatic
			if m.kind == "autofs" {
				p.Source = listed[i].source
			}
		}
		all[m.path] = p // a later mount hides an earlier one
	}
	return all
}

// isRemovable reports whether a drive, as [Drives] names it, is on USB or in a card reader.
func isRemovable(drive string) bool {
	device, _ := os.Readlink("/sys/block/" + drive) // a pool or a RAM disk has none
	return strings.Contains(device, "/usb") || strings.Contains(device, "/mmc_host/")
}

// fstabEntry is a line of fstab(5).
type fstabEntry struct {
	source, path string
	automatic    bool // it is mounted at boot or on first use
}

// readFstab returns the entries of the file, or none if it is unreadable.
func readFstab(file string) (all []fstabEntry) {
	text, _ := os.ReadFile(file)
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) < 2 || strings.HasPrefix(fields[0], "#") {
			continue
		}

		var options []string
		if len(fields) > 3 {
			options = strings.Split(fields[3], ",")
		}
		all = append(all, fstabEntry{
			source:    unescape(fields[0]),
			path:      path.Clean(unescape(fields[1])),
			automatic: !slices.Contains(options, "noauto") || slices.Contains(options, "x-systemd.automount"),
		})
	}
	return all
}
