//go:build linux

package chaos

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/vault/client"
	"coffer/vault/protocol"
	"coffer/vault/vaulttest"
)

// operator is a vault that is operated with coffer-vault alone. Its servers include the former ones.
type operator struct {
	*vault
	admin   *testuser.Machine
	program string
	app     ed25519.PrivateKey
	group   string
}

func newOperator(t *testing.T) *operator {
	need.Namespaces(t)
	need.SoftHSM(t)
	need.Programs(t, "ip")
	c := &operator{vault: &vault{t: t, dir: t.TempDir()}, admin: testuser.New(t), program: testuser.Program(t, "coffer-vault")}
	_, c.app, _ = ed25519.GenerateKey(nil)

	c.cluster(0, "✓ A new password needs 2 of the 3 servers", c.launch("a")+c.launch("b")+c.launch("c"), "create")
	c.group = c.cluster(0, "coffer-group-1.", "", "group")
	return c
}

// newMachine returns a machine that is ready to run a server.
func (o *operator) newMachine(name string) *Server {
	s := NewServer(o.t, name, len(o.servers)+1)
	s.Program = []string{
		o.program, "up", "--foreground", "--dir", s.Dir(), "--address", s.Address, "--metrics", s.Address + ":9470",
		"--app", protocol.Public(o.app).String(), "--max-accounts", "10",
	}
	o.servers = append(o.servers, s)
	o.peers = append(o.peers, &vaulttest.Peer{Address: s.Address})
	return s
}

// serverLine waits for a server, and returns its line for the cluster commands.
func (o *operator) serverLine(s *Server) string {
	var output string
	testuser.Eventually(o.t, "the server "+s.Name, func() bool {
		var status int
		output, _, status = s.inside.Run(o.program, "up", "--dir", s.Dir())
		return status == 0
	})
	lines := strings.Split(strings.TrimSpace(output), "\n")

	// A peer learns the key of its server at the first request, so that must not be a concurrent one.
	peer := o.peers[slices.Index(o.servers, s)]
	o.must("", peer.Identify(o.t.Context()))
	return s.Name + lines[len(lines)-1] + "\n"
}

func (o *operator) launch(name string) string {
	s := o.newMachine(name)
	s.Start()
	return o.serverLine(s)
}

func (o *operator) run(m *testuser.Machine, status int, want, input string, args ...string) string {
	o.t.Helper()
	out, errOut, got := m.Pipe(input, o.program, args...)
	if got != status || !strings.Contains(errOut+out, want) {
		o.t.Fatalf("%q ends with %d and prints\n%s%s\nwant %d and %q", args, got, errOut, out, status, want)
	}
	return out
}

func (o *operator) cluster(status int, want, input string, args ...string) string {
	o.t.Helper()
	return o.run(o.admin, status, want, input, slices.Concat([]string{"cluster"}, args, []string{"--keys", "keys"})...)
}

func (o *operator) on(s *Server, status int, want string, args ...string) {
	o.t.Helper()
	o.run(s.inside, status, want, "", append(args, "--dir", s.Dir())...)
}

func (o *operator) wantMetric(s *Server, line string) {
	o.t.Helper()
	response, err := http.Get("http://" + s.Address + ":9470/metrics")
	o.must("", err)
	defer response.Body.Close()
	if text, err := io.ReadAll(response.Body); err != nil || !strings.Contains(string(text), "\n"+line+"\n") {
		o.t.Errorf("the metrics of %s lack %q: %v", s.Name, line, err)
	}
}

func (o *operator) ticket(_ context.Context, vault protocol.VaultID, owner protocol.PublicKey) ([]byte, error) {
	return protocol.NewTicket(o.app, vault, owner), nil
}

func (o *operator) signUp(name string, key [32]byte) (phone *client.Client, card client.Card) {
	phone = &client.Client{Path: filepath.Join(o.dir, name), Keys: [][32]byte{key}, Ticket: o.ticket}
	o.must("", phone.JoinGroup(o.group))
	testuser.Retry(o.t, name+" signs up", func() error {
		r, err := phone.Register(o.t.Context(), "right", client.RequireSpare)
		if err == nil {
			card = r.Card
		}
		return err
	})
	return phone, card
}

