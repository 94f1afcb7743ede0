package targets

import (
	"testing"

	"coffer/internal/disk"
)

func TestDiskTooSmall(t *testing.T) {
	d := disk.Disk{Size: 100, Free: 30}
	for menu, want := range map[DiskMenu]bool{
		{BackupSize: 30}: false,
		{BackupSize: 70}: true,
		{moveSize: 70}:   false, // the user may have copied the backups by hand
		{moveSize: 101}:  true,
	} {
		if got := menu.tooSmall(d); got != want {
			t.Errorf("%+v: too small = %v, want %v", menu, got, want)
		}
	}
}
