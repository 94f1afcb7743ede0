package osfs

import "testing"

// In the sandbox of some releases of systemd, every mount has nosuid. sudo must not lose its bit because of that.
func TestInitAllowsSetuid(t *testing.T) {
	const own = `401 400 8:1 / / rw,nosuid,relatime master:1 - ext4 /dev/sda1 rw
402 401 8:17 / /media/ben/stick rw,nosuid,nodev master:2 - ext4 /dev/sdb1 rw
403 401 8:1 /var/tmp /tmp rw,nosuid master:1 - ext4 /dev/sda1 rw
404 401 0:50 / /private rw,nosuid - tmpfs none rw
`
	const ofInit = `21 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
22 21 8:17 / /media/ben/stick rw,nosuid,nodev shared:2 - ext4 /dev/sdb1 rw
23 21 8:1 /var/tmp /tmp rw,nosuid shared:1 - ext4 /dev/sda1 rw
`
	for id, want := range map[string]bool{"401": true, "402": false, "403": false, "404": false, "": false} {
		if got := initAllowsSetuid(id, own, ofInit); got != want {
			t.Errorf("mount %q: got %t", id, got)
		}
	}
}
