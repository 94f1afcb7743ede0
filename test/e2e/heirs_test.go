package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// heirsOwner is a machine with an installed coffer and the folder "docs". Its target is the exFAT disk "PHOTOS".
type heirsOwner struct{ *machine }

func newHeirsOwner(t *testing.T) heirsOwner {
	m := heirsOwner{newMachine(t)}
	m.install()
	m.exFAT("PHOTOS")
	m.Write("docs/Recipes/cake.md", "butter")
	m.coffer("setup", "--yes", "--folder", m.Path("docs"), "--target", m.Path("PHOTOS"), "--paper-key", m.Path("paper.key"))
	return m
}

func (o heirsOwner) coffer(args ...string) string {
	o.T.Helper()
	return o.Must(o.Path("usr/bin/coffer"), args...)
}

// wantOutputOf runs coffer, and expects the text want.
func (o heirsOwner) wantOutputOf(want string, args ...string) {
	o.T.Helper()
	if out, errOut, _ := o.Run(o.Path("usr/bin/coffer"), args...); !strings.Contains(out+errOut, want) {
		o.T.Errorf("coffer %s: want %q in\n%s%s", args, want, out, errOut)
	}
}

// makeSheets answers the questions of "coffer heirs", and returns the numbers of the three sheets.
func (o heirsOwner) makeSheets() [3][]string {
	o.Write("viewer/xdg-open", "#!/bin/sh\ncp \"$1\" ~/viewer")
	o.Sh("chmod +x viewer/xdg-open; mkdir -p run")
	s := o.StartTerminal("env", "DISPLAY=:0", "PATH="+o.Path("viewer")+":"+os.Getenv("PATH"), "usr/bin/coffer", "heirs")
	s.Converse("calls you", "Anna", "First person", "Ben, 030 123456", "Second", "Clara, 040 234567")
	s.Converse("Third", "Emma, 089 345678", "Where the disk", "A black disk with the label PHOTOS, in the desk in my study.")
	s.Converse("1  Print here", "1", "Number 1 from Ben's sheet: ")
	sheets := o.readSheets("viewer")
	s.SendLine(sheets[1][0])
	s.ExpectMatch("number of another sheet")
	s.SendLine(sheets[0][0])
	s.ExpectMatch(`(?s)✓ The sheets are ready.*~/docs/For my family/Letter.txt.*"PHOTOS" accepts the sheets`)
	s.ExpectExit(0)
	o.Sh("test -z \"$(find run -name '*.pdf')\"")
	return sheets
}

// readSheets returns the numbers in the PDF files of a folder.
func (o heirsOwner) readSheets(dir string) (sheets [3][]string) {
	files, _ := filepath.Glob(o.Path(dir, "*.pdf"))
	for i, file := range files {
		for _, found := range regexp.MustCompile(`Number \d +(\d{3} \d{3})`).FindAllStringSubmatch(o.Must("pdftotext", "-layout", file, "-"), -1) {
			sheets[i] = append(sheets[i], found[1])
		}
	}
	return sheets
}

// canRestore reports whether two sheets restore the file docs/name from a disk.
func (o heirsOwner) canRestore(disk, name string, a, b []string) bool {
	to := o.T.TempDir()
	o.Pipe(strings.Join(slices.Concat(a, b), "\n")+"\n", "coffer-restore", "-from", o.Path(disk), to)
	found, _ := filepath.Glob(filepath.Join(to, "*", o.Path("docs", name)))
	return len(found) == 1 && o.Must("cmp", found[0], o.Path("docs", name)) == ""
}

