package apps

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/internal/config"
	"coffer/internal/ignore"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// A user or a container plants the files of a server, and starts a process with the name of one.
func TestPlantedServer(t *testing.T) {
	need.Slow(t)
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
			planted, _ := filepath.EvalSymlinks(t.TempDir())
			testuser.Shell(t, planted, c.plant)
			startUnresponsiveServer(t, planted, c.root)
			if got := FindServers(t.Context(), func(dir string) bool { return dir == planted }); len(got) != c.want {
				t.Errorf("found %+v", got)
			}
		})
	}
}

// startUnresponsiveServer starts a process in dir that has the name of a server, but never responds. root is its root folder.
func startUnresponsiveServer(t *testing.T, dir, root string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "python3", "-c", "import os, time; "+
		"open('/proc/self/comm', 'w').write('postgres'); os.chroot('"+root+"'); print(flush=True); time.sleep(600)")
	cmd.Dir = dir
	ready, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	if _, err := ready.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
}

// Both servers refuse coffer. The owner must learn of their own, but not of a mail program's cache.
func TestUndumpedReportsOfflineServer(t *testing.T) {
	need.Root(t)
	need.Programs(t, "python3")
	home, _ := filepath.EvalSymlinks(t.TempDir())
	for _, dir := range []string{"shop", ".local/share/mail"} {
		testuser.Shell(t, home, "mkdir -p "+dir+"; touch "+dir+"/ibdata1")
		startUnresponsiveServer(t, filepath.Join(home, dir), "/")
	}

	got := Undumped(t.Context(), &config.Settings{Folders: []config.Folder{{Path: home}}})
	if len(got) != 1 || got[0].Dir != filepath.Join(home, "shop") || got[0].Err == nil {
		t.Errorf("found %+v", got)
	}
}

