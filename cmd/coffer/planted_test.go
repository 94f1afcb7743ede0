package main

import (
	"testing"

	"coffer/test/need"
	"coffer/test/testfiles"
)

// No command of root follows a symlink that another user has put in the place of a source, destination or target.
func TestRootFollowsNoPlantedLink(t *testing.T) {
	need.Slow(t)
	need.Root(t)
	t.Parallel()
	p := newTestUser(t)
	p.Sh(`mkdir -p etc ben/Documents ben/target; echo secret >etc/shadow
		echo job >ben/Documents/job; echo note >ben/note
		chown -R 54321:54321 ben`)
	documents := p.path("ben/Documents")
	p.run(exitOK, "setup", "--yes", "--folder", documents, "--folder", p.path("ben/note"),
		"--target", p.path("ben/target"), "--paper-key", p.path("key"))
	p.run(exitOK, "backup")
	before := testfiles.Describe(t, p.path("etc"))

	const refusal = "another user could have planted it"
	p.Sh("cd ben; rm -r Documents note; ln -s ../etc Documents; ln -s ../etc/shadow note")
	p.wantOutput(refusal, exitFailed, "backup", documents)
	p.wantOutput(refusal, exitFailed, "backup", p.path("ben/note"))
	p.wantOutput(refusal, exitFailed, "restore", documents)
	p.wantOutput(refusal, exitFailed, "restore", p.path("ben/note"), "--to", documents)
	p.Sh("ln -s ../etc ben/other")
	p.wantOutput(refusal, exitFailed, "add", p.path("ben/other"))
	p.wantOutput(refusal, exitFailed, "target", "add", documents)
	p.wantOutput(refusal, exitFailed, "key", "print", "--output", documents+"/key.pdf")

	next := newTestUser(t)
	next.Sh("mkdir ben; ln -s " + p.path("etc") + " ben/Documents; chown -hR 54321 ben")
	next.wantOutput(refusal, exitIncomplete, "recover", "--yes", "--target", p.path("ben/target"), "--paper-key", p.path("key"))

	p.Sh("mv ben/target moved; ln -s ../moved ben/target")
	p.wantOutput(refusal, exitFailed, "restore", documents, "--to", p.path("out"))
	testfiles.WantEqual(t, testfiles.Describe(t, p.path("etc")), before)
}

// Setup does not read from a FIFO in the place of the paper key, which would block it forever.
func TestPaperKeyIsNotReadFromFIFO(t *testing.T) {
	need.Linux(t)
	t.Parallel()
	p := newTestUser(t)
	p.Sh("mkdir files target; mkfifo key")
	p.wantOutput("already exists", exitFailed,
		"setup", "--yes", "--folder", p.path("files"), "--target", p.path("target"), "--paper-key", p.path("key"))
}

// Only Anna's home folder kept others from reading her files, and a copy elsewhere lacks that folder.
func TestRootsCopyInSharedFolderIsPrivate(t *testing.T) {
	need.Slow(t)
	need.Root(t)
	t.Parallel()
	p := newTestUser(t)
	p.Sh(`chmod 755 . ..; mkdir -m 1777 shared; mkdir -p target anna/letters; echo dear | tee anna/diary >anna/letters/one
		chmod -R a+rX anna; chmod 700 anna; chown -R 54322 anna; install -d -o 54321 shared/planted/letters`)
	p.run(exitOK, "setup", "--yes", "--folder", p.path("anna"), "--target", p.path("target"), "--paper-key", p.path("key"))
	p.run(exitOK, "backup")

	p.wantOutput("belongs to the user 54321", exitFailed, "restore", p.path("anna/letters"), "--to", p.path("shared/planted"))
	p.wantOutput("chmod 755", exitOK, "restore", p.path("anna/letters"), "--to", p.path("shared"))
	p.wantOutput("chmod 644", exitOK, "restore", p.path("anna/diary"), "--to", p.path("shared"))
	p.run(exitOK, "restore", p.path("anna/letters"), "--to", p.path("shared/new"))

	got := p.Sh("cd shared; stat -c '%n %a' letters diary new new/letters; ls planted/letters")
	if want := "letters 700\ndiary 600\nnew 700\nnew/letters 755\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
