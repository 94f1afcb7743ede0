package scan

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestChangedThroughMmap changes a mapped file before and after a backup. Both changes are to the same page.
func TestChangedThroughMmap(t *testing.T) {
	f := newFixture(t)
	var err error
	f.src, err = os.MkdirTemp("/var/tmp", "") // a tmpfs does not update the time
	must(t, err)
	defer os.RemoveAll(f.src)
	f.write("data", "000")
	file, err := os.OpenFile(filepath.Join(f.src, "data"), os.O_RDWR, 0)
	must(t, err)
	defer file.Close()
	must(t, file.Sync())
	page, err := unix.Mmap(int(file.Fd()), 0, 3, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	defer func() { must(t, unix.Munmap(page)) }()
	page[0] = '1'
	time.Sleep(2 * racyWindow) // otherwise, the next scan reads the file anyway
	f.scan()
	page[1] = '2'
	if got := f.files(f.scan())["data"]; got != "120" {
		t.Errorf("the backup contains %q, want 120", got)
	}
}
