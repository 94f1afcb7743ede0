//go:build unix

package catalog

import (
	"testing"

	"coffer/backup/restore"
)

// Another machine's system folders are neither written nor moved away, except on the way to a wanted path.
func TestSystemFoldersAreSkipped(t *testing.T) {
	r := restore.Options{
		To:       "/",
		Skip:     func(string, bool) bool { return false },
		Excluded: func(string, bool, int64) bool { return false },
	}
	skipSystem(&r, []string{"/etc/coffer-test/site"})
	for _, c := range []struct {
		name               string
		dir, skips, spares bool
	}{
		{"etc/fstab", false, true, true},
		{"boot", true, true, true},
		{"etc/coffer-test", true, false, true},
		{"etc/coffer-test", false, true, true},
		{"var/home/anna", true, false, false},
		{"home/anna/etc", true, false, false},
	} {
		if skips, spares := r.Skip(c.name, c.dir), r.Excluded(c.name, c.dir, 0); skips != c.skips || spares != c.spares {
			t.Errorf("%+v: it is skipped: %t, and spared: %t", c, skips, spares)
		}
	}
}
