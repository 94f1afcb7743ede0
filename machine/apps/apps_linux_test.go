package apps

import (
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/internal/config"
	"coffer/internal/ignore"
	"coffer/test/need"
	"coffer/test/testuser"
)

// A user or a container plants the files of a server, and starts a process with the name of one.
func TestPlantedServer(t *testing.T) {
	need.Root(t)
	need.Programs(t, "python3")
	for _, c := range []struct {
		name, plant, root string
		want              int
	}{
		{"own folder", "touch PG_VERSION", "/", 1},
		{"FIFO", "touch PG_VERSION; mkfifo postmaster.pid", "/", 1},
		{"endless file", "touch PG_VERSION; ln -s /dev/zero postmaster.pid", "/", 1},
		{"shared folder", "touch ibdata1; chown nobody ibdata1", "/", 0},
		{"container", "touch ibdata1", ".", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "python3", "-c",
				"import os, time; open('/proc/self/comm', 'w').write('postgres'); os.chroot('"+c.root+"'); print(flush=True); time.sleep(600)")
			cmd.Dir, _ = filepath.EvalSymlinks(t.TempDir())
			testuser.Shell(t, cmd.Dir, c.plant)
			ready, _ := cmd.StdoutPipe()
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { cmd.Wait() })
			if _, err := ready.Read(make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
			if got := Find(t.Context(), func(dir string) bool { return dir == cmd.Dir }); len(got) != c.want {
				t.Errorf("found %+v", got)
			}
		})
	}
}

// The user of a server cannot make backups leave out the files of others.
func TestDumpLeavesOutOnlyItsServer(t *testing.T) {
	dir, _ := filepath.EvalSymlinks(t.TempDir())
	testuser.Shell(t, dir, "mkdir bob 'bob\r'; touch bob/PG_VERSION 'bob\r/PG_VERSION'; ln -s bob db; ln -s bob db.sql; ln -s . link")
	for _, name := range []string{"db", "bob\r"} {
		m := &config.User{Folders: []config.Folder{{Path: filepath.Join(dir, name+".sql"), Command: []string{"sh", "-c", "pg_dumpall --clean --if-exists"}}}}
		if got := WithoutDumped(m, filepath.Join(dir, "link")); ignore.New(got).Match("bob", true) || !ignore.New(got).Match(name, true) {
			t.Errorf("%q leaves out %q", name, got)
		}
	}
}

// The commands of another user cannot reach root's terminal.
func TestCommandHasOwnSession(t *testing.T) {
	need.Root(t)
	t.Setenv("INVOCATION_ID", "")
	own, _ := unix.Getsid(0)
	if got, err := output(t.Context(), "nobody", nil, "cat", "/proc/self/stat"); err != nil || strings.Fields(got)[5] == strconv.Itoa(own) {
		t.Errorf("%s, %v; this session is %d", got, err, own)
	}
}
