package main

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testssh"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

// familyAt sets up a machine for each name, all with the same target. Each saves a draft of a letter, and then its name.
func familyAt(t *testing.T, place string, env []string, names ...string) map[string]*testUser {
	family := make(map[string]*testUser)
	for _, name := range names {
		p := newTestUser(t)
		p.env = env
		t.Cleanup(func() { os.Remove(p.home + ".key") })
		p.run(exitOK, "setup", "--yes", "--target", place, "--paper-key", p.home+".key")
		p.write("draft", "draft of "+name)
		p.saveLetter("")
		family[name] = p
	}

	for name, p := range family {
		p.check(os.Remove(p.path("draft")))
		p.saveLetter(name)
	}
	return family
}

// wantHistoryRecovered checks that a new machine gets the letter and the deleted draft of [familyAt].
func (p *testUser) wantHistoryRecovered(name, place string) {
	p.t.Helper()
	next := p.mustRecover(name, place, p.home+".key")
	next.run(exitOK, "restore", next.path("draft"))
	next.wantFile("draft", "draft of "+name)
	next.run(exitOK, "backup")
	next.run(exitOK, "check")
}

// usedDisk returns a folder with other files, in which coffer behaves as at the top of a disk.
func usedDisk(t *testing.T, name string) string {
	dir := emptyFolder(t, name)
	testfiles.Write(t, dir, "holiday.jpg", "")
	return dir
}

func TestSharedTarget(t *testing.T) {
	need.Slow(t)
	share := func(t *testing.T, place string, env ...string) {
		for name, p := range familyAt(t, place, env, "anna", "ben", "cleo") {
			p.run(exitOK, "forget", "--now")
			p.wantOutput("already the target", exitFailed, "target", "add", place)
			p.wantHistoryRecovered(name, place)
		}

		stranger := newTestUser(t)
		stranger.env = env
		stranger.run(exitWrongKey, "recover", "--yes", "--target", place, "--paper-key", newSetUpUser(t).home+".key")
	}

	t.Run("disk", func(t *testing.T) { share(t, usedDisk(t, "Family")) })
	t.Run("folder", func(t *testing.T) { share(t, t.TempDir()) })
	t.Run("server", func(t *testing.T) {
		server := testssh.Start(t)
		share(t, "sftp://"+server.Address+server.Dir+"/family", "PATH="+server.Path)
	})
	t.Run("bucket", func(t *testing.T) {
		s3 := testminio.Start(t)
		share(t, s3.Endpoint+"/family", s3.Env()...)
	})
}

// Nobody's card is tried unless it is chosen, even if it is the only one. A move takes the card along.
func TestCardOnSharedDisk(t *testing.T) {
	need.Slow(t)
	small, big := usedDisk(t, "Small"), usedDisk(t, "Big")
	familyAt(t, small, nil, "anna")["anna"].run(exitOK, "target", "move", big)
	ben := newInProcessUser(t)
	ben.setUp(testvault.New(t, 1), small)
	ben.coffer(exitOK, "target", "move", big)
	testfiles.Must(t, os.RemoveAll(small))

	next := newTestUser(t).withSystemd("")
	password := ben.write("password", vaultPassword)
	next.wantOutput("whose password", exitUsage, "recover", "--yes", "--target", big, "--password-file", password)

	sc := recoveryScript("The password of")
	sc["Type your password"] = enter(vaultPassword)
	next.flow(sc, "recover", "--target", big).wantStatus(t, exitOK)
	next.wantFile("Recipes/cake.md", "butter")

	third := usedDisk(t, "Third")
	familyAt(t, third, nil, "cleo")
	next.wantOutput("anyone who shares it can use up", exitOK, "target", "add", third)
}

func TestRecoveryReplacesNone(t *testing.T) {
	need.Slow(t)
	place := usedDisk(t, "Family")
	anna := familyAt(t, place, nil, "anna")["anna"]

	ben := newTestUser(t).withSystemd("")
	sc := setupScript(place, newNotepad(t))
	sc["stolen?"] = click("does not replace another")
	ben.flow(sc, "recover", "--target", place, "--paper-key", anna.home+".key").wantStatus(t, exitOK)
	ben.wantNoFile("letter")
	if ben.ring().Own[0].Equal(anna.ring().Own[0]) || ben.settings().Targets[0].Path != filepath.Join(place, "coffer-2") {
		t.Errorf("the second machine has no key or folder of its own: %s", ben.summary())
	}
}