// recover types the right password on a new phone that is lost again before it can renew anything. For that, it gets
// no ticket, so each call uses up a try.
func (o *operator) recover(card client.Card) (err error) {
	pinned := func(protocol.VaultID) (*protocol.Group, error) { return protocol.ParseGroup(o.group) }
	testuser.Retry(o.t, "the vault answers", func() error {
		var recovery *client.Recovery
		if recovery, err = client.FindInApp(o.t.Context(), card, nil, pinned); err != nil {
			return err
		}
		if _, err = recovery.Try(o.t.Context(), "right"); errors.As(err, new(*client.QuorumError)) {
			return err
		}
		return nil
	})
	return err
}

// TestRollingReplacement replaces, moves and retires servers while one user is dormant and an attacker attacks another one.
// No step strands the dormant user until the operator has confirmed it, and no step gives the attacker more guesses.
func TestRollingReplacement(t *testing.T) {
	need.Slow(t)
	c := newOperator(t)
	a, oldB, oldC := c.servers[0], c.servers[1], c.servers[2]
	_, dormant := c.signUp("dormant", [32]byte{1})
	active, card := c.signUp("active", [32]byte{2})
	c.card = card
	renew := func() {
		testuser.Retry(t, "the active user renews", func() error {
			report, err := active.Check(t.Context())
			if err == nil && report.Password.Working < 3 {
				return fmt.Errorf("%+v", report.Password)
			}
			return err
		})
	}
	guesses := 0
	attack := func(n int) {
		th := c.stealCard()
		testuser.Retry(t, "the thief guesses", func() error {
			if th.guess(t.Context(), n); th.usefulGuesses(0) < min(n, protocol.GuessBudget-guesses) {
				return errors.New("too few answers")
			}
			return nil
		})
		guesses += th.usefulGuesses(0)
	}
	attack(3)

	// The first replacement uses up the spare, and says so.
	c.cluster(0, "○ Still depending on a former server: 2 passwords.", c.launch("c"), "replace")
	renew()
	attack(3)
	c.wantMetric(a, "coffer_vault_passwords_on_former_servers 1")
	c.wantMetric(a, "coffer_vault_passwords_without_spare 1")
	c.on(a, 0, "○ Still depending on a former server: 1 password.", "status")
	c.on(oldC, 1, "still holds a share of 1 password", "down", "--yes")
	c.wantMetric(oldC, "coffer_vault_dependents 1")
	if status := c.cluster(0, "loss of another server: 1 password.", "", "status"); strings.Contains(status, "✓") {
		t.Errorf("the status reports success:\n%s", status)
	}
	c.must("", c.recover(dormant))

	// The second one is refused. Moving that server to another machine and address strands nobody.
	newB := c.launch("b")
	c.cluster(1, "would strand at least 1 password", newB, "replace")
	movedB := c.newMachine("b")
	archive := c.run(oldB.inside, 0, "This server is disabled", "", "export", "--dir", oldB.Dir())
	c.run(movedB.inside, 0, "✓", archive, "import", "--dir", movedB.Dir())
	c.on(oldB, 1, "was exported", "up", "--foreground")
	movedB.Start()
	c.serverLine(movedB)
	c.must("", c.recover(dormant))
	attack(25)
	mostGuesses["a rolling replacement and a move"] = guesses
	if guesses != protocol.GuessBudget {
		t.Errorf("the attacker got %d guesses", guesses)
	}
	c.must("", active.Delete(t.Context()))

	// Only a confirmed number gives the dormant user up.
	c.on(oldC, 0, "✓", "down", "--yes", "--abandon", "1")
	c.cluster(0, "○ Stranded on too few servers: 1 password.", newB, "replace", "--abandon", "1")
	c.wantMetric(a, "coffer_vault_passwords_stranded 1")
	if err := c.recover(dormant); !errors.Is(err, client.ErrKeyLost) {
		t.Errorf("the abandoned password: %v", err)
	}
}
