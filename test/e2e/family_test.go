//go:build exhaustive

package e2e

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"coffer/test/testuser"
)

// home is a friend's home: a server and a laptop behind a router with NAT, and a USB disk.
type home struct {
	t          *testing.T
	name       string
	router     *testuser.Machine
	address    string // of the router on the internet
	pi, laptop *systemdMachine
	user       *machine // on the laptop
	disk       string
	card       string // as it was printed on the first day
	screen     string // what "coffer friends" has printed last
}

// newNetwork returns a machine with the bridge "lan".
func newNetwork(t *testing.T) *testuser.Machine {
	m := testuser.Network(t)
	m.Sh("ip link add lan up address 02:00:00:00:00:01 type bridge") // otherwise, its address changes with its cables
	return m
}

// cable connects the interface eth0 of a machine to the bridge of hub.
func cable(hub, m *testuser.Machine) {
	hub.Sh("ip link add to" + m.PID + " up master lan type veth peer name eth0 netns " + m.PID)
}

// newHome builds a home whose router forwards the port of the server. All homes use the same private addresses.
func newHome(t *testing.T, internet *testuser.Machine, name, address string) *home {
	router := newNetwork(t)
	cable(internet, router)
	router.Sh(`ip addr add 192.168.1.1/24 dev lan; echo 1 >/proc/sys/net/ipv4/ip_forward
		iptables -t nat -A POSTROUTING -o eth0 -j MASQUERADE
		iptables -t nat -A PREROUTING -i eth0 -m addrtype --dst-type LOCAL -p tcp --dport 8470 -j DNAT --to 192.168.1.20`)
	h := &home{t: t, name: name, router: router, disk: router.Loop("256M", "mkfs.ext4 -q -L Backup -E root_owner=4711:4711")}
	h.changeAddress(address)
	h.newLaptop()
	return h
}

// changeAddress gives the router another address. Its connections break.
func (h *home) changeAddress(address string) {
	h.address = address
	h.router.Sh("ip addr flush eth0; ip link set eth0 up; ip addr add " + address + "/24 dev eth0")
}

// destroy destroys a machine.
func (h *home) destroy(b *systemdMachine) {
	h.router.Run("ip", "link", "del", "to"+b.PID) // open connections would keep its network alive
	b.powerOff()
}

// replace replaces a machine, if there is one, with a new one. host is the last number of its address.
func (h *home) replace(old *systemdMachine, program, host string) *systemdMachine {
	if old != nil {
		h.destroy(old)
	}
	b := boot(h.t, program)
	cable(h.router, b.Machine)
	// It gets the hardware address of the old machine, because the others remember that address.
	b.Sh("ip link set eth0 up address 02:00:00:00:00:" + host + "; ip addr add 192.168.1." + host + "/24 dev eth0")
	b.Sh("ip route add default via 192.168.1.1; hostname " + h.name)
	return b
}

// newLaptop replaces the laptop with an empty one, and plugs the disk in.
func (h *home) newLaptop() {
	h.laptop = h.replace(h.laptop, "coffer", "30")
	h.user = h.laptop.login(h.name)
	h.laptop.addDevice(h.disk)
	h.laptop.Must("mount", "--mkdir", h.disk, "/media/"+h.name+"/Backup")
}

// newServer replaces the server with an empty one, and returns its line.
func (h *home) newServer() string {
	h.pi = h.replace(h.pi, "coffer-vault", "20")
	for _, m := range []*testuser.Machine{h.router, h.laptop.Machine} {
		m.Sh("ip neigh flush all") // they may have just given up on this address
	}
	out := h.pi.Must("coffer-vault", "up")
	fmt.Fprintf(h.t.Output(), "%s-pi$ sudo coffer-vault up\n%s\n", h.name, out)
	return lastLine(out)
}

// converse runs coffer on the laptop, answers its questions as [testuser.Terminal.Converse] does, and returns the screen.
func (h *home) converse(command string, dialogue ...string) string {
	h.t.Helper()
	return h.finish(command, h.user.StartTerminal("coffer", strings.Fields(command)...).Converse(dialogue...))
}

// finish waits for the end of a command, and returns the screen. The family keeps the cards of the first day.
func (h *home) finish(command string, s *testuser.Terminal) string {
	h.t.Helper()
	s.PostponeSheets()
	s.ExpectExit(0)
	fmt.Fprintf(h.t.Output(), "%s-laptop$ coffer %s\n%s\n", h.name, command, s.Text())
	return s.Text()
}

// waitForFriends waits until "coffer friends" says want. The service does the same check every hour.
func (h *home) waitForFriends(want string) {
	h.t.Helper()
	testuser.Eventually(h.t, h.name+"'s screen "+want, func() bool {
		out, errOut, _ := h.user.Run("coffer", "friends")
		if out += errOut; out != h.screen {
			fmt.Fprintf(h.t.Output(), "%s-laptop$ coffer friends\n%s\n", h.name, out)
		}
		h.screen = out
		return testuser.Contains(out, want)
	})
}

