package restore_test

import (
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
)

// No command of root follows a symlink that another user has put in the place of a source, destination or target.
func TestRootFollowsNoPlantedLink(t *testing.T) {
	need.Slow(t)
	need.Root(t)
	t.Parallel()
	p := clitest.NewUser(t)
	p.Sh(`mkdir -p etc ben/Documents ben/target; echo secret >etc/shadow
		echo job >ben/Documents/job; echo note >ben/note
		chown -R 54321:54321 ben`)
	documents := p.Path("ben/Documents")
	p.Coffer(cli.ExitOK, "setup", "--yes", "--folder", documents, "--folder", p.Path("ben/note"),
		"--target", p.Path("ben/target"), "--paper-key", p.Path("key"))
	p.Coffer(cli.ExitOK, "backup")
	before := testfiles.Describe(t, p.Path("etc"))

	const refusal = "another user could have planted it"
	p.Sh("cd ben; rm -r Documents note; ln -s ../etc Documents; ln -s ../etc/shadow note")
	p.WantOutput(refusal, cli.ExitFailed, "backup", documents)
	p.WantOutput(refusal, cli.ExitFailed, "backup", p.Path("ben/note"))
	p.WantOutput(refusal, cli.ExitFailed, "restore", documents)
	p.WantOutput(refusal, cli.ExitFailed, "restore", p.Path("ben/note"), "--to", documents)
	p.Sh("ln -s ../etc ben/other; mkdir var; ln -s ../var ben/disk")
	p.WantOutput(refusal, cli.ExitFailed, "add", p.Path("ben/other"))
	p.WantOutput(refusal, cli.ExitFailed, "target", "add", p.Path("ben/disk"))
	p.WantOutput(refusal, cli.ExitFailed, "key", "print", "--output", documents+"/key.pdf")

	next := clitest.NewUser(t)
	next.Sh("mkdir ben; ln -s " + p.Path("etc") + " ben/Documents; chown -hR 54321 ben")
	next.WantOutput(refusal, cli.ExitIncomplete, "recover", "--yes", "--target", p.Path("ben/target"), "--paper-key", p.Path("key"))

	p.Sh("mv ben/target moved; ln -s ../moved ben/target")
	p.WantOutput(refusal, cli.ExitFailed, "restore", documents, "--to", p.Path("out"))
	testfiles.WantEqual(t, testfiles.Describe(t, p.Path("etc")), before)
}

// Setup does not read from a FIFO in the place of the paper key, which would block it forever.
func TestPaperKeyIsNotReadFromFIFO(t *testing.T) {
	need.Linux(t)
	t.Parallel()
	p := clitest.NewUser(t)
	p.Sh("mkdir files target; mkfifo key")
	p.WantOutput("already exists", cli.ExitFailed,
		"setup", "--yes", "--folder", p.Path("files"), "--target", p.Path("target"), "--paper-key", p.Path("key"))
}

// Only Anna's home folder kept others from reading her files, and a copy elsewhere lacks that folder.
func TestRootsCopyInSharedFolderIsPrivate(t *testing.T) {
	need.Slow(t)
	need.Root(t)
	t.Parallel()
	p := clitest.NewUser(t)
	p.Sh(`chmod 755 . ..; mkdir -m 1777 shared; mkdir -p target anna/letters; echo dear | tee anna/diary >anna/letters/one
		chmod -R a+rX anna; chmod 700 anna; chown -R 54322 anna; install -d -o 54321 shared/planted/letters`)
	p.Coffer(cli.ExitOK, "setup", "--yes", "--folder", p.Path("anna"), "--target", p.Path("target"), "--paper-key", p.Path("key"))
	p.Coffer(cli.ExitOK, "backup")

	p.WantOutput("belongs to the user 54321", cli.ExitFailed, "restore", p.Path("anna/letters"), "--to", p.Path("shared/planted"))
	p.WantOutput("had the mode 755", cli.ExitOK, "restore", p.Path("anna/letters"), "--to", p.Path("shared"))
	p.WantOutput("had the mode 644", cli.ExitOK, "restore", p.Path("anna/diary"), "--to", p.Path("shared"))
	p.Coffer(cli.ExitOK, "restore", p.Path("anna/letters"), "--to", p.Path("shared/new"))

	got := p.Sh("cd shared; stat -c '%n %a' letters diary new new/letters; ls planted/letters")
	if want := "letters 700\ndiary 600\nnew 700\nnew/letters 755\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
