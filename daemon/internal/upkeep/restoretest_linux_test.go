package upkeep

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"coffer/internal/errhint"
	"coffer/test/need"
	"coffer/test/testmount"
	"coffer/test/testuser"
)

func TestRestoreTestReadOnlyDirectories(t *testing.T) {
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	h := newFixture(t)
	h.write("module/go.mod", "text")
	testuser.Shell(t, h.source, "chmod 555 . module")
	h.backup("laptop", time.Now())
	testuser.Shell(t, h.source, "chmod 755 . module")

	// The second run fails if the first has left its files behind.
	for range 2 {
		if _, err := h.run("restore_test"); err != nil {
			t.Error(err)
		}
	}
}

// An unreadable original does not mean that the backup is damaged.
func TestRestoreTestUnreadableOriginal(t *testing.T) {
	// This is an empty regular file, and reading it gives EIO. Its time stays the same while it is open.
	original, err := os.Open("/proc/self/mem")
	if err != nil {
		t.Fatal(err)
	}
	defer original.Close()
	info, err := original.Stat()
	if err != nil {
		t.Fatal(err)
	}

	// Back up a file that looks the same, and then let its path lead to the original.
	h := newFixture(t)
	h.write("mem", "")
	if err := os.Chtimes(filepath.Join(h.source, "mem"), info.ModTime(), info.ModTime()); err != nil {
		t.Fatal(err)
	}
	h.backup("laptop", time.Now())
	if err := errors.Join(os.RemoveAll(h.source), os.Symlink("/proc/self", h.source)); err != nil {
		t.Fatal(err)
	}

	core, warnings := observer.New(zap.WarnLevel)
	h.c.log = zap.New(core)
	if got, err := h.run("restore_test"); err != nil || warnings.Len() != 1 {
		t.Errorf("got %q, %v, and the warnings %v", got, err, warnings.All())
	}
}

func TestRestoreTestWithCacheOnExFAT(t *testing.T) {
	need.Disks(t) // first, because an ordinary user's PATH lacks the programs
	need.Programs(t, "mkfs.exfat", "mount.exfat-fuse")
	need.FUSE(t)
	m := testuser.New(t)
	m.Sh("mkdir cache; mount.exfat-fuse " + m.Loop("16M", "mkfs.exfat") + " cache >/dev/null 2>&1")
	defer m.Sh("umount -l cache") // a process that another test is starting may hold a descriptor

	h := newFixture(t)
	h.c.CacheDir = m.Path("cache")
	h.write("re: rent/paid?", "Dear Paul")
	h.backup("laptop", time.Now())
	if got, err := h.run("restore_test"); err != nil || !strings.Contains(got, "1 of 1") {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestRestoreTestOnFullComputer(t *testing.T) {
	need.Mounts(t)
	h := newFixture(t)
	h.c.CacheDir = t.TempDir()
	if err := testmount.Mount("cache", h.c.CacheDir, "tmpfs", 0, "size=16k"); err != nil {
		t.Fatal(err)
	}
	defer testmount.Unmount(h.c.CacheDir, syscall.MNT_DETACH)

	h.write("photo", randomText(100_000))
	h.backup("laptop", time.Now())
	_, err := h.run("restore_test")
	if err == nil || errors.As(err, new(DamageError)) || !strings.Contains(errhint.Of(err).String(), "free space") {
		t.Errorf("got %v, with the hint %q", err, errhint.Of(err))
	}
}
