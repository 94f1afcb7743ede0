// Package worldtest is the harness for the vault's tests that run laptops against real servers, with Raft and SoftHSM.
package worldtest

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/friends"
	"coffer/vault/node"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// Main runs the tests of a package that uses [World]; call it from TestMain. It gives the servers a token in SoftHSM.
// Without SoftHSM, they keep their keys in memory.
func Main(m *testing.M) {
	testvault.UseCheapHashes()

	// The tests run dozens of servers in one process. On a busy machine, an answer can take longer than a client waits.
	friends.Timeout = 30 * time.Second

	dir, err := os.MkdirTemp("", "token")
	if err == nil {
		token, err = openToken(dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}

	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

// token keeps the keys of all servers. [Main] sets it.
var token node.Token

// NewVault starts a vault of n friends, who have no passwords yet.
func NewVault(t *testing.T, n int) *testvault.Vault {
	t.Helper()
	return testvault.NewWithToken(t, n, token)
}

// World is a vault in which Anna has the password "right". Its methods end the test on an unexpected result.
type World struct {
	*testvault.Vault
	T    *testing.T
	Anna *client.Client
	Card client.Card // Anna's
}

// New marks the test as parallel, and starts a world with n friends.
func New(t *testing.T, n int) *World {
	t.Helper()
	t.Parallel()
	w := &World{Vault: NewVault(t, n), T: t}
	w.Anna = w.Laptops[0]
	w.Card = w.Register(w.Anna, "right")
	return w
}

// Must ends the test if err is not nil.
func (w *World) Must(err error) {
	w.T.Helper()
	if err != nil {
		w.T.Fatal(err)
	}
}

// Eventually calls f until it succeeds, for up to two minutes.
func (w *World) Eventually(what string, f func() error) {
	w.T.Helper()
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(50 * time.Millisecond) {
		if err := f(); err == nil {
			return
		} else if time.Now().After(end) {
			w.T.Fatalf("%s: %v", what, err)
		}
	}
}

// Register sets a laptop's password, and returns its card.
func (w *World) Register(c *client.Client, password string) client.Card {
	w.T.Helper()
	r, err := c.Register(w.T.Context(), password, false)
	w.Must(err)
	return r.Card
}

// Check runs the hourly check on a laptop.
func (w *World) Check(c *client.Client) *client.Report {
	w.T.Helper()
	r, err := c.Check(w.T.Context())
	w.Must(err)
	return r
}

// WaitWorking checks until so many servers protect a password. The servers may have to find each other first.
func (w *World) WaitWorking(c *client.Client, servers int) {
	w.T.Helper()
	w.Eventually("the laptop finds the servers, and renews the record", func() error {
		if r := w.Check(c); r.Password.Working != servers {
			return fmt.Errorf("%+v, %+v", r.Friends, r.Password)
		}
		return nil
	})
}

// Names returns the friends that a laptop knows, each followed by a space.
func (w *World) Names(c *client.Client) (all string) {
	w.T.Helper()
	for _, f := range w.Check(c).Friends {
		all += f.Name + " "
	}
	return all
}

// Find starts a recovery.
func (w *World) Find(card client.Card) *client.Recovery {
	w.T.Helper()
	r, err := client.Find(w.T.Context(), card)
	w.Must(err)
	return r
}

// Try types a password until enough servers answer. They may have to elect a leader first.
func (w *World) Try(r *client.Recovery, password string) (got *client.RecoveryResult, err error) {
	w.T.Helper()
	w.Eventually("the servers answer", func() error {
		if got, err = r.Try(w.T.Context(), password); errors.As(err, new(*client.QuorumError)) {
			return err
		}
		return nil
	})
	return got, err
}

// WantRecovers checks that the card and the password give the backup key of c.
func (w *World) WantRecovers(c *client.Client, card client.Card, password string) *client.RecoveryResult {
	w.T.Helper()
	got, err := w.Try(w.Find(card), password)
	if err != nil || got.Key != c.Keys[0] || got.Warning != nil {
		w.T.Fatalf("the password %q: %+v, %v", password, got, err)
	}
	return got
}

// WantWrongPassword types a wrong password, and returns how many tries are left.
func (w *World) WantWrongPassword(r *client.Recovery, password string) *client.WrongPasswordError {
	w.T.Helper()
	var wrong *client.WrongPasswordError
	if _, err := w.Try(r, password); !errors.As(err, &wrong) {
		w.T.Fatalf("the password %q: %v", password, err)
	}
	return wrong
}

// Call sends one request to a server, bypassing the client.
func (w *World) Call(s *testvault.Server, path string, request, answer any) error {
	return (&friends.Peer{ID: s.ID, Address: s.Address()}).Call(w.T.Context(), path, request, answer)
}

// IsRefusal reports whether a server has refused a request for the given reason.
func IsRefusal(err error, why protocol.Reason) bool {
	r := new(protocol.Refusal)
	return errors.As(err, &r) && r.Reason == why
}

// Account reads the account of a card from a server.
func (w *World) Account(s *testvault.Server, card client.Card) *protocol.ReadResponse {
	w.T.Helper()
	var c protocol.ReadResponse
	w.Must(w.Call(s, protocol.PathRead, &protocol.ReadRequest{Card: protocol.Public(protocol.CardKey(card.Code))}, &c))
	return &c
}

// Owner returns the owner key of a laptop.
func (w *World) Owner(c *client.Client) ed25519.PrivateKey {
	w.T.Helper()
	var gossip protocol.GossipResponse
	w.Must(w.Call(w.Servers[0], protocol.PathGossip, &protocol.GossipRequest{}, &gossip))
	return protocol.OwnerKey(c.Keys[0], gossip.Items[0].Membership.Membership.Vault)
}

// RandomElement returns a point that can stand for a blinded password.
func RandomElement() protocol.Element {
	_, e := ppss.GenerateKey()
	return e
}

// isRetryable reports whether the same request may succeed later.
func isRetryable(err error) bool {
	if !errors.As(err, new(*protocol.Refusal)) {
		return err != nil
	}
	return IsRefusal(err, protocol.Busy) || IsRefusal(err, protocol.Unavailable)
}

// SendAttackerGuesses sends n new guesses to some servers at once, and returns how many guesses at least enough of them
// have answered.
func (w *World) SendAttackerGuesses(card client.Card, n, enough int, servers ...*testvault.Server) (useful int) {
	w.T.Helper()
	key := protocol.CardKey(card.Code)
	var account protocol.ReadResponse
	if IsRefusal(w.Call(servers[0], protocol.PathRead, &protocol.ReadRequest{Card: protocol.Public(key)}, &account), protocol.Unknown) {
		return 0
	}

	var all sync.WaitGroup
	var mu sync.Mutex
	end := time.Now().Add(2 * time.Minute)
	answers := make(map[*protocol.Guess]int)
	for range n {
		g := protocol.NewGuess(key, account.Owner.AccountID(), account.State.Numbers.Scope(), RandomElement())
		for _, s := range servers {
			all.Go(func() {
				err := errors.New("not sent yet")
				for ; isRetryable(err) && time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
					err = w.Call(s, protocol.PathGuess, g, new(protocol.Evaluation))
				}
				mu.Lock()
				defer mu.Unlock()
				if err == nil {
					answers[g]++
					if answers[g] == enough {
						useful++
					}
				}
			})
		}
	}

	all.Wait()
	return useful
}

// SignUp gives a phone the password "right".
func (w *World) SignUp(phone *client.Client) error {
	_, err := phone.Register(w.T.Context(), "right", true)
	return err
}

// Remove has the given friends vote to remove someone.
func (w *World) Remove(name string, by ...*client.Client) {
	w.T.Helper()
	for _, c := range by {
		_, err := c.Remove(w.T.Context(), name)
		w.Must(err)
	}
}

// WantNames checks the friends on Anna's laptop, which are separated by spaces.
func (w *World) WantNames(want string) {
	w.T.Helper()
	w.WaitConnected()
	if got := strings.TrimSpace(w.Names(w.Anna)); got != want {
		w.T.Fatalf("the friends are %s, want %s", got, want)
	}
}
