package checkup

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/setup"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// A NAS that hangs is a target, and is also mounted below the folder. Backup and restore work with the other target.
func TestBackupAndRestoreNextToDeadShare(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}

	m, dir := machineWithNAS(t)
	f, disk, photos := m.Settings.Folders[0], m.Targets()[0], filepath.Join(dir, "home/photos")
	testfiles.Write(t, photos, "one", "photo")
	_, _, err := disk.Backup(t.Context(), f, m.BackupOptions(f))
	testfiles.Must(t, err)

	testuser.HungShare(t, filepath.Join(dir, "nas"))
	testuser.HungShare(t, photos)
	_, report, err := disk.Backup(t.Context(), f, m.BackupOptions(f))
	testfiles.Must(t, err)
	if !slices.Equal(report.Excluded, []string{photos}) || len(report.Failed) > 0 {
		t.Errorf("newly excluded: %v; failed: %v", report.Excluded, report.Failed)
	}
	_, err = setup.EstimateSize(t.Context(), f)
	testfiles.Must(t, err)

	h, err := catalog.Open(t.Context(), m, catalog.Query{Target: "disk"})
	testfiles.Must(t, err)
	_, err = h.Restore(t.Context(), catalog.RestoreOptions{Path: f.Path, To: filepath.Join(dir, "out")})
	testfiles.Must(t, err)
	if got, err := os.ReadFile(filepath.Join(dir, "out/home/letter")); string(got) != "Dear Anna," {
		t.Errorf("restored %q, %v", got, err)
	}
}

func TestCloudFolderIsRefusedAsTarget(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}

	m, dir := machineWithNAS(t)
	drive, link := filepath.Join(dir, "drive"), filepath.Join(dir, "link")
	testfiles.Must(t, errors.Join(os.Mkdir(drive, 0o700), os.Symlink("drive", link)))
	testuser.HungMount(t, drive, "fuse.rclone", "gdrive:anna")

	err := m.AddTarget(t.Context(), config.Target{Name: "cloud", Path: filepath.Join(link, "backups")})
	if !errors.Is(err, machine.ErrCloudFolder) || !strings.Contains(errhint.Of(err).String(), "rclone:gdrive:anna/backups") {
		t.Errorf("got %v, with the hint %q", err, errhint.Of(err))
	}
}
