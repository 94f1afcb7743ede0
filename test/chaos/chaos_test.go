//go:build linux

package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/vault/client"
	"coffer/vault/node"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
	"coffer/vault/vaulttest"
)

var rounds = flag.Int("rounds", 1, "how often TestFaults causes each fault")

func canIsolate() bool { return need.HasNamespaces() && need.Installed("ip") }

func TestMain(m *testing.M) {
	if dir := os.Getenv(hostileEnv); dir != "" {
		if err := hostileServer(context.Background(), dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		os.Exit(1)
	}
	if file := os.Getenv(attackEnv); file != "" {
		runAttacker(file)
	}

	protocol.CardMemory = 64
	client.Argon2Cost = ppss.Argon2Params{Time: 1, Memory: 64, Threads: 1}
	if !canIsolate() {
		// Each test says what is missing.
		os.Exit(m.Run())
	}

	status, done, err := Isolate()
	if err != nil {
		fmt.Fprintln(os.Stderr, "chaos:", err)
		os.Exit(1)
	}
	if !done {
		status = m.Run()
		printMostGuesses()
	}
	os.Exit(status)
}

// vault is a vault with its owner.
type vault struct {
	t       *testing.T
	dir     string
	servers []*Server
	laptops []*client.Client
	peers   []*vaulttest.Peer // of the servers
	client  *client.Client    // of the first friend
	card    protocol.Credential
}

var key = [32]byte{1}

// newVault forms a vault as people do, and sets the password "right".
func newVault(t *testing.T, names ...string) *vault {
	t.Helper()
	need.Namespaces(t)
	need.SoftHSM(t)
	need.Programs(t, "ip")
	v, program := &vault{t: t, dir: t.TempDir()}, testuser.Program(t, "coffer-vault")
	for i, name := range names {
		s := NewServer(t, name, i+1)
		s.Program = []string{program, "up", "--foreground", "--dir", s.Dir(), "--name", name}
		s.Start()
		s.inside.WaitForOutput(0, "ready", program, "up", "--dir", s.Dir())
		lines := strings.Split(strings.TrimSpace(s.inside.Must(program, "up", "--dir", s.Dir())), "\n")
		c := &client.Client{Path: filepath.Join(v.dir, name+".vault"), Keys: [][32]byte{{byte(i + 1)}}}
		if i > 0 {
			invitation, err := v.laptops[0].Invite(t.Context(), name, func() (string, error) { return "", nil })
			v.must("", err)
			_, err = c.Join(t.Context(), invitation.Credential, "", false)
			v.must("", err)
			code, err := c.FriendCode()
			v.must("", err)
			v.must(v.laptops[0].Confirm(t.Context(), name, code))
		}
		line, err := client.ParseCard(lines[len(lines)-1])
		v.must("", err)
		line.Address = s.Address // the server has no default route
		_, err = c.Join(t.Context(), line, "", false)
		p := &vaulttest.Peer{Address: s.Address}
		v.must("", errors.Join(err, call(t.Context(), p, protocol.PathGossip, &protocol.GossipRequest{}, new(protocol.GossipResponse))))
		v.servers, v.laptops, v.peers = append(v.servers, s), append(v.laptops, c), append(v.peers, p)
	}
	v.client = v.laptops[0]
	testuser.Retry(v.t, "the first friend sets a password", func() error {
		r, err := v.client.Register(t.Context(), "right", false)
		if err == nil {
			v.card = r.Card
		}
		return err
	})
	return v
}

func (v *vault) must(out string, err error) string {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
	return out
}

func (v *vault) start(servers ...*Server) {
	for _, s := range servers {
		s.Start()
	}
}

// mustRecover checks that the right password works.
func (v *vault) mustRecover(after string) {
	v.t.Helper()
	testuser.Retry(v.t, "the right password works after "+after, func() error {
		card := v.card
		for _, s := range v.servers { // the address of any server works
			card.Address = s.Address
			r, err := client.Find(v.t.Context(), card)
			if err != nil {
				continue
			}
			got, err := r.Try(v.t.Context(), "right")
			if err != nil {
				return err
			}
			if got.Key != key {
				v.t.Fatal("the vault returns another key")
			}
			return nil
		}
		return fmt.Errorf("no server answers")
	})
}

// attacker guesses with a copied card. It asks each server directly, and counts the guesses that servers answer.
type guesser struct {
	v        *vault
	servers  []*vaulttest.Peer
	card     protocol.Credential
	account  protocol.AccountID
	at       protocol.GuessScope
	guesses  []*protocol.Guess
	mu       sync.Mutex
	answered map[protocol.Element]map[string]bool // servers that answered a guess
	spent    bool                                 // a server has refused a guess because it knows of ten others
}

func (v *vault) stealCard() *guesser {
	v.t.Helper()
	th := &guesser{v: v, servers: v.peers, card: v.card, answered: make(map[protocol.Element]map[string]bool)}
	cardKey := protocol.CardKey(th.card.Code)
	testuser.Retry(v.t, "the thief reads the account", func() error {
		var c protocol.ReadResponse
		err := call(v.t.Context(), th.servers[0], protocol.PathRead, &protocol.ReadRequest{Card: protocol.Public(cardKey)}, &c)
		th.account, th.at = c.Owner.AccountID(), c.State.Numbers.Scope()
		return err
	})
	for range 25 {
		_, element := ppss.GenerateKey()
		th.guesses = append(th.guesses, protocol.NewGuess(cardKey, th.account, th.at, element))
	}
	return th
}

func call(ctx context.Context, s *vaulttest.Peer, path string, request, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	return s.Call(ctx, path, request, answer)
}

// guess sends the first n guesses to all servers at the same time. Repeated guesses count once.
func (g *guesser) guess(ctx context.Context, n int) {
	var all sync.WaitGroup
	for _, guess := range g.guesses[:n] {
		for _, s := range g.servers {
			all.Go(func() { g.send(ctx, s, guess) })
		}
	}
	all.Wait()
}

// exhaust guesses until the attacker has ten answers or no tries left, and then once more. Servers that have counted
// different guesses without the log may answer fewer than ten.
func (g *guesser) exhaust(during string) {
	g.v.t.Helper()
	testuser.Retry(g.v.t, "the thief uses up the tries during "+during, func() error {
		g.guess(g.v.t.Context(), len(g.guesses))
		if n := g.usefulGuesses(0); n < protocol.GuessBudget && (n == 0 || !g.spent) {
			return fmt.Errorf("it got %d guesses", n)
		}
		return nil
	})
	g.guess(g.v.t.Context(), len(g.guesses))
}

func (g *guesser) send(ctx context.Context, s *vaulttest.Peer, guess *protocol.Guess) {
	g.record(s, guess, call(ctx, s, protocol.PathGuess, guess, new(protocol.Evaluation)))
}

// record records the result of sending a guess to a server.
func (g *guesser) record(s *vaulttest.Peer, guess *protocol.Guess, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if refusal, ok := errors.AsType[*protocol.Refusal](err); ok && refusal.Reason == protocol.Spent {
		g.spent = true
	}
	if err != nil {
		return
	}

	if g.answered[guess.Element] == nil {
		g.answered[guess.Element] = make(map[string]bool)
	}
	g.answered[guess.Element][s.Address] = true
}

// usefulGuesses returns how many passwords the answers of three servers can test. Hostile servers answer everything. An attacker
// can blind one password differently for each server. So two guesses that only a single server has answered test a
// password, too, unless it is the same server.
func (g *guesser) usefulGuesses(hostile int) (passwords int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	singles, most := 0, 0
	singlesOf := make(map[string]int)
	for _, servers := range g.answered {
		if len(servers)+hostile >= 2 {
			passwords++
			continue
		}
		for s := range servers {
			singles++
			singlesOf[s]++
			most = max(most, singlesOf[s])
		}
	}
	return passwords + min(singles/2, singles-most)
}

// tally checks the limit of a scenario, and remembers the result for [printMostGuesses].
func tally(t *testing.T, scenario string, guesses, limit int) {
	t.Helper()
	mostGuesses[scenario] = max(mostGuesses[scenario], guesses)
	if guesses == 0 || guesses > limit {
		t.Errorf("%s: the attacker got %d guesses, want 1 to %d", scenario, guesses, limit)
	}
}

// mostGuesses contains the most guesses that an attacker has got, by scenario.
var mostGuesses = make(map[string]int)

func printMostGuesses() {
	for _, scenario := range slices.Sorted(maps.Keys(mostGuesses)) {
		fmt.Printf("the thief got at most %d guesses: %s\n", mostGuesses[scenario], scenario)
	}
}

// renewPassword sets the password again, with a new card, after an attacker has used up the tries.
func (v *vault) renewPassword(during string) {
	v.t.Helper()
	testuser.Retry(v.t, "the owner sets the password during "+during, func() error {
		r, err := v.client.Register(v.t.Context(), "right", true)
		if err == nil {
			v.card = r.Card
		}
		return err
	})
}

// TestFaults breaks an honest vault in every way while an attacker guesses. The attacker gets ten guesses at most. The
// owner can set and use the password whenever a majority is well.
func TestFaults(t *testing.T) {
	need.Slow(t)
	v := newVault(t, "Anna", "Ben", "Carla")
	a, b, c := v.servers[0], v.servers[1], v.servers[2]
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var free func() error
	faults := []struct {
		name       string
		limit      int  // of the attacker's guesses
		works      bool // the right password works during the fault
		begin, end func()
	}{
		{"the death of a server", 10, true, b.Kill, func() {}},
		{"the death of all servers", 10, false, func() { a.Kill(); b.Kill(); c.Kill() }, func() {}},
		{"the isolation of a server", 10, true, func() { must(c.SetDisconnected(true)) }, func() { must(c.SetDisconnected(false)) }},
		{"the isolation of all servers", 10, false, func() {
			for _, s := range v.servers {
				must(s.SetDisconnected(true))
			}
		}, func() {
			for _, s := range v.servers {
				must(s.SetDisconnected(false))
			}
		}},
		{"a full disk", 10, true, func() {
			var err error
			free, err = b.Fill()
			must(err)
		}, func() {
			b.Kill()
			must(free())
		}},
		// Until a server has read the log again, it counts as hostile.
		{"the restoration of an old disk", 20, false, func() {
			a.Kill()
			must(exec.Command("cp", "-a", a.Dir(), a.Dir()+".old").Run())
			v.start(a)
		}, func() {
			a.Kill()
			must(os.RemoveAll(a.Dir()))
			must(os.Rename(a.Dir()+".old", a.Dir()))
		}},
	}
	for range *rounds {
		for _, f := range faults {
			th := v.stealCard()
			th.guess(t.Context(), 3)
			ctx, stop := context.WithCancel(t.Context())
			var wg sync.WaitGroup
			wg.Go(func() {
				for ctx.Err() == nil {
					th.guess(ctx, len(th.guesses))
				}
			})
			f.begin()
			stop()
			wg.Wait()
			if f.works {
				th.exhaust(f.name)
				v.renewPassword(f.name)
				v.mustRecover(f.name)
			}
			f.end()
			v.start(v.servers...)
			if !f.works {
				th.exhaust("the recovery from " + f.name)
				v.renewPassword("the recovery from " + f.name)
			}
			v.mustRecover("the recovery from " + f.name)
			tally(t, f.name, th.usefulGuesses(0), f.limit)
		}
	}
}

// TestSplit breaks the connection between a server and the leader, and sends guesses to this server. When the
// connection is back, the server soon counts guesses again.
func TestSplit(t *testing.T) {
	need.Slow(t)
	v := newVault(t, "Anna", "Ben", "Carla")
	th := v.stealCard()
	leader := -1
	testuser.Retry(v.t, "there is a leader", func() error {
		if leader = slices.IndexFunc(v.servers, func(s *Server) bool { return s.Status().IsLeader }); leader < 0 {
			return errors.New("none")
		}
		return nil
	})
	other := (leader + 1) % 3
	th.send(t.Context(), th.servers[other], th.guesses[0])
	v.servers[leader].SetPartitioned(v.servers[other], true)
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); {
		th.send(t.Context(), th.servers[other], th.guesses[1])
	}
	v.servers[leader].SetPartitioned(v.servers[other], false)
	begin := time.Now()
	testuser.Retry(v.t, "the server counts a new guess", func() error {
		th.send(t.Context(), th.servers[other], th.guesses[2])
		if len(th.answered[th.guesses[2].Element]) == 0 {
			return fmt.Errorf("it does not answer")
		}
		return nil
	})
	took := time.Since(begin)
	t.Logf("the server counts a new guess after %v", took)
	if took > 30*time.Second { // raft waits up to ten seconds between two tries
		t.Error("this is too long")
	}
}

