package osfs

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/backup/tree"
	"coffer/test/need"
)

// TestHiddenOwner: in the sandbox of a user's service, the kernel shows "nobody" as the owner of other
// users' files. A restore must not set this owner.
func TestHiddenOwner(t *testing.T) {
	need.Root(t)
	need.Namespaces(t)
	if file := os.Getenv("COFFER_TEST_FILE"); file != "" { // inside, see below
		var st unix.Stat_t
		if err := unix.Stat(file, &st); err != nil {
			t.Fatal(err)
		}
		var e tree.Entry
		fill(&e, &st)
		if st.Uid != overflowID || e.UID != UnknownID || e.GID != UnknownID {
			t.Errorf("the kernel reports owner %d, and the entry has %d and %d", st.Uid, e.UID, e.GID)
		}
		return
	}

	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(file, 12, 44); err != nil {
		t.Fatal(err)
	}

	cmd := exec.Command(os.Args[0], "-test.run=^TestHiddenOwner$")
	cmd.Env = append(os.Environ(), "COFFER_TEST_FILE="+file)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: os.Getuid(), HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: os.Getgid(), HostID: os.Getgid(), Size: 1}}}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	fd, err := unix.Open(file, unix.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if err := apply(fd, &tree.Entry{Type: tree.File, Mode: 0o6700, UID: UnknownID, GID: UnknownID}, false); err != nil {
		t.Error(err)
	}
	if err := unix.Fstat(fd, &st); err != nil || st.Uid != 12 || st.Gid != 44 || st.Mode&0o7777 != 0o700 {
		t.Errorf("after a restore over the file, it belongs to %d:%d and has mode %#o, %v", st.Uid, st.Gid, st.Mode, err)
	}
}

// A file in a setgid directory inherits its group. A user who is not root gets their own group back, too.
func TestOwnGroupReplacesInheritedOne(t *testing.T) {
	need.Root(t)
	const user, ownGroup, inherited = 12, 13, 44
	original := processIDs
	processIDs = func() (uid, gid uint32) { return user, ownGroup }
	defer func() { processIDs = original }()

	dir := t.TempDir()
	if err := os.Chown(dir, user, inherited); err != nil {
		t.Fatal(err)
	}
	d, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()

	if err := d.Apply("", &tree.Entry{Type: tree.Dir, Mode: 0o750, UID: user, GID: ownGroup}); err != nil {
		t.Fatal(err)
	}
	if got, err := Stat(dir); err != nil || got.GID != ownGroup {
		t.Errorf("the group is %d, %v", got.GID, err)
	}
}
