package disk

import "os"

// devices is a folder of udev. For each disk that is plugged in, mounted or not, it contains a link with the UUID as
// name.
const devices = "/dev/disk/by-uuid/"

// Device returns the path of the disk with the UUID, or "" if the disk is not plugged in.
func Device(uuid string) string {
	if _, err := os.Lstat(devices + uuid); err != nil {
		return ""
	}
	return devices + uuid
}
