package web

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"coffer/internal/ask"
	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

func TestDeletionNeedsCheckbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := ask.Decision{Title: "Delete them?", Accept: "Delete permanently", Decline: "Keep my backups", Deletion: &ask.Deletion{
			Losses: []ask.Loss{{Title: "You lose 2 files", Count: 2, Examples: []ask.File{{Path: "/photos/cat.jpg"}}, Permanent: true}},
		}}
		_, u := runStandalone(t, StandaloneConfig{Flow: func(ctx context.Context, f ask.Frontend) error {
			accepted, err := ask.Decide(ctx, f, d)
			f.Tell(ask.Message{Tone: ask.Done, Text: fmt.Sprint("Deleted: ", accepted)})
			return err
		}})
		u.checkText("You lose 2 files", "cat.jpg")
		if primary := u.find(`primary"[^>]*>([^<]+)`); primary != d.Decline || strings.Count(u.page, "primary") != 1 {
			t.Errorf("the suggestion is %q in\n%s", primary, u.page)
		}

		u.answer(ask.Accepted)
		u.checkText("Delete them?", "tick the box")
		u.post("/flow", "value", ask.Declined, "sure", "1")
		u.checkText("Deleted: false")

		u.post("/flow/again")
		u.post("/flow", "value", ask.Accepted, "sure", "1")
		u.checkText("Deleted: true")
	})
}

func TestPlainWords(t *testing.T) {
	for text, want := range map[string]string{
		"Remove ~/Pictures/2019 from the backups": "Remove Pictures/2019 from the backups",
		"Delete 2 backups of ~, from today":       "Delete 2 backups of Home, from today",
		"~/a and ~":                               "a and Home",
		`Before "a\"b": "rm \" ~/x"`:              `Before "a\"b": "rm \" ~/x"`,
		"~anna and notes.txt~ stay":               "~anna and notes.txt~ stay",
	} {
		if got := plainWords(text); got != want {
			t.Errorf("%q becomes %q, want %q", text, got, want)
		}
	}
}

// plugInFor returns a disk that the user of a [machine] may write to.
func plugInFor(t *testing.T, plugIn func(testing.TB, string) *testuser.Disk, label string) *testuser.Disk {
	d := plugIn(t, label)
	testuser.New(t).Sh(fmt.Sprintf("chown %s %s; chmod 755 %s", nobody, d.Path, filepath.Dir(d.Path)))
	return d
}

// On a full disk, Enter deletes nothing, and the suggestions lead to a bigger disk.
func TestMakeRoomInChromium(t *testing.T) {
	b := newTab(t)
	b.expectErrors()
	full := plugInFor(t, testuser.PlugIn, "Elements")
	plugInFor(t, testuser.PlugInAnother, "Bigger")
	c := newTestMachine(t)
	c.Sh(`mkdir -p .cache "Pictures/Summer 2023" Pictures/Garden Documents; echo "Dear Anna" >Documents/letter
		for n in $(seq 40 45); do head -c 900K /dev/urandom >"Pictures/Summer 2023/IMG_20$n.jpg"; done
		for n in $(seq 10 29); do head -c 500K /dev/urandom >"Pictures/Garden/IMG_31$n.jpg"; done`)
	c.Must("coffer", "setup", "--yes", "--target", full.Path, "--paper-key", c.Path(".cache/key"))
	c.Sh(`coffer backup; rm -r "Pictures/Summer 2023"; coffer backup`)
	c.Sh("cat /dev/zero >" + full.Path + "/other || head -c 4M /dev/urandom >Documents/scan; ! coffer backup")

	p := newKeyboardUser(t, b, "room")
	link, _ := c.open()
	p.navigate(link)
	p.waitForScreen("", "Make room")
	p.choose("Make room")
	p.waitForScreen("1-choices", "Or delete backups that coffer would keep")
	p.waitForScreen("", "Everything else, ")
	p.choose("Remove Pictures")
	p.waitForScreen("2-exclude", "from future backups")
	p.choose("Exclude it")
	p.waitForScreen("3-deletion", "You lose 6 files that this computer no longer has")
	if thumbnail := p.value(`document.querySelector(".loss img").src`); !strings.Contains(thumbnail, "at=") {
		t.Errorf("%s cannot show a deleted photo", thumbnail)
	}
	p.send("")
	p.waitForScreen("", "Or delete backups that coffer would keep")

	p.clicks = 1 // "Make room" on the overview
	p.takeSuggestion("Move to a bigger disk")
	p.waitForScreen("4-disks", "Where should the backups go?")
	p.takeSuggestion("Bigger")
	p.waitForScreen("", "your backups have moved")
	p.choose("Not now")
	p.waitForScreen("5-moved", "with all old versions")
	p.takeSuggestion("Show my backups")
	p.checkClicks("a full disk", 5)
	c.Sh(`coffer restore "Pictures/Summer 2023"; test -s "Pictures/Summer 2023/IMG_2045.jpg"`)
}

