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
	client.Cost, protocol.CardMemory = ppss.Argon{Time: 1, Memory: 64, Threads: 1}, 64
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

// works checks until so many servers protect a password. The servers may have to find each other first.
func (w *world) works(c *client.Client, servers int) {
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
func (w *world) try(r *client.Recovery, password string) (got *client.Recovered, err error) {
	w.t.Helper()
	w.eventually("the servers answer", func() error {
		if got, err = r.Try(w.t.Context(), password); errors.As(err, new(*client.Unreachable)) {
			return err
		}
		return nil
	})
	return got, err
}

func (w *world) opens(c *client.Client, card client.Card, password string) *client.Recovered {
	w.t.Helper()
	got, err := w.try(w.find(card), password)
	if err != nil || got.Key != c.Keys[0] || got.Warning != nil {
		w.t.Fatalf("the password %q: %+v, %v", password, got, err)
	}
	return got
}

// wrong types a wrong password, and returns how many tries are left.
func (w *world) wrong(r *client.Recovery, password string) *client.WrongPassword {
	w.t.Helper()
	var wrong *client.WrongPassword
	if _, err := w.try(r, password); !errors.As(err, &wrong) {
		w.t.Fatalf("the password %q: %v", password, err)
	}
	return wrong
}

func (w *world) ask(s *testvault.Server, path string, request, answer any) error {
	return (&friends.Peer{ID: s.ID, Address: s.Address()}).Call(w.t.Context(), path, request, answer)
}

func refused(err error, why protocol.Reason) bool {
	r := new(protocol.Refusal)
	return errors.As(err, &r) && r.Reason == why
}

// account reads the account of a card from a server.
func (w *world) account(s *testvault.Server, card client.Card) *protocol.Contents {
	w.t.Helper()
	var c protocol.Contents
	w.must(w.ask(s, protocol.PathRead, &protocol.Read{Card: protocol.Public(protocol.CardKey(card.Code))}, &c))
	return &c
}

// owner returns the owner key of a laptop.
func (w *world) owner(c *client.Client) ed25519.PrivateKey {
	w.t.Helper()
	var gossip protocol.GossipAnswer
	w.must(w.ask(w.Servers[0], protocol.PathGossip, &protocol.GossipRequest{}, &gossip))
	return protocol.OwnerKey(c.Keys[0], gossip.Items[0].Membership.Membership.Vault)
}

func element() protocol.Element {
	_, e := ppss.GenerateKey()
	return e
}

// again reports whether the same request may succeed later.
func again(err error) bool {
	if !errors.As(err, new(*protocol.Refusal)) {
		return err != nil
	}
	return refused(err, protocol.Busy) || refused(err, protocol.Unavailable) || refused(err, protocol.Slow)
}

// steal sends n new guesses to some servers at once, and returns how many guesses at least enough of them have
// answered.
func (w *world) steal(card client.Card, n, enough int, servers ...*testvault.Server) (useful int) {
	w.t.Helper()
	key := protocol.CardKey(card.Code)
	var account protocol.Contents
	if refused(w.ask(servers[0], protocol.PathRead, &protocol.Read{Card: protocol.Public(key)}, &account), protocol.Unknown) {
		return 0
	}

	var all sync.WaitGroup
	var mu sync.Mutex
	end := time.Now().Add(2 * time.Minute)
	answers := make(map[*protocol.Guess]int)
	for range n {
		g := protocol.NewGuess(key, account.Owner.AccountID(), account.State.Numbers.At(), element())
		for _, s := range servers {
			all.Go(func() {
				err := errors.New("not sent yet")
				for ; again(err) && time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
					err = w.ask(s, protocol.PathGuess, g, new(protocol.Evaluation))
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
