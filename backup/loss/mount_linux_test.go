package loss_test

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/backup/report"
	"coffer/test/testuser"
)

// mount mounts an empty file system. The test must run in its own namespace.
func (m *machine) mount(name string) {
	m.check(os.MkdirAll(m.path(name), 0o700))
	m.check(unix.Mount("tmpfs", m.path(name), "tmpfs", 0, ""))
}

func (m *machine) unmount(name string) { m.check(unix.Unmount(m.path(name), unix.MNT_DETACH)) }

// A new repository cannot keep the files of a disk that is gone. Three deleted files would be no loss.
func TestNewRepositoryMissesDisk(t *testing.T) {
	if !testuser.Alone(t) {
		return
	}

	m := newMachine(t)
	each("files/data/%d", 0, 20, m.create)
	m.mount("files/disk")
	each("files/disk/%d", 0, 3, m.create)
	m.backUp()

	m.unmount("files/disk")
	m.remove("files/disk")
	m.hasLoss(m.backUp(), 0)
	m.hasLoss(m.backUpTo(m.addTarget()), 3)
}

func TestNewRepositoryRefusesBareMountPoint(t *testing.T) {
	if !testuser.Alone(t) {
		return
	}

	m := newMachine(t)
	m.create("files/below the disk")
	m.mount("files")
	m.create("files/on the disk")
	m.backUp()

	m.unmount("files")
	_, _, err := m.backUpSource(m.addTarget(), "files", nil)
	if !errors.Is(err, report.ErrUnmounted) {
		t.Errorf("got %v, want ErrUnmounted", err)
	}
}
