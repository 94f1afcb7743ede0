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

	second := newTestMachine(t)
	second.Sh(`echo "Dear Ben" >letter`)
	p := newKeyboardUser(t, b, "share")
	link, _ := second.open()
	p.navigate(link)
	p.waitForScreen("", "Welcome to coffer")
	p.choose("Back up this computer")
	p.waitForScreen("", "What should coffer back up?")
	p.choose("All my files")
	p.waitForScreen("", "Where should the backups go?")
	p.choose("Family")
	p.waitForScreen("1-taken", "This disk already has backups")
	p.choose("Back up this computer there")
	p.waitForScreen("", "Make your recovery sheet")
	p.choose("Print it")
	p.waitForScreen("", "Print the sheet")
	lines, number := readSheet(t, p.download(".paper"))
	p.goTo("Line 3")
	p.send(lines[2] + "\r" + number)
	p.waitForScreen("", "Everything is backed up")

	p.choose("Settings")
	p.waitForScreen("", "Add another place")
	p.choose("Family")
	p.waitForScreen("", "Move to a new disk")
	p.choose("Move")
	p.waitForScreen("3-where", "Where should the backups go?")
	p.wait(`![...document.querySelectorAll("button")].some((b) => b.innerText.includes("Family"))`)
	p.choose("Bigger")
	p.waitForScreen("4-sheet", "your backups have moved")
	p.choose("Not now")
	p.waitForScreen("5-moved", "with all old versions")
	second.stopService()
	small.Unplug()

	replacement := newTestMachine(t)
	link, _ = replacement.open()
	p.navigate(link)
	p.waitForScreen("", "Welcome to coffer")
	p.choose("Get my files back")
	p.waitForScreen("", "How can you open the backups?")
	p.choose("My recovery sheet")
	p.waitForScreen("", "Line 4")
	p.send(strings.Join(lines, "\r"))
	p.waitForScreen("6-stolen", "Was the old computer stolen?")
	p.choose("No")
	p.waitForScreen("", "Put your files back now?")
	p.choose("Put my files back")
	p.waitForScreen("", "Your files are back")
	if got := replacement.Read("letter"); got != "Dear Ben\n" {
		t.Errorf("the letter contains %q", got)
	}
}