// The user of a server cannot make backups exclude the files of others.
func TestDumpExcludesOnlyItsServer(t *testing.T) {
	dir, _ := filepath.EvalSymlinks(t.TempDir())
	testuser.Shell(t, dir, "mkdir bob 'bob\r'; touch bob/PG_VERSION 'bob\r/PG_VERSION'; ln -s bob db; ln -s bob db.sql; ln -s . link")
	for _, name := range []string{"db", "bob\r"} {
		m := &config.Settings{Folders: []config.Folder{{Path: filepath.Join(dir, name+".sql"), Command: []string{"sh", "-c", "pg_dumpall --clean --if-exists"}}}}
		if got := DumpedExcludes(m, filepath.Join(dir, "link")); ignore.New(got).Match("bob", true) || !ignore.New(got).Match(name, true) {
			t.Errorf("%q excludes %q", name, got)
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

// An app's folder counts as backed up only if a backup really has its files.
func TestFolderContaining(t *testing.T) {
	settings := &config.Settings{Folders: []config.Folder{
		{Path: "/srv", Exclude: []string{"cache"}},
		{Path: "/dumps", Command: []string{"true"}},
		{Path: "/s3/photos", Bucket: "photos"},
	}}
	for dir, want := range map[string]bool{
		"/srv": true, "/srv/shop/db": true,
		"/srv2": false, "/srv/cache": false, "/srv/shop/cache/db": false, "/dumps/db": false, "/s3/photos": false,
	} {
		if got := folderContaining(settings, dir) != nil; got != want {
			t.Errorf("%s is backed up: %v, want %v", dir, got, want)
		}
	}
}

// Only writable folders and files outside the system contain the data of a container.
func TestMountsOfContainer(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	testfiles.Must(t, err)
	testuser.Shell(t, dir, "mkdir -p data/db themes; touch file; mkfifo fifo; ln -s /etc link")
	inspected := strings.ReplaceAll(`{"Name": "shop", "Mounts": [
		{"Source": "DIR/data", "Destination": "/data", "RW": true},
		{"Source": "DIR/themes", "Destination": "/themes"},
		{"Source": "DIR/file", "Destination": "/file", "RW": true},
		{"Source": "DIR/link", "Destination": "/link", "RW": true},
		{"Source": "DIR/fifo", "Destination": "/fifo", "RW": true},
		{"Source": "/etc/localtime", "Destination": "/etc/localtime", "RW": true},
		{"Source": "/usr/bin/env", "Destination": "/usr/bin/env", "RW": true},
		{"Source": "DIR/gone", "Destination": "/gone", "RW": true},
		{"Source": "/", "Destination": "/host", "RW": true}]}`, "DIR", dir)
	var shop Container
	testfiles.Must(t, json.Unmarshal([]byte(inspected), &shop))

	if got := shop.Folders(); !slices.Equal(got, []string{dir + "/data", dir + "/file"}) {
		t.Errorf("the container stores files in %q", got)
	}
	for inside, want := range map[string][]Server{
		"/data/db":  {{Dir: dir + "/data/db", Container: "shop"}},
		"/database": nil,
		"/themes":   nil,
	} {
		if got := mountedAt([]Container{shop}, inside); !slices.Equal(got, want) {
			t.Errorf("%s: got %+v, want %+v", inside, got, want)
		}
	}
}

// The settings of a dump lead back to its server. A dump can run commands, so the server's user loads it.
func TestLoadMatchesDump(t *testing.T) {
	for _, server := range []Server{{Kind: kinds[0], runAs: "anna"}, {Kind: kinds[1], Container: "shop"}} {
		server.Dir = "/srv/db"
		settings := &config.Settings{Folders: []config.Folder{server.Dump()}}
		if !HasDump(settings, "/srv/db") || HasDump(settings, "/srv") {
			t.Errorf("%+v is not the dump of exactly this server", settings.Folders)
		}
		found, ok := ServerOf(server.Dump())
		if !ok || found.client != server.client || found.runAs != server.runAs || found.Container != server.Container {
			t.Errorf("got %+v, %v; want %+v", found, ok, server)
		}
	}
}

// Only a refusal by the server means that a dump is bad. TestDatabaseServers runs the scripts of real servers.
func TestRestoreTestResults(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "bwrap")
	need.Namespaces(t)
	t.Setenv("INVOCATION_ID", "")
	restoreTest := func(script string, size int64) (int, error) {
		server := Server{Kind: &Kind{testScript: script, program: "sh", serverUser: "nobody"}}
		return server.RestoreTest(t.Context(), strings.NewReader("cakes\npies\n"), size)
	}

	if tables, err := restoreTest(`[ "$(id -u)" != 0 ]; wc -l`, 11); tables != 2 || err != nil {
		t.Errorf("got %d tables, %v", tables, err)
	}
	_, err := restoreTest("echo 'ERROR: no pies' >errors; refused", 11)
	if !errors.Is(err, ErrDumpRejected) || !strings.Contains(err.Error(), "no pies") {
		t.Errorf("after a refusal: %v", err)
	}
	for _, failure := range []string{
		"server closed the connection unexpectedly",
		"ERROR 2013 (HY000) at line 9: Lost connection to server during query",
		"ERROR 1114 (HY000) at line 9: The table pies is full",
		"ERROR:  could not extend file: No space left on device",
	} {
		if _, err := restoreTest("echo '"+failure+"' >errors; refused", 11); err == nil || errors.Is(err, ErrDumpRejected) {
			t.Errorf("after %q: %v", failure, err)
		}
	}
	if _, err := restoreTest("wc -l", 1<<60); err == nil || errors.Is(err, ErrDumpRejected) {
		t.Errorf("without room: %v", err)
	}
	if _, err := restoreTest("", 11); err == nil || errors.Is(err, ErrDumpRejected) {
		t.Errorf("without a script: %v", err)
	}
}

// Where the sandbox cannot be created, no server gets the dump.
func TestNoRestoreTestWithoutSandbox(t *testing.T) {
	t.Setenv("INVOCATION_ID", "")
	bin := t.TempDir()
	testuser.Shell(t, bin, "ln -s /bin/sh sh")
	t.Setenv("PATH", bin)
	me, err := user.Current()
	testfiles.Must(t, err)

	server := Server{Kind: kinds[1], runAs: me.Username}
	_, err = server.RestoreTest(t.Context(), strings.NewReader("select 1;"), 9)
	if err == nil || errors.Is(err, ErrDumpRejected) || !strings.Contains(err.Error(), "install bubblewrap") {
		t.Errorf("got %v", err)
	}
}

// The service hands each command to systemd, which must not replace the variables in it.
func TestCommandOfService(t *testing.T) {
	// The command does not run, so its program only has to exist.
	bin := t.TempDir()
	testuser.Shell(t, bin, "ln -s /bin/false systemd-run")
	t.Setenv("PATH", bin)
	t.Setenv("INVOCATION_ID", "1")

	cmd, err := prepare(t.Context(), "shop", []string{"sh", "-c", "echo $HOME"})
	testfiles.Must(t, err)
	if !strings.HasSuffix(cmd.String(), " --uid=shop -- sh -c echo $$HOME") {
		t.Errorf("the service runs %s", cmd)
	}
}

// If the service cancels a command, it stops the unit of this command.
func TestCancelStopsUnit(t *testing.T) {
	bin := t.TempDir()
	testuser.Shell(t, bin, `
		printf '#!/bin/sh\nexec sleep 600\n' > systemd-run
		printf '#!/bin/sh\necho "$@" > "$0.args"\n' > systemctl
		chmod +x systemd-run systemctl`)
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Setenv("INVOCATION_ID", "1")

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	cmd, err := prepare(ctx, "", []string{"true"})
	testfiles.Must(t, err)
	testfiles.Must(t, cmd.Start())
	cancel()
	if cmd.Wait() == nil {
		t.Error("the cancelled command has succeeded")
	}

	stopped, err := os.ReadFile(filepath.Join(bin, "systemctl.args"))
	testfiles.Must(t, err)
	unit := regexp.MustCompile(`--unit=(\S+)`).FindStringSubmatch(cmd.String())
	if unit == nil || !strings.HasSuffix(string(stopped), " stop "+unit[1]+"\n") {
		t.Errorf("after %s, systemctl gets %s", cmd, stopped)
	}
}
