package sources_test

import (
	"fmt"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

func TestLostAndFoundOfOrdinaryUser(t *testing.T) {
	need.Slow(t)
	need.Root(t)
	p := clitest.NewUser(t)
	p.Write("data/photo", "saved")
	p.Sh("cp -L " + p.Cmd().Path + " coffer")
	p.Sh(`mkdir target; chmod 755 . ..; chown -R 54321 .; mkdir -m 700 data/lost+found`)

	p.Env = p.Cmd().Env
	const coffer = "setpriv --reuid 54321 --regid 54321 --clear-groups ./coffer "
	p.Sh(coffer + "setup --yes --folder data --target target --paper-key key")
	p.Sh(coffer + "backup")
	p.Write("data/photo", "changed")
	p.Sh(coffer + "restore data --exact --at now; grep saved data/photo; test -d data/lost+found")

	// Once the user's group may read it, its files are backed up like any others.
	p.Sh("echo rescued >data/lost+found/12; chgrp -R 54321 data/lost+found; chmod -R g+rX data/lost+found")
	p.Sh(coffer + "backup")
	p.Sh(coffer + "restore data/lost+found/12 --to - | grep rescued")
}

func TestFolderOnUnpluggedDisk(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := clitest.NewSetUpUser(t)
	mount := t.TempDir() + "/Archive"
	p.Sh(fmt.Sprintf("mkdir %s; mount -t tmpfs disk %[1]s; mkdir %[1]s/photos; touch %[1]s/photos/one", mount))
	p.Coffer(cli.ExitOK, "add", mount+"/photos")
	p.Coffer(cli.ExitOK, "backup")

	p.Sh("rm -r " + mount + "/photos")
	p.WantOutput("is missing on this computer", cli.ExitFailed, "status")
	p.Sh("umount " + mount)
	p.WantOutput("not plugged in", cli.ExitFailed, "status")
	p.Sh("rmdir " + mount)
	p.WantOutput("not plugged in", cli.ExitFailed, "status")
	p.WantOutput("plug the disk in", cli.ExitFailed, "backup")
}
