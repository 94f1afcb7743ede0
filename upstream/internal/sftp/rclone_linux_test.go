package sftp_test

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testrclone"
	"coffer/upstream"
	"coffer/upstream/internal/sftp"
	"coffer/upstream/layout"
)

func TestRcloneOptionsNotInProcessList(t *testing.T) {
	need.Slow(t)
	testrclone.Each(t, testRcloneOptionsNotInProcessList)
}

func testRcloneOptionsNotInProcessList(t *testing.T) {
	dir := t.TempDir()
	url := testrclone.ServeWebDAV(t, dir)
	secret := rand.Text()
	for folder, remote := range map[string]string{"named": "dav", "inline": ":webdav"} {
		b := create(t, fmt.Sprintf("%s,url='%s',bearer_token=%s:%s", remote, url, secret, folder))
		backendtest.Put(t, b, "object", []byte("x"), upstream.PutOptions{})
		if _, err := os.Stat(filepath.Join(dir, folder, layout.Path("object"))); err != nil {
			t.Error(err)
		}
	}

	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	sawRclone := false
	for _, file := range files {
		arguments, _ := os.ReadFile(file) // empty if the process has ended
		sawRclone = sawRclone || strings.HasPrefix(string(arguments), "rclone\x00serve\x00sftp")
		if strings.Contains(string(arguments), secret) {
			t.Errorf("the process list contains the secret: %q", arguments)
		}
	}
	if !sawRclone {
		t.Error("rclone is not in the process list")
	}
}

// rclone must not confirm a file before it is uploaded. A password appears neither in its arguments nor in our errors.
func TestRcloneArguments(t *testing.T) {
	dir := t.TempDir()
	script := `#!/bin/sh
		echo "$*" >"$0.arguments"
		echo "cannot open \"$RCLONE_CONFIG_COFFER_ALIAS_REMOTE\"" >&2`
	testfiles.Must(t, os.WriteFile(filepath.Join(dir, "rclone"), []byte(script), 0o700))
	t.Setenv("PATH", dir)

	b := closeAtEnd(t, sftp.Config{Connect: sftp.Rclone(":webdav,pass=SECRET:folder", nil), Path: "/"})
	failure := b.Open(t.Context())
	arguments, err := os.ReadFile(filepath.Join(dir, "rclone.arguments"))
	testfiles.Must(t, err)
	got := fmt.Sprint(string(arguments), failure)
	if strings.Contains(got, "SECRET") || !strings.Contains(got, "--vfs-cache-mode=off") {
		t.Errorf("the arguments and the error are %q", got)
	}
}
