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

func TestDeletionNeedsTick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := ask.Decision{Title: "Delete them?", Accept: "Delete permanently", Decline: "Keep my backups", Deletion: &ask.Deletion{
			Losses: []ask.Loss{{Title: "You lose 2 files", Count: 2, Examples: []ask.File{{Path: "/photos/cat.jpg"}}, Permanent: true}},
		}}
		_, u := runStandalone(t, StandaloneConfig{Flow: func(ctx context.Context, f ask.Frontend) error {
			accepted, err := ask.Decide(ctx, f, d)
			f.Tell(ask.Message{Tone: ask.Done, Text: fmt.Sprint("Deleted: ", accepted)})
			return err
		}})
		u.sees("You lose 2 files", "cat.jpg")
		if primary := u.find(`primary"[^>]*>([^<]+)`); primary != d.Decline || strings.Count(u.page, "primary") != 1 {
			t.Errorf("the suggestion is %q in\n%s", primary, u.page)
		}

		u.answer(ask.Accepted)
		u.sees("Delete them?", "tick the box")
		u.post("/flow", "value", ask.Declined, "sure", "1")
		u.sees("Deleted: false")

		u.post("/flow/again")
		u.post("/flow", "value", ask.Accepted, "sure", "1")
		u.sees("Deleted: true")
	})
}

func TestPlain(t *testing.T) {
	for text, want := range map[string]string{
		"Remove ~/Pictures/2019 from the backups": "Remove Pictures/2019 from the backups",
		"Delete 2 backups of ~, from today":       "Delete 2 backups of Home, from today",
		"~/a and ~":                               "a and Home",
		`Before "a\"b": "rm \" ~/x"`:              `Before "a\"b": "rm \" ~/x"`,
		`This machine's "this machine"`:           `This computer's "this machine"`,
		"~anna and notes.txt~ stay":               "~anna and notes.txt~ stay",
	} {
		if got := plain(text); got != want {
			t.Errorf("%q becomes %q, want %q", text, got, want)
		}
	}
}

// plugInFor returns a disk that the user of a [computer] may write to.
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
	c := newComputer(t)
	c.Sh(`mkdir -p "Pictures/Summer 2023" Pictures/Garden Documents; echo "Dear Anna" >Documents/letter
		for n in $(seq 40 45); do head -c 900K /dev/urandom >"Pictures/Summer 2023/IMG_20$n.jpg"; done
		for n in $(seq 10 29); do head -c 500K /dev/urandom >"Pictures/Garden/IMG_31$n.jpg"; done`)
	c.Must("coffer", "setup", "--yes", "--target", full.Path, "--paper-key", filepath.Join(full.Path, "key"))
	c.Sh(`coffer backup; rm -r "Pictures/Summer 2023"; coffer backup`)
	c.Sh("cat /dev/zero >" + full.Path + "/other || head -c 4M /dev/urandom >Documents/scan; ! coffer backup")

	p := newPerson(t, b, "room")
	link, _ := c.open()
	p.visit(link)
	p.sees("", "Make room")
	p.chooses("Make room")
	p.sees("1-choices", "Or delete backups that coffer would keep")
	p.sees("", "Everything else, ")
	p.chooses("Remove Pictures")
	p.sees("2-leave-out", "out of future backups")
	p.chooses("Leave it out")
	p.sees("3-deletion", "You lose 6 files that this computer no longer has")
	if thumbnail := p.value(`document.querySelector(".loss img").src`); !strings.Contains(thumbnail, "at=") {
		t.Errorf("%s cannot show a deleted photo", thumbnail)
	}
	p.send("")
	p.sees("", "Or delete backups that coffer would keep")

	p.clicks = 1 // "Make room" on the overview
	p.takesSuggestion("Move to a bigger disk")
	p.sees("4-disks", "Where should the backups go?")
	p.takesSuggestion("Bigger")
	p.sees("", "your backups have moved")
	p.chooses("Not now")
	p.sees("5-moved", "with all old versions")
	p.takesSuggestion("Show my backups")
	p.needed("a full disk", 5)
	c.Sh(`coffer restore "Pictures/Summer 2023"; test -s "Pictures/Summer 2023/IMG_2045.jpg"`)
}

// A password adds three clicks to the setup, and no printout.
func TestSetupWithPasswordInChromium(t *testing.T) {
	b := newTab(t)
	b.expectErrors()
	plugInFor(t, testuser.PlugIn, "Backup")
	c := newComputer(t)
	invitation := testvault.New(t, 1).Invite()

	p := newPerson(t, b, "password")
	link, _ := c.open()
	p.visit(link)
	p.sees("", "Welcome to coffer")
	p.takesSuggestion("Back up this computer")
	p.sees("", "What should coffer back up?")
	p.takesSuggestion("All my files")
	p.sees("", "Where should the backups go?")
	p.chooses("Backup")
	p.sees("", "Make your recovery sheet")
	p.chooses("Add a password")
	p.sees("1-invitation", "Enter your invitation")
	p.send(invitation)
	p.sees("2-choose", "Choose a password")
	password := p.value(`document.querySelector(".secret code").textContent`)
	p.goTo("New password")
	p.send(password + "\r" + password)
	p.sees("", "If you ever forget your password")
	p.takesSuggestion("Print it")
	p.sees("", "Print the sheet")
	lines, number := readSheet(t, p.download(".paper"))
	p.goTo("Line 3")
	p.send(lines[2] + "\r" + number)
	p.sees("", "Everything is backed up")
	p.needed("the setup with a password", 6+3)
}

// The owner of a server invites someone, who can then set a password. A guest is told whom to ask.
func TestInviteInService(t *testing.T) {
	need.Slow(t)
	joins := func(u *remoteUser, line string) {
		u.starts("friends join")
		u.answers(line)
		password := u.find(`Six words</dt><dd><code>([^<]+)`)
		u.answers(password, password)
		u.sees("Your password is ready")
	}
	c, anna := runningService(t)
	joins(anna, testvault.New(t, 0).NewServer().Pairing().String())

	anna.starts("friends invite")
	anna.answers("Ben")
	anna.sees("How does Ben reach your server?")
	anna.answers("not an address")
	anna.sees("How does Ben reach your server?", "aria-invalid")
	anna.answers("")
	invitation := anna.find(`Invitation</dt><dd><code>([^<]+)`)
	code := invitation[strings.LastIndex(invitation, " ")+1:]
	anna.answers()
	anna.sees("<h1>Ben is invited", "!"+code)
	if log := c.Read(".service.log"); strings.Contains(log, code) {
		t.Errorf("the log contains the invitation:\n%s", log)
	}
	c.stopService()

	_, ben := runningService(t)
	joins(ben, invitation)
	ben.starts("friends invite")
	ben.sees("Only someone with a coffer server can invite people")
}
