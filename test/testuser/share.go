//go:build linux

package testuser

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"coffer/test/need"
)

// HungShare mounts a network share at dir that hangs for a minute and then returns errors. The test must run under
// [Isolate], and fails if it blocks on the share.
func HungShare(t testing.TB, dir string) {
	t.Helper()
	HungMount(t, dir, "fuse.sshfs", "server")
}

// HungMount is like [HungShare], with the type and the source that the mount table shows.
func HungMount(t testing.TB, dir, kind, source string) {
	t.Helper()
	need.FUSE(t)
	fuse, err := syscall.Open("/dev/fuse", syscall.O_RDWR, 0) // nobody reads the requests
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount(source, dir, kind, 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", fuse)); err != nil {
		t.Fatal(err)
	}
	timeout := time.AfterFunc(time.Minute, func() { syscall.Close(fuse) })
	t.Cleanup(func() {
		if !timeout.Stop() {
			t.Error("the test waited for the network disk")
		}
		_ = syscall.Unmount(dir, syscall.MNT_DETACH)
	})
}
