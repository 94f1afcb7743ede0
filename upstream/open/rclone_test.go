package open

import (
	"path/filepath"
	"testing"

	"coffer/internal/config"
	"coffer/test/testfiles"
	"coffer/test/testrclone"
)

func TestRcloneType(t *testing.T) {
	dir := t.TempDir()
	testfiles.Write(t, dir, "rclone.conf", `
[my cloud]
type = s3
[drive]
type = drive
[secret]
type = crypt
remote = short:folder
[short]
type = alias
remote = my cloud:pail
[disk]
type = alias
remote = /media/disk
[loop]
type = alias
remote = loop:
`)
	t.Setenv("RCLONE_CONFIG", filepath.Join(dir, "rclone.conf"))
	t.Setenv("RCLONE_CONFIG_BLAZE_TYPE", "b2")

	testrclone.Each(t, func(t *testing.T) {
		for address, want := range map[string]string{
			"rclone:my cloud:pail": "s3", "rclone:secret:": "s3", "rclone:blaze:pail": "b2", "rclone::s3,provider=Other:pail": "s3",
			"rclone:drive:backup": "drive", "rclone:disk:": "alias", "rclone:loop:": "", "rclone:unknown:": "",
			"https://s3.example.org/pail": "",
		} {
			at, err := config.ParseURL(address)
			testfiles.Must(t, err)
			if got := RcloneType(t.Context(), at); got != want {
				t.Errorf("%s: got %q, want %q", address, got, want)
			}
		}
	})
}
