package disk

import (
	"bufio"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// List returns the mounted disks in the order in which they were mounted.
func List() ([]Disk, error) {
	f, err := os.Open(mountTable)
	if err != nil {
		return nil, fmt.Errorf("listing disks: %w", err)
	}
	defer f.Close()
	var all []Disk
	for lines := bufio.NewScanner(f); lines.Scan(); {
		m, ok := parseMount(lines.Text())
		if !ok {
			continue
		}
		d := Disk{Path: m.path, ReadOnly: m.readOnly}
		about := udev(m.number)
		if d.UUID = about["ID_FS_UUID"]; d.UUID == "" {
			d.UUID = kernelUUID(m.path)
		}
		known := func(other Disk) bool { return other.UUID == d.UUID }
		if d.UUID == "" || slices.ContainsFunc(all, known) {
			continue
		}
		if d.Label = unescape(about["ID_FS_LABEL_ENC"]); d.Label == "" {
			d.Label = filepath.Base(m.path)
		}
		d.Free, d.Size, _ = Room(m.path) // unknown: 0
		d.External = external(m)
		all = append(all, d)
	}
	return all, nil
}

// remote matches the file systems of other machines and of programs in the mount table.
var remote = regexp.MustCompile(`^(fuse|fuse\..*|nfs4?|cifs|smb3|9p|ceph|afs|autofs) `)

// Shares returns the mount points of network disks, and of file systems that a program provides. Access to them may
// take for ever, so Shares only reads the mount table.
func Shares() (all []string) {
	table, _ := os.ReadFile(mountTable)
	for line := range strings.Lines(string(table)) {
		mount, kind, _ := strings.Cut(line, " - ")
		if f := strings.Fields(mount); len(f) > 4 && remote.MatchString(kind) {
			all = append(all, unescape(f[4]))
		}
	}
	return all
}

const mountTable = "/proc/self/mountinfo"

// mount is a mounted block device in the mount table.
type mount struct {
	number   string // major:minor
	path     string
	readOnly bool
}

func parseMount(line string) (m mount, ok bool) {
	own, fs, ok := strings.Cut(line, " - ")
	a, b := strings.Fields(own), strings.Fields(fs)
	if !ok || len(a) < 6 || len(b) < 2 || a[3] != "/" || !strings.HasPrefix(b[1], "/dev/") {
		return m, false
	}
	options := strings.Split(a[5]+","+b[len(b)-1], ",")
	return mount{a[2], unescape(a[4]), slices.Contains(options, "ro")}, true
}

// external reports whether a disk can probably be unplugged. It looks at the bus and the mount point.
func external(m mount) bool {
	for _, dir := range []string{"/media/", "/run/media/", "/mnt/"} {
		if strings.HasPrefix(m.path+"/", dir) {
			return true
		}
	}
	at, err := filepath.EvalSymlinks("/sys/dev/block/" + m.number)
	return err == nil && (strings.Contains(at, "/usb") || strings.Contains(at, "/mmc_host/"))
}

// udev returns the properties of a device from the database of udev. A service without access to devices can read this
// file, too.
func udev(number string) map[string]string {
	all := make(map[string]string)
	b, _ := os.ReadFile("/run/udev/data/b" + number) // absent in containers
	for line := range strings.Lines(string(b)) {
		if text, ok := strings.CutPrefix(strings.TrimSpace(line), "E:"); ok {
			name, value, _ := strings.Cut(text, "=")
			all[name] = value
		}
	}
	return all
}

func syncFS(fd int) error { return unix.Syncfs(fd) }

// kernelUUID returns the UUID that the file system reports, or "". It needs Linux 6.9.
func kernelUUID(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	const getUUID = 0x80111500 // FS_IOC_GETFSUUID
	var answer struct {
		size uint8
		uuid [16]byte
	}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), getUUID, uintptr(unsafe.Pointer(&answer))); errno != 0 || answer.size != 16 {
		return ""
	}
	u := hex.EncodeToString(answer.uuid[:])
	return u[:8] + "-" + u[8:12] + "-" + u[12:16] + "-" + u[16:20] + "-" + u[20:]
}

// unescape replaces escapes such as \040 in the mount table and \x20 in udev's files. Go has the same escapes.
func unescape(s string) string {
	if plain, err := strconv.Unquote(`"` + strings.ReplaceAll(s, `"`, `\"`) + `"`); err == nil {
		return plain
	}
	return s
}