// confirm calls a person who has a server, and types the code that this person's laptop shows. Then coffer says next.
func (h *home) confirm(name string, person *home, next string) {
	h.t.Helper()
	h.waitForFriends("! " + name + " has a server.\n" +
		"Call " + name + " and ask for the confirmation code: coffer friends confirm " + name)
	person.waitForFriends(" and read out this confirmation code: ")
	code := friendCode.FindString(person.screen)
	screen := h.converse("friends confirm "+name, "or in person: ", code, "✓ You have voted for "+name+".")
	if !strings.Contains(screen, next) {
		h.t.Errorf("confirm does not say %q", next)
	}
}

const invitationPrompt = "Invitation or code: "

func (h *home) password() string { return h.name + "-walrus-pelican-lantern-otter-zebra" }

// setUp runs "coffer setup" with a line, and waits for the first backup.
func (h *home) setUp(line string, says ...string) {
	h.t.Helper()
	h.user.Sh("echo Dear diary >diary")
	s := h.user.StartTerminal("coffer", "setup").Converse("1  All my files", "1", "1  Backup", "1")
	s.SendLine(s.ExpectMatch(`(\d)  Add a password`)[1])
	s.Converse(invitationPrompt, line, "New password: ", h.password(), "Again: ", h.password())
	s.WriteSheet() // the key; the disk holds the card
	screen := h.finish("setup", s)
	for _, text := range says {
		if !strings.Contains(screen, text) {
			h.t.Errorf("setup does not say %q", text)
		}
	}
	h.card = regexp.MustCompile(`Your card: +(.*)`).FindStringSubmatch(h.user.Must("coffer", "password", "--card"))[1]
	h.user.waitForStatus("✓ Everything is backed up")
}

// mustRecover loses the laptop, and gets the files back on a new one. The dialogue leads to the question for the password.
func (h *home) mustRecover(dialogue ...string) {
	h.t.Helper()
	h.newLaptop()
	dialogue = append(dialogue, "(10 tries left): ", h.password(), "stolen?", "n", "2  No", "y", "✓ Your files are back.")
	h.converse("recover", dialogue...)
	h.user.Must("grep", "Dear diary", "diary")
}

// addressOf returns the address of a friend's server, as "coffer friends" shows it in this home.
func (h *home) addressOf(name string) string {
	h.t.Helper()
	h.waitForFriends(name + " … ✓")
	return regexp.MustCompile(`(?m)^  ` + name + ` +(\S+)`).FindStringSubmatch(h.screen)[1]
}

