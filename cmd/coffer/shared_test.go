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

// familyAt sets up a computer for each name, all with the same target. Each saves a draft of a letter, and then its name.
func familyAt(t *testing.T, place string, env []string, names ...string) map[string]*person {
	family := make(map[string]*person)
	for _, name := range names {
		p := newPerson(t)
		p.env = env
		t.Cleanup(func() { os.Remove(p.home + ".key") })
		p.run(exitOK, "setup", "--yes", "--target", place, "--paper-key", p.home+".key")
		p.write("draft", "draft of "+name)
		p.saves("")
		family[name] = p
	}

	for name, p := range family {
		p.check(os.Remove(p.path("draft")))
		p.saves(name)
	}
	return family
}

// recoversHistory checks that a new computer gets the letter and the deleted draft of [familyAt].
func (p *person) recoversHistory(name, place string) {
	p.t.Helper()
	next := p.recovers(name, place, p.home+".key")
	next.run(exitOK, "restore", next.path("draft"))
	next.hasFile("draft", "draft of "+name)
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
			p.says("already the target", exitFailed, "target", "add", place)
			p.recoversHistory(name, place)
		}

		stranger := newPerson(t)
		stranger.env = env
		stranger.run(exitWrongKey, "recover", "--yes", "--target", place, "--paper-key", ready(t).home+".key")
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
	ben := newComputer(t)
	ben.setUp(testvault.New(t, 1), small)
	ben.coffer(exitOK, "target", "move", big)
	testfiles.Must(t, os.RemoveAll(small))

	next := newPerson(t).withSystemd("")
	password := ben.write("password", vaultPassword)
	next.says("whose password", exitUsage, "recover", "--yes", "--target", big, "--password-file", password)

	sc := recoversBy("The password of")
	sc["Type your password"] = enters(vaultPassword)
	next.flow(sc, "recover", "--target", big).ends(t, exitOK)
	next.hasFile("Recipes/cake.md", "butter")

	third := usedDisk(t, "Third")
	familyAt(t, third, nil, "cleo")
	next.says("anyone who shares it can use up", exitOK, "target", "add", third)
}

func TestRecoveryReplacesNone(t *testing.T) {
	need.Slow(t)
	place := usedDisk(t, "Family")
	anna := familyAt(t, place, nil, "anna")["anna"]

	ben := newPerson(t).withSystemd("")
	sc := setupAt(place, newNotepad(t))
	sc["stolen?"] = clicks("does not replace another")
	ben.flow(sc, "recover", "--target", place, "--paper-key", anna.home+".key").ends(t, exitOK)
	ben.lacksFile("letter")
	if ben.ring().Own[0].Equal(anna.ring().Own[0]) || ben.settings().Targets[0].Path != filepath.Join(place, "coffer-2") {
		t.Errorf("the second computer has no key or folder of its own: %s", ben.summary())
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
				p.flow(script{whereTo: clicks("A folder"), "A folder": enters(big), "": clicks("Not now")},
					"page", "target", "move").ends(t, exitOK)
				if targets := p.settings().Targets; len(targets) != 1 || targets[0].Path != want {
					t.Errorf("the targets are %v", targets)
				}
				p.run(exitOK, "check")
			}

			testfiles.Must(t, os.RemoveAll(small))
			for name, p := range family {
				p.recoversHistory(name, big)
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
	p.says("Other backups share this disk", exitOK, "room")

	// Next to the video, the old versions take too little space to be worth losing.
	next := p.recovers("anna", place, p.home+".key")
	if got := next.run(exitOK, "room"); strings.Contains(got, "replaced computer") {
		t.Errorf("the new computer offers\n%s", got)
	}
}

func TestMoveKeepsDamagedTarget(t *testing.T) {
	need.Slow(t)
	p := ready(t)
	p.saves("dear")
	testuser.Shell(t, p.home, "rm -r .cache target/repo/*/parity target/repo/*/packs/*/*=")
	big := t.TempDir()
	for range 2 {
		p.lacksTick("The move is not finished", "target", "move", big)
	}
	if targets := p.settings().Targets; len(targets) != 2 {
		t.Errorf("the targets are %v", targets)
	}

	// The first suggestion ends the move.
	_, suggested, _ := strings.Cut(p.run(exitIncomplete, "target", "move", big), ": coffer ")
	suggested, _, _ = strings.Cut(suggested, "\n")
	p.lacksTick(`Keep "target"`, strings.Fields(suggested)...)
	if targets := p.settings().Targets; len(targets) != 1 || targets[0].Path != big {
		t.Errorf("the targets are %v", targets)
	}
	p.says("dear", exitOK, "restore", "~/letter", "--to", "-")
}

func TestMoveToOutdatedCopy(t *testing.T) {
	need.Slow(t)
	small, big := usedDisk(t, "Small"), usedDisk(t, "Big")
	p := familyAt(t, small, nil, "anna")["anna"]
	testuser.Shell(t, small, "cp -r coffer "+big)
	p.says("coffer target move Small", exitFailed, "target", "add", big)

	p.write("late", "only on the small disk")
	p.run(exitOK, "backup")
	p.check(os.RemoveAll(small))
	p.says("The copy is missing 1 backup", exitFailed, "target", "add", big)
	p.says("The copy is missing 1 backup", exitIncomplete, "target", "move", big, "--force")
	p.run(exitOK, "check")
	p.recoversHistory("anna", big)
}