// A password adds three clicks to the setup, and no printout.
func TestSetupWithPasswordInChromium(t *testing.T) {
	b := newTab(t)
	b.expectErrors()
	plugInFor(t, testuser.PlugIn, "Backup")
	c := newTestMachine(t)
	invitation := testvault.New(t, 1).Invite()

	p := newKeyboardUser(t, b, "password")
	link, _ := c.open()
	p.navigate(link)
	p.waitForScreen("", "Welcome to coffer")
	p.takeSuggestion("Back up this computer")
	p.waitForScreen("", "What should coffer back up?")
	p.takeSuggestion("All my files")
	p.waitForScreen("", "Where should the backups go?")
	p.choose("Backup")
	p.waitForScreen("", "Make your recovery sheet")
	p.choose("Add a password")
	p.waitForScreen("1-invitation", "Enter your invitation")
	p.send(invitation)
	p.waitForScreen("2-choose", "Choose a password")
	password := p.value(`document.querySelector(".secret code").textContent`)
	p.goTo("New password")
	p.send(password + "\r" + password)
	p.waitForScreen("", "If you ever forget your password")
	p.takeSuggestion("Print it")
	p.waitForScreen("", "Print the sheet")
	lines, number := readSheet(t, p.download(".paper"))
	p.goTo("Line 3")
	p.send(lines[2] + "\r" + number)
	p.waitForScreen("", "Everything is backed up")
	p.checkClicks("the setup with a password", 6+3)
}

// The owner of a server invites someone, who can then set a password. A guest is not offered that.
func TestInviteInService(t *testing.T) {
	need.Slow(t)
	joins := func(u *remoteUser, line string) {
		u.startFlow("friends join")
		u.answerWith(line)
		password := u.find(`Six words</dt><dd><code>([^<]+)`)
		u.answerWith(password, password)
		u.checkText("Your password is ready")
	}
	c, anna := runningServiceWithDisk(t)
	joins(anna, testvault.New(t, 0).NewServer().Pairing().String())

	anna.waitForText("/password", "Invite someone")
	anna.checkText("Your server", "can try to guess it without a limit")
	anna.startFlow("friends invite")
	anna.answerWith("Ben")
	anna.checkText("How does Ben reach your server?")
	anna.answerWith("not an address")
	anna.checkText("How does Ben reach your server?", "aria-invalid")
	anna.answerWith("")
	invitation := anna.find(`Invitation</dt><dd><code>([^<]+)`)
	code := invitation[strings.LastIndex(invitation, " ")+1:]
	anna.answerWith()
	anna.checkText("<h1>Ben is invited", "!"+code)
	if log := c.Read(".service.log"); strings.Contains(log, code) {
		t.Errorf("the log contains the invitation:\n%s", log)
	}
	c.stopService()

	_, ben := runningServiceWithDisk(t)
	joins(ben, invitation)
	ben.waitForText("/password", "Answered")
	ben.checkText("!Invite someone")
	ben.startFlow("friends invite")
	ben.checkText("Only someone with a coffer server can invite people")
}
