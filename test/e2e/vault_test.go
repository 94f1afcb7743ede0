package e2e

import (
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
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
	need.SoftHSM(t)
	m := newMachine(t, "GOTRACEBACK=crash")
	return &vault{m: m, dir: m.Path("servers")}
}

// up starts a new server, and returns its line.
func (v *vault) up(name string, flags ...string) (line string) {
	t := v.m.T
	t.Helper()
	dir, metrics := filepath.Join(v.dir, strconv.Itoa(len(v.servers))), testuser.FreeAddress(t)
	v.metrics = append(v.metrics, metrics)
	args := []string{"up", "--foreground", "--dir", dir, "--listen", testuser.FreeAddress(t), "--name", name}
	args = append(args, "--metrics", metrics)
	v.servers = append(v.servers, v.m.Start("coffer-vault", append(args, flags...)...))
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
	return startVaultWith(t, [3][]string{})
}

// startVaultWith passes more flags to each server.
func startVaultWith(t *testing.T, flags [3][]string) *vault {
	t.Helper()
	v := newVault(t)
	for i, name := range []string{"Anna", "Ben", "Cleo"} {
		m := newMachine(t)
		m.Must("coffer", "setup", "--yes", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key"))
		lines := []string{v.up(name, flags[i]...)}
		if i > 0 {
			lines = []string{v.invite(name), lines[0]}
		}
		for _, line := range lines {
			if out, errOut, code := m.Pipe(line, "coffer", "friends", "join"); code != 0 {
				t.Fatalf("joining: %s%s", out, errOut)
			}
		}
		if i > 0 {
			v.confirm(name, m)
		}
		v.laptops = append(v.laptops, m)
	}
	testuser.Eventually(t, "Anna's laptop reaches all servers", func() bool {
		out := v.laptops[0].Must("coffer", "friends", "--json")
		return strings.Count(out, `"online": true`) == 3
	})
	return v
}

func (v *vault) invite(person string) string {
	v.m.T.Helper()
	return lastLine(v.laptops[0].Must("coffer", "friends", "invite", person))
}

// confirm lets Anna type the code that a person's laptop shows.
func (v *vault) confirm(name string, laptop *machine) {
	v.m.T.Helper()
	code := friendCode.FindString(laptop.Must("coffer", "friends"))
	if out, errOut, status := v.laptops[0].Pipe(code, "coffer", "friends", "confirm", name); status != 0 {
		v.m.T.Fatalf("confirming %s: %s%s", name, out, errOut)
	}
}

var friendCode = regexp.MustCompile(`\b[0-9A-Z]{4}(-[0-9A-Z]{4}){3}\b`)
