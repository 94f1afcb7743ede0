// These tests run whole vaults: laptops, and real servers with Raft and SoftHSM.
package vault_test

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"coffer/ppss"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/friends"
	"coffer/vault/protocol"
)

func init() {
	client.Argon2Cost, protocol.CardMemory = ppss.Argon2Params{Time: 1, Memory: 64, Threads: 1}, 64
}

const day = 24 * time.Hour

// world is a vault in which Anna has the password "right".
type world struct {
	*testvault.Vault
	t    *testing.T
	anna *client.Client
	card client.Card
}

// The tests run dozens of servers in one process. On a busy machine, an answer can take longer than a client waits.
func init() { friends.Timeout = 30 * time.Second }

func newWorld(t *testing.T, friends int) *world {
	t.Helper()
	t.Parallel()
	w := &world{Vault: testvault.New(t, friends), t: t}
	w.anna = w.Laptops[0]
	w.card = w.register(w.anna, "right")
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) eventually(what string, f func() error) {
	w.t.Helper()
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(50 * time.Millisecond) {
		if err := f(); err == nil {
			return
		} else if time.Now().After(end) {
			w.t.Fatalf("%s: %v", what, err)
		}
	}
}

func (w *world) register(c *client.Client, password string) client.Card {
	w.t.Helper()
	r, err := c.Register(w.t.Context(), password, false)
	w.must(err)
	return r.Card
}

func (w *world) check(c *client.Client) *client.Report {
	w.t.Helper()
	r, err := c.Check(w.t.Context())
	w.must(err)
	return r
}

// waitWorking checks until so many servers protect a password. The servers may have to find each other first.
func (w *world) waitWorking(c *client.Client, servers int) {
	w.t.Helper()
	w.eventually("the laptop finds the servers, and renews the record", func() error {
		if r := w.check(c); r.Password.Working != servers {
			return fmt.Errorf("%+v, %+v", r.Friends, r.Password)
		}
		return nil
	})
}

func (w *world) names(c *client.Client) (all string) {
	w.t.Helper()
	for _, f := range w.check(c).Friends {
		all += f.Name + " "
	}
	return all
}

func (w *world) find(card client.Card) *client.Recovery {
	w.t.Helper()
	r, err := client.Find(w.t.Context(), card)
	w.must(err)
	return r
}

// try types a password until enough servers answer. They may have to elect a leader first.
func (w *world) try(r *client.Recovery, password string) (got *client.RecoveryResult, err error) {
	w.t.Helper()
	w.eventually("the servers answer", func() error {
		if got, err = r.Try(w.t.Context(), password); errors.As(err, new(*client.QuorumError)) {
			return err
		}
		return nil
	})
	return got, err
}

func (w *world) wantRecovers(c *client.Client, card client.Card, password string) *client.RecoveryResult {
	w.t.Helper()
	got, err := w.try(w.find(card), password)
	if err != nil || got.Key != c.Keys[0] || got.Warning != nil {
		w.t.Fatalf("the password %q: %+v, %v", password, got, err)
	}
	return got
}

// wantWrongPassword types a wrong password, and returns how many tries are left.
func (w *world) wantWrongPassword(r *client.Recovery, password string) *client.WrongPasswordError {
	w.t.Helper()
	var wrong *client.WrongPasswordError
	if _, err := w.try(r, password); !errors.As(err, &wrong) {
		w.t.Fatalf("the password %q: %v", password, err)
	}
	return wrong
}

func (w *world) call(s *testvault.Server, path string, request, answer any) error {
	return (&friends.Peer{ID: s.ID, Address: s.Address()}).Call(w.t.Context(), path, request, answer)
}

func isRefusal(err error, why protocol.Reason) bool {
	r := new(protocol.Refusal)
	return errors.As(err, &r) && r.Reason == why
}

// account reads the account of a card from a server.
func (w *world) account(s *testvault.Server, card client.Card) *protocol.ReadResponse {
	w.t.Helper()
	var c protocol.ReadResponse
	w.must(w.call(s, protocol.PathRead, &protocol.ReadRequest{Card: protocol.Public(protocol.CardKey(card.Code))}, &c))
	return &c
}

// owner returns the owner key of a laptop.
func (w *world) owner(c *client.Client) ed25519.PrivateKey {
	w.t.Helper()
	var gossip protocol.GossipResponse
	w.must(w.call(w.Servers[0], protocol.PathGossip, &protocol.GossipRequest{}, &gossip))
	return protocol.OwnerKey(c.Keys[0], gossip.Items[0].Membership.Membership.Vault)
}

func element() protocol.Element {
	_, e := ppss.GenerateKey()
	return e
}

// isRetryable reports whether the same request may succeed later.
func isRetryable(err error) bool {
	if !errors.As(err, new(*protocol.Refusal)) {
		return err != nil
	}
	return isRefusal(err, protocol.Busy) || isRefusal(err, protocol.Unavailable) || isRefusal(err, protocol.RateLimited)
}

// sendAttackerGuesses sends n new guesses to some servers at once, and returns how many guesses at least enough of them
// have answered.
func (w *world) sendAttackerGuesses(card client.Card, n, enough int, servers ...*testvault.Server) (useful int) {
	w.t.Helper()
	key := protocol.CardKey(card.Code)
	var account protocol.ReadResponse
	if isRefusal(w.call(servers[0], protocol.PathRead, &protocol.ReadRequest{Card: protocol.Public(key)}, &account), protocol.Unknown) {
		return 0
	}

	var all sync.WaitGroup
	var mu sync.Mutex
	end := time.Now().Add(2 * time.Minute)
	answers := make(map[*protocol.Guess]int)
	for range n {
		g := protocol.NewGuess(key, account.Owner.AccountID(), account.State.Numbers.Scope(), element())
		for _, s := range servers {
			all.Go(func() {
				err := errors.New("not sent yet")
				for ; isRetryable(err) && time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
					err = w.call(s, protocol.PathGuess, g, new(protocol.Evaluation))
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

// forge lets a server change its answers for one path.
func forge[A any](s *testvault.Server, path string, change func(*A)) {
	testvault.Forge(s, path, change)
}
