package web

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/testuser"
)

// A second person joins a disk, moves to a bigger one, and recovers from that, all without a terminal.
func TestShareAndMoveInChromium(t *testing.T) {
	b := newTab(t)
	b.expectErrors()
	small, big := testuser.PlugIn(t, "Family"), testuser.PlugInAnother(t, "Bigger")
	for _, d := range []*testuser.Disk{small, big} {
		testuser.New(t).Sh(fmt.Sprintf("chown %s %s; chmod 755 %s", nobody, d.Path, filepath.Dir(d.Path)))
	}
	first := testuser.New(t)
	first.Must("coffer", "setup", "--yes", "--target", small.Path, "--paper-key", filepath.Join(t.TempDir(), "key"))

	second := newComputer(t)
	second.Sh(`echo "Dear Ben" >letter`)
	p := newPerson(t, b, "share")
	link, _ := second.open()
	p.visit(link)
	p.sees("", "Welcome to coffer")
	p.chooses("Back up this computer")
	p.sees("", "What should coffer back up?")
	p.chooses("All my files")
	p.sees("", "Where should the backups go?")
	p.chooses("Family")
	p.sees("1-taken", "This disk already has backups")
	p.chooses("Back up this computer there")
	p.sees("", "Make your recovery sheet")
	p.chooses("Print it")
	p.sees("", "Print the sheet")
	lines, number := readSheet(t, p.download(".paper"))
	p.goTo("Line 3")
	p.send(lines[2] + "\r" + number)
	p.sees("", "Everything is backed up")

	p.chooses("Settings")
	p.sees("", "Add another place")
	p.chooses("Family")
	p.sees("", "Move to a new disk")
	p.chooses("Move")
	p.sees("3-where", "Where should the backups go?")
	p.wait(`![...document.querySelectorAll("button")].some((b) => b.innerText.includes("Family"))`)
	p.chooses("Bigger")
	p.sees("4-sheet", "your backups have moved")
	p.chooses("Not now")
	p.sees("5-moved", "with all old versions")
	second.stopService()
	small.Unplug()

	replacement := newComputer(t)
	link, _ = replacement.open()
	p.visit(link)
	p.sees("", "Welcome to coffer")
	p.chooses("Get my files back")
	p.sees("", "How can you open the backups?")
	p.chooses("My recovery sheet")
	p.sees("", "Line 4")
	p.send(strings.Join(lines, "\r"))
	p.sees("6-stolen", "Was the old computer stolen?")
	p.chooses("No")
	p.sees("", "Put your files back now?")
	p.chooses("Put my files back")
	p.sees("", "Your files are back")
	if got := replacement.Read("letter"); got != "Dear Ben\n" {
		t.Errorf("the letter contains %q", got)
	}
}
