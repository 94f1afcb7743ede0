package targets_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/apptest"
	"coffer/app/restore"
	"coffer/app/targets"
	"coffer/internal/restic"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testssh"
	"coffer/test/testuser"
)

// Each repository is imported by the address that restic itself has opened.
func TestImportByResticAddress(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "/usr/bin/rclone")
	program := testuser.Program(t, "restic")
	bucket, server := testminio.Start(t), testssh.Start(t)
	secrets := t.TempDir()
	testfiles.Write(t, secrets, "password", "secret")
	t.Setenv("RESTIC_PASSWORD_FILE", filepath.Join(secrets, "password"))
	t.Setenv("AWS_ACCESS_KEY_ID", bucket.Access)
	t.Setenv("AWS_SECRET_ACCESS_KEY", bucket.Secret)
	t.Setenv("RCLONE_CONFIG_DRIVE_TYPE", "local")
	t.Setenv("PATH", server.Path)

	// The letter is too large to be read in one piece.
	source, repo := t.TempDir(), t.TempDir()
	letter := strings.Repeat("Dear Anna, ", 300_000)
	testfiles.Write(t, source, "letter", letter)
	run := func(t *testing.T, location string, args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), program, append([]string{"--no-cache", "--compression=off", "--repo", location}, args...)...)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("restic %s: %v\n%s", args, err, out)
		}
	}
	inBucket := "s3:" + bucket.Endpoint + "/old/laptop"
	for _, location := range []string{repo, inBucket} {
		run(t, location, "init")
		run(t, location, "backup", source)
	}

	for name, location := range map[string]string{
		"local":  "local:" + repo,
		"s3":     inBucket,
		"sftp":   "sftp://" + server.Address + "/" + repo,
		"rclone": "rclone:drive:" + repo,
	} {
		t.Run(name, func(t *testing.T) {
			run(t, location, "cat", "config")
			c, _ := apptest.SetUpWithSchedule(t)
			s := c.Unattended()
			if err := targets.ImportRestic(t.Context(), s, c.Open(), location+"/missing", ""); !errors.Is(err, restic.ErrNotExist) {
				t.Errorf("a missing repository gives %v", err)
			}
			testfiles.Must(t, targets.ImportRestic(t.Context(), s, c.Open(), location, ""))

			path := filepath.Join(source, "letter")
			testfiles.Must(t, os.Remove(path))
			_, err := restore.Run(t.Context(), s, c.Open(), restore.Request{Paths: []string{path}})
			testfiles.Must(t, err)
			if got, err := os.ReadFile(path); err != nil || string(got) != letter {
				t.Errorf("restored %d other bytes: %v", len(got), err)
			}
		})
	}
}