// Status asks the server on its control socket. It is zero if the server does not answer.
func (s *Server) Status() (status node.Status) {
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", filepath.Join(s.Dir(), "control"))
	}}}
	if resp, err := c.Get("http://server/status"); err == nil {
		defer resp.Body.Close()
		json.NewDecoder(resp.Body).Decode(&status)
	}
	return status
}

// TestNewAddress gives the only server another address in the home network. The laptop finds it by a broadcast, and so
// does a recovery with the old card.
func TestNewAddress(t *testing.T) {
	v := newVault(t, "Anna")
	s := v.servers[0]
	v.must("", run("ip", "route", "replace", "default", "dev", "br0"))
	old, err := v.client.Card(t.Context(), false)
	v.must("", err)
	s.Address = "10.77.0.99"
	s.inside.Sh("ip addr flush dev eth0; ip addr add " + s.Address + "/24 dev eth0")
	testuser.Retry(v.t, "the card has the new address", func() error {
		card, err := v.client.Card(t.Context(), false)
		if err == nil && card.Address != s.Address {
			err = errors.New(card.Address)
		}
		return err
	})
	testuser.Retry(v.t, "the old card and the password work", func() error {
		recovery, err := client.Find(t.Context(), old)
		if err == nil {
			_, err = recovery.Try(t.Context(), "right")
		}
		return err
	})
}
