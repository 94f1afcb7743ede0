package cli_test

import (
	"path/filepath"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

// Mount creates its folder, and shows each backup there.
func TestMount(t *testing.T) {
	need.Slow(t)
	need.FUSE(t)
	need.Programs(t, "fusermount3")
	p, dir := clitest.NewSetUpUser(t), filepath.Join(t.TempDir(), "new")
	for _, script := range []string{"echo one >a; ln a hard; ln -s a soft; truncate -s 9M sparse", "echo two >a"} {
		testuser.Shell(t, p.Home, "mkdir -p files; cd files; "+script)
		p.Coffer(cli.ExitOK, "backup")
	}
	s := p.Terminal("mount", dir)
	s.ExpectMatch("Ctrl-C unmounts them")
	defer s.ExpectExit(cli.ExitOK)
	defer s.Interrupt()
	testuser.Shell(t, dir, `diff -r --no-dereference latest/files `+p.Path("files")+`
		test latest/files/a -ef latest/files/hard
		test "$(cat ./~/*/files/soft | sort | xargs)" = "one two two"`)
}

func TestMountWarnsAboutStaleFile(t *testing.T) {
	need.Slow(t)
	need.FUSE(t)
	need.Programs(t, "fusermount3")
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	p, dir := clitest.NewSetUpUser(t), t.TempDir()
	p.Write("letter", "first")
	p.Coffer(cli.ExitOK, "backup")
	p.Sh("echo second >letter; chmod 0 letter")
	p.Coffer(cli.ExitIncomplete, "backup")

	s := p.Terminal("mount", dir)
	s.ExpectMatch("Ctrl-C unmounts them")
	defer s.ExpectExit(cli.ExitOK)
	defer s.Interrupt()
	testuser.Shell(t, dir, `test "$(cat latest/letter)" = first`)
	s.ExpectMatch("letter was changing or unreadable")
}
