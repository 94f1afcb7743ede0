package disk

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"coffer/internal/env"
	"coffer/internal/subpath"
)

// mount is a line of the mount table.
type mount struct {
	number   string // major:minor
	root     string // the folder of the file system that is mounted
	path     string
	kind     string // such as ext4
	source   string // such as /dev/sda1
	readOnly bool
}

// remote matches the types of network and userspace file systems.
var remote = regexp.MustCompile(`^(fuse|fuse\..*|nfs4?|cifs|smb3|9p|ceph|afs|autofs)$`)

// Shares returns the mounted network and userspace file systems, in the order in which they were mounted. It only
// reads the mount table. Windows has no such table: see [IsNetworkVolume].
func Shares() (all []Share) {
	if e, simulated := env.As[Env](); simulated {
		return e.Shares()
	}

	table, _ := mounts()
	for _, m := range table {
		if remote.MatchString(m.kind) {
			all = append(all, Share{Path: m.path, Kind: m.kind, Source: m.source})
		}
	}
	return append(all, bsdShares()...)
}

// MountsAround returns the mount points that contain dir or lie inside it, each mapped to an opaque identifier of
// what is mounted there. Comparing two results reveals mounts and unmounts. The path dir must not contain symlinks.
// The result is empty on systems other than Linux.
func MountsAround(dir string) map[string]string {
	around := make(map[string]string)
	table, _ := mounts()
	for _, m := range table {
		if subpath.Within(m.path, dir) || subpath.Within(dir, m.path) {
			around[m.path] += m.number + " " + m.root + "\n"
		}
	}
	return around
}

// MissingMount returns the mount point of dir's file system if that is not currently mounted. It takes the expected
// mounts from the given fstab file. It returns "" if nothing is missing, or if fstab or the mount table is unreadable.
func MissingMount(dir, fstab string) string {
	table, _ := mounts()
	for _, e := range readFstab(fstab) {
		mounted := slices.ContainsFunc(table, func(m mount) bool { return m.path == e.path })
		if len(table) > 0 && e.path != "/" && subpath.Within(e.path, dir) && !mounted {
			return e.path
		}
	}
	return ""
}

// unescape decodes escapes such as \040 in fstab and \x20 in udev's files. Both are valid in Go string
// literals, so [strconv.Unquote] does the work.
func unescape(s string) string {
	if plain, err := strconv.Unquote(`"` + strings.ReplaceAll(s, `"`, `\"`) + `"`); err == nil {
		return plain
	}
	return s
}