func TestMoveSharedDisk(t *testing.T) {
	need.Slow(t)
	for _, copier := range []string{"coffer", "user"} {
		t.Run(copier, func(t *testing.T) {
			small, big := usedDisk(t, "Small"), usedDisk(t, "Big")
			family := familyAt(t, small, nil, "anna", "ben")
			if copier == "user" {
				// The copy lacks the hidden files, and its packs are cut off.
				testuser.Shell(t, small, "cp -r coffer* "+big)
				testuser.Shell(t, big, "rm -r */.coffer; truncate -s 100 */repo/*/packs/*/*=")
			}

			// The folders keep the names on the printed sheets, although the second person moves first.
			for _, name := range []string{"ben", "anna"} {
				p := family[name]
				want := filepath.Join(big, filepath.Base(p.settings().Targets[0].Path))
				p.write("late", name)
				p.run(exitOK, "backup")
				p.flow(script{titleTarget: click("A folder"), "A folder": enter(big), "": click("Not now")},
					"page", "target", "move").wantStatus(t, exitOK)
				if targets := p.settings().Targets; len(targets) != 1 || targets[0].Path != want {
					t.Errorf("the targets are %v", targets)
				}
				p.run(exitOK, "check")
			}

			testfiles.Must(t, os.RemoveAll(small))
			for name, p := range family {
				p.wantHistoryRecovered(name, big)
			}
		})
	}
}

func TestRoomOnSharedDisk(t *testing.T) {
	need.Slow(t)
	place := usedDisk(t, "Family")
	p := familyAt(t, place, nil, "anna", "ben")["anna"]
	video := make([]byte, 4<<20)
	rand.Read(video)
	p.write("video", string(video))
	p.run(exitOK, "backup")
	p.wantOutput("Other backups share this disk", exitOK, "room")

	// Next to the video, the old versions take too little space to be worth losing.
	next := p.mustRecover("anna", place, p.home+".key")
	if got := next.run(exitOK, "room"); strings.Contains(got, "replaced computer") {
		t.Errorf("the new machine offers\n%s", got)
	}
}

func TestMoveKeepsDamagedTarget(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.saveLetter("dear")
	testuser.Shell(t, p.home, "rm -r .cache target/repo/*/parity target/repo/*/packs/*/*=")
	big := t.TempDir()
	for range 2 {
		p.wantIncomplete("The move is not finished", "target", "move", big)
	}
	if targets := p.settings().Targets; len(targets) != 2 {
		t.Errorf("the targets are %v", targets)
	}

	// The first suggestion ends the move.
	_, suggested, _ := strings.Cut(p.run(exitIncomplete, "target", "move", big), ": coffer ")
	suggested, _, _ = strings.Cut(suggested, "\n")
	p.wantIncomplete(`Keep "target"`, strings.Fields(suggested)...)
	if targets := p.settings().Targets; len(targets) != 1 || targets[0].Path != big {
		t.Errorf("the targets are %v", targets)
	}
	p.wantOutput("dear", exitOK, "restore", "~/letter", "--to", "-")
}

func TestMoveToOutdatedCopy(t *testing.T) {
	need.Slow(t)
	small, big := usedDisk(t, "Small"), usedDisk(t, "Big")
	p := familyAt(t, small, nil, "anna")["anna"]
	testuser.Shell(t, small, "cp -r coffer "+big)
	p.wantOutput("coffer target move Small", exitFailed, "target", "add", big)

	p.write("late", "only on the small disk")
	p.run(exitOK, "backup")
	p.check(os.RemoveAll(small))
	p.wantOutput("The copy is missing 1 backup", exitFailed, "target", "add", big)
	p.wantOutput("The copy is missing 1 backup", exitIncomplete, "target", "move", big, "--force")
	p.run(exitOK, "check")
	p.wantHistoryRecovered("anna", big)
}
