// Package testrclone provides tests with commonly installed versions of rclone and with a WebDAV server.
package testrclone

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// debian is the program of Debian's package. Debian 12 has version 1.60.
const debian = "/usr/bin/rclone"

// Version is a version of rclone.
type Version struct {
	Name string
	Path string // a value for the variable PATH, in which this version comes first
}

// Versions returns Debian's rclone and, except with -short, a current one. The Makefile installs both.
func Versions(t testing.TB) []Version {
	t.Helper()
	need.Programs(t, debian)

	first := func(program string) string { return filepath.Dir(program) + ":" + os.Getenv("PATH") }
	versions := []Version{{Name: "Debian", Path: first(debian)}}
	if !need.Short(t) {
		versions = append(versions, Version{Name: "current", Path: first(testuser.Program(t, "rclone"))})
	}
	return versions
}

// Each runs a subtest for each version. It sets PATH, so the test must not be parallel.
func Each(t *testing.T, test func(*testing.T)) {
	for _, version := range Versions(t) {
		t.Run(version.Name, func(t *testing.T) {
			t.Setenv("PATH", version.Path)
			test(t)
		})
	}
}

// ServeWebDAV serves dir until the test ends.
func ServeWebDAV(t testing.TB, dir string) (url string) {
	t.Helper()
	need.Programs(t, debian)
	address := testuser.FreeAddress(t)
	server := testuser.New(t).Start(debian, "serve", "webdav", "--addr", address, dir)
	server.WaitUntil("the WebDAV server listens", func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
	return "http://" + address
}