// TestHeirs follows the sheets through their life, with a second disk that is sometimes offline.
func TestHeirs(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "pdftotext")
	t.Parallel()
	m := newHeirsOwner(t)
	m.Env = append(m.Env, testuser.AtNoon)
	const recipe = "Recipes/cake.md"
	opens := func(want bool, why, disk, name string, sheets [3][]string) {
		t.Helper()
		if m.canRestore(disk, name, sheets[2], sheets[1]) != want {
			t.Errorf("%s: want that the sheets open %s: %v", why, disk, want)
		}
	}
	m.Sh("mkdir Safe out")
	m.coffer("target", "add", m.Path("Safe"))
	first := m.makeSheets()
	m.coffer("backup")
	opens(true, "new sheets", "PHOTOS", "For my family/Letter.txt", first)
	m.Sh(`test -z "$(grep -rl -e Clara -e '030 123456' PHOTOS/repo)"`)
	m.wantOutputOf("must not be in a backup", "heirs", "print", "clara", "--output", m.Path("docs"))
	m.wantOutputOf(`must not be on "PHOTOS"`, "heirs", "print", "--all", "--output", m.Path("PHOTOS"))
	m.coffer("heirs", "print", "clara", "--output", m.Path("out"))
	m.Sh("cmp 'out/Sheet 2.pdf' 'viewer/Sheet 2.pdf'")
	m.wantOutputOf("This is Clara's sheet", "heirs", "try", first[1][0])
	m.wantOutputOf("asked today", "heirs")

	// A new machine recovers with two sheets, although key.json is lost.
	m.Sh("rm PHOTOS/repo/*/key.json=")
	heir := newMachine(t)
	s := heir.StartTerminal("coffer", "recover", "--target", m.Path("PHOTOS"), "--no-files", "--yes")
	s.ExpectMatch("Two sheets for the family(?s:.*)> ")
	for _, number := range slices.Concat(first[0], first[2]) {
		s.SendLine(number)
	}
	s.ExpectExit(0)
	if out := heir.Must("coffer", "heirs"); !strings.Contains(out, "Emma, 089 345678") {
		t.Errorf("the new machine does not know the heirs:\n%s", out)
	}

	m.Sh("mv Safe away")
	m.wantOutputOf(`"Safe" will accept these sheets after its next backup`, "heirs", "replace", "--output", m.Path("out"))
	second := m.readSheets("out")
	m.wantOutputOf("not one of the current sheets", "heirs", "try", first[1][0])
	opens(false, "replaced sheets", "PHOTOS", recipe, first)
	opens(true, "a disk that was away", "away", recipe, first)
	m.Sh("mv away Safe; rm PHOTOS/restore.sh PHOTOS/restore/*")
	m.coffer("backup")
	m.Sh("test -e PHOTOS/restore.sh")
	opens(false, "after the next backup", "Safe", recipe, first)
	opens(true, "after the next backup", "Safe", recipe, second)

	// After a new key, the sheets open only older backups. New sheets open all backups, and end the old ones.
	const older = "sheets of Ben, Clara and Emma open only older backups"
	m.wantOutputOf(older, "key", "replace", "--paper-key", m.Path("new.key"))
	m.wantOutputOf(older, "status")
	m.Sh("mv Safe away") // it gets no backup with the new key
	m.Run(m.Path("usr/bin/coffer"), "backup")
	m.Write("docs/secret", "new")
	m.Run(m.Path("usr/bin/coffer"), "backup")
	opens(true, "a new key", "PHOTOS", recipe, second)
	opens(false, "a new key", "PHOTOS", "secret", second)
	m.Sh("mv away Safe; cp -r Safe copy")
	m.coffer("heirs", "replace", "--output", m.Path("out"))
	third := m.readSheets("out")
	opens(true, "sheets for the new key", "PHOTOS", "secret", third)
	opens(true, "sheets for the new key", "Safe", recipe, third)
	opens(false, "sheets for the old key", "Safe", recipe, second)
	opens(true, "an old copy", "copy", recipe, second)
	if out, _, _ := m.Run("coffer", "status"); strings.Contains(out, "sheets") {
		t.Errorf("with new sheets, the status is\n%s", out)
	}

	m.coffer("heirs", "remove")
	opens(false, "removed sheets", "PHOTOS", recipe, third)
	m.Sh("umount --lazy PHOTOS")
	m.wantOutputOf("Other computers cannot read", "heirs")
}
