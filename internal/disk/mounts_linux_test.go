package disk

import (
	"os"
	"path/filepath"
	"testing"
)

func TestMissingMount(t *testing.T) {
	fstab := filepath.Join(t.TempDir(), "fstab")
	table := `# a comment
UUID=1 / ext4 defaults 0 1
UUID=2 none swap sw 0 0
proc /proc proc defaults 0 0
nas:/backup /mnt/my\040nas nfs noauto 0 0
`
	if err := os.WriteFile(fstab, []byte(table), 0o600); err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]string{
		"/proc/x": "", "/srv/backup": "", "/mnt/my nas2": "", "/mnt/my nas": "/mnt/my nas", "/mnt/my nas/backup": "/mnt/my nas",
	} {
		if got := MissingMount(dir, fstab); got != want {
			t.Errorf("%s: got %q, want %q", dir, got, want)
		}
	}
}
