package apps

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/test/testfiles"
)

// A member of the group docker cannot look into /var/lib/docker, but must still be told about the volumes there.
func TestClosedVolumeMayHoldData(t *testing.T) {
	docker := filepath.Join(t.TempDir(), "docker")
	testfiles.Must(t, os.Mkdir(docker, 0))

	// This takes root's access to files from one thread, which ends with the test.
	if os.Geteuid() == 0 {
		runtime.LockOSThread()
		testfiles.Must(t, unix.Setfsuid(65534))
		defer func() { testfiles.Must(t, unix.Setfsuid(0)) }()
	}

	if !mayHoldData(docker + "/volumes/shop_uploads/_data") {
		t.Error("the volume is ignored")
	}
}
