package e2e

import (
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"coffer/internal/testuser"
)

// vault is three friends. Each has a laptop, and a server with a SoftHSM token.
type vault struct {
	m       *machine // runs the servers
	dir     string   // data of all servers
	metrics []string
	servers []*testuser.Process
	laptops []*machine
}

func newVault(t *testing.T) *vault {
	m := newMachine(t, "GOTRACEBACK=crash")
	return &vault{m: m, dir: m.Path("servers")}
}

// up starts a new server, and returns its line.
func (v *vault) up(name string) (line string) {
	t := v.m.T
	t.Helper()
	dir, metrics := filepath.Join(v.dir, strconv.Itoa(len(v.servers))), testuser.FreeAddress(t)
	v.metrics = append(v.metrics, metrics)
	v.servers = append(v.servers, v.m.Start("coffer-vault", "up", "--foreground", "--dir", dir, "--listen", testuser.FreeAddress(t), "--name", name, "--metrics", metrics))
	testuser.Eventually(t, name+"'s server", func() bool {
		out, _, code := v.m.Run("coffer-vault", "up", "--dir", dir)
		line = lastLine(out)
		return code == 0
	})
	return line
}

func lastLine(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.TrimSpace(lines[len(lines)-1])
}

func startVault(t *testing.T) *vault {
	t.Helper()
	v := newVault(t)
	for i, name := range []string{"Anna", "Ben", "Cleo"} {
		m := newMachine(t)
		m.Must("coffer", "setup", "--yes", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key"))
		lines := []string{v.up(name)}
		if i > 0 {
			lines = []string{v.invite(name), lines[0]}
		}
		for _, line := range lines {
			if out, errOut, code := m.Pipe(line, "coffer", "friends", "join"); code != 0 {
				t.Fatalf("joining: %s%s", out, errOut)
			}
		}
		v.laptops = append(v.laptops, m)
	}
	testuser.Eventually(t, "Anna's laptop reaches all servers", func() bool {
		out := v.laptops[0].Must("coffer", "friends", "--json")
		return strings.Count(out, `"answers": true`) == 3
	})
	return v
}

func (v *vault) invite(person string) string {
	v.m.T.Helper()
	return lastLine(v.laptops[0].Must("coffer", "friends", "invite", person))
}

// TestFamily types the screens of docs/VAULT.md: three friends make a vault. Then a server dies, a house burns down,
// and a friend leaves.
func TestFamily(t *testing.T) {
	t.Parallel()
	v := newVault(t)
	// A dialogue consists of a text that coffer prints, and the answer to it. The last text has no answer.
	talk := func(m *machine, command string, dialogue ...string) string {
		t.Helper()
		s := m.Types("coffer", strings.Fields(command)...)
		for ; len(dialogue) > 1; dialogue = dialogue[2:] {
			s.Sees(dialogue[0])
			s.Types(dialogue[1])
		}
		s.Sees(dialogue[0])
		s.Ends(0)
		return s.Text()
	}
	says := func(m *machine, want string) {
		t.Helper()
		var out string
		defer func() { t.Log(out) }()
		testuser.Eventually(t, want, func() bool {
			out = m.Must("coffer", "friends")
			return strings.Contains(out, want)
		})
	}
	const password, join = "correct-horse-and-a-stapler", "Line from a friend, or from your own server: "
	anna, ben, cleo, disk := newMachine(t), newMachine(t), newMachine(t), t.TempDir()
	setUp := func(m *machine, target, line, greeting string) {
		t.Helper()
		m.Write("files/letter", "Dear Anna")
		out := talk(m, "setup --folder "+m.Path("files")+" --target "+target, "Line from a friend, or from your own server (Enter: none): ", line,
			"New password: ", password, "Again: ", password, "[Y/n] ", "n", "Your card: ")
		if !strings.Contains(out, greeting) || !strings.Contains(out, "So use these six words: ") {
			t.Errorf("setup prints:\n%s", out)
		}
	}
	setUp(anna, t.TempDir(), v.up("Anna"), "✓ Your server protects your password. But a thief of this server can try passwords without a limit.")
	line := lastLine(talk(anna, "friends invite Ben", "How do friends reach your server? A name, or your router's public address: ", "", "Send Ben this line"))
	setUp(ben, disk, line, "✓ Hello Ben. Anna's server protects your password. For now, Anna could guess it.")
	talk(ben, "friends join", join, v.up("Ben"), "✓ Your server is ready. It takes part when a third friend has one")
	setUp(cleo, t.TempDir(), lastLine(anna.Must("coffer", "friends", "invite", "Cleo")), "✓ Hello Cleo.")
	talk(cleo, "friends join", join, v.up("Cleo"), "✓ Your server is ready.")
	const three = "✓ Anna, Ben and Cleo protect your password. Two of them together could guess it. One of them cannot. One server may fail."
	for _, m := range []*machine{anna, ben, cleo} {
		says(m, three)
	}

	ben.Must("coffer", "backup")
	_, card, _ := strings.Cut(strings.TrimSpace(ben.Must("coffer", "password", "--card")), ",")
	v.servers[1].Kill() // a fire takes Ben's server and laptop
	says(anna, "! Ben's server does not answer. Until it is back, no other server may fail.\n  Call Ben.")
	address, _, _ := strings.Cut(line, " ") // he calls Anna
	ben = newMachine(t)
	talk(ben, "recover", "paper key: ", address+" "+strings.Fields(card)[1], "tries left): ", password, "press Enter: ", "", "[Y/n] ", "", "✓ Your files are back.")
	talk(ben, "friends join", join, v.up("Ben"), "✓ This server replaces your old one.")
	says(ben, three)

	talk(anna, "friends remove cleo", "✓ You have voted to remove Cleo. This takes 2 of the 3 friends.")
	says(ben, "! Anna wants to remove Cleo.\n  Do you, too? coffer friends remove Cleo")
	talk(ben, "friends remove Cleo", "✓ Cleo is removed.")
	says(anna, "✓ Anna and Ben protect your password. Two of them together could guess it. One of them cannot. No server may fail.")
}