// TestFriendsVaultLifecycle lives through ten years of a vault, on booted machines with the packages. In the first
// three chapters, three people make a vault, and the founder recovers after a fire. There, they type only what coffer
// has told them. Later, they also know docs/how-to/run-a-vault.md. With -v, the test prints all screens.
func TestFriendsVaultLifecycle(t *testing.T) {
	t.Parallel()
	chapter := func(title string) { fmt.Fprintf(t.Output(), "### %s\n\n", title) }
	allSee := func(names string, homes ...*home) {
		t.Helper()
		for _, h := range homes {
			h.waitForFriends("✓ " + names + " protect your password. " +
				"Without your card, nobody can guess it, not even these servers together. One server may fail.")
		}
	}
	// A laptop renews its password by itself once a day, but the test cannot move the clocks.
	dayPasses := func(names string, homes ...*home) {
		t.Helper()
		for _, h := range homes {
			testuser.Retry(t, h.name+"'s renewal", func() error {
				h.waitForFriends("")
				if out, errOut, status := h.user.Run("coffer", "password", "--renew"); status != 0 {
					return errors.New(out + errOut)
				}
				if out := h.user.Must("coffer", "friends"); !strings.Contains(out, "One server may fail") {
					return errors.New(out)
				}
				return nil
			})
		}
		allSee(names, homes...)
	}
	internet := newNetwork(t)
	anna, ben, cleo := newHome(t, internet, "anna", "203.0.113.1"), newHome(t, internet, "ben", "203.0.113.2"), newHome(t, internet, "cleo", "203.0.113.3")

	chapter("From nothing to a vault with three passwords")
	anna.setUp(anna.newServer(), "✓ Your server protects your password.", "To invite one: coffer friends invite NAME")
	line := lastLine(anna.converse("friends invite Ben", "How do friends reach your server?…: ", anna.address,
		"Send Ben this invitation"))
	ben.setUp(line, "✓ Hello Ben. Anna's server protects your password.",
		"Enter its code later: coffer friends join")
	ben.converse("friends join", invitationPrompt, ben.newServer(),
		"It will join once Anna has the confirmation codes of two friends.")
	anna.confirm("Ben", ben, `a second friend. Invite one with "coffer friends invite NAME"`)
	cleo.setUp(lastLine(anna.converse("friends invite Cleo")), "✓ Hello Cleo.")
	cleo.converse("friends join", invitationPrompt, cleo.newServer(), "○ Your server is ready.")
	anna.confirm("Cleo", cleo, "coffer key print")
	allSee("Anna, Ben and Cleo", anna, ben, cleo)
	for _, h := range []*home{anna, ben, cleo} {
		h.pi.WaitForOutput(0, "server is running and counts guesses for 3 passwords", "coffer-vault", "status")
	}

	chapter("Each address changes, one after the other")
	for i, h := range []*home{anna, ben, cleo} {
		h.changeAddress(fmt.Sprint("203.0.113.1", i+1))
		allSee("Anna, Ben and Cleo", h, anna, ben, cleo)
	}
	if line = lastLine(anna.converse("friends invite Grandma")); strings.Contains(line, "203.0.113.1,") {
		t.Error("the line has the address that Anna has typed years ago")
	}

	chapter("A fire takes Anna's laptop and server. Her backups and the card of the first day were elsewhere")
	anna.user.Must("coffer", "pause")
	anna.laptop.Sh("find /media -name 'card.txt*' -print -delete | grep .") // so that coffer asks for the card
	anna.destroy(anna.pi)
	newCard := ben.addressOf("Cleo") + " " + strings.Fields(anna.card)[1]
	anna.mustRecover("How can you open", anna.card, "server responded at …\n"+`…ask a friend for those that "coffer friends"`, newCard)
	anna.waitForFriends("! Your server is offline.…\n…\n…a new server's pairing code, with: coffer friends join")
	anna.converse("friends join", invitationPrompt, anna.newServer(), "✓ This server replaces your old one.")
	dayPasses("Anna, Ben and Cleo", anna, ben, cleo)

	chapter("All addresses change at once")
	for i, h := range []*home{anna, ben, cleo} {
		h.changeAddress(fmt.Sprint("203.0.113.2", i+1))
	}
	ben.waitForFriends("If it has a new address, enter it with: coffer friends join")
	ben.converse("friends join", invitationPrompt, anna.address)
	cleo.converse("friends join", invitationPrompt, anna.address)
	allSee("Anna, Ben and Cleo", anna, ben, cleo)

	chapter("Ben's server dies")
	ben.destroy(ben.pi)
	anna.waitForFriends("! Ben's server is offline. Until it is back, no other server may fail.\nCall Ben.")
	ben.converse("friends join", invitationPrompt, ben.newServer(), "✓ This server replaces your old one.")
	dayPasses("Anna, Ben and Cleo", anna, ben, cleo)

	chapter("Cleo leaves, and Dora comes")
	dora := newHome(t, internet, "dora", "203.0.113.4")
	dora.setUp(lastLine(anna.converse("friends invite Dora")), "✓ Hello Dora.")
	dora.converse("friends join", invitationPrompt, dora.newServer(), "Your server also needs an invitation from Ben or Cleo.")
	dora.converse("friends join", invitationPrompt, lastLine(ben.converse("friends invite Dora")))
	anna.confirm("Dora", dora, "")
	ben.confirm("Dora", dora, "")
	anna.waitForFriends("")
	dayPasses("Anna, Ben, Cleo and Dora", ben, anna)
	anna.converse("friends remove Cleo", "✓ You have voted to remove Cleo. This takes 3 of the 4 friends.")
	ben.waitForFriends("! Anna wants to remove Cleo.\nDo you agree? coffer friends remove Cleo")
	ben.converse("friends remove Cleo")
	dora.converse("friends remove Cleo", "✓ Cleo is removed.")
	cleo.destroy(cleo.pi)
	cleo.destroy(cleo.laptop)
	dayPasses("Anna, Ben and Dora", anna, ben, dora)

	chapter("Ben loses his laptop. He has the disk and the password")
	ben.mustRecover("3  My password", "3")
	allSee("Anna, Ben and Dora", ben)

	chapter("All servers die")
	for _, h := range []*home{anna, ben, dora} {
		h.destroy(h.pi)
	}
	anna.waitForFriends("! Your password does not work now")
	for _, h := range []*home{anna, ben, dora} {
		// In a terminal, the last of them might be asked to move the password, depending on which servers have met.
		if out, errOut, _ := h.user.Pipe(h.newServer(), "coffer", "friends", "join"); !strings.Contains(out+errOut, "replaces your old one") {
			t.Fatalf("%s joins: %s%s", h.name, out, errOut)
		}
	}
	dayPasses("Anna, Ben and Dora", anna, ben, dora)
	dora.mustRecover("3  My password", "3")
}
