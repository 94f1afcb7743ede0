package client_test

import (
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/friends"
	"coffer/vault/internal/worldtest"
	"coffer/vault/protocol"
)

// Each offline address on a card costs five seconds, so a recovery asks all of them at once.
func TestFindAsksAllAddressesAtOnce(t *testing.T) {
	w := worldtest.New(t, 1)
	card := w.Card
	var silent []net.Listener
	for range 2 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		w.Must(err)
		defer l.Close()
		silent = append(silent, l)
		card.Address += "," + l.Addr().String()
	}
	found := make(chan error)
	go func() {
		_, err := client.Find(t.Context(), card)
		found <- err
	}()

	first, err := silent[0].Accept()
	w.Must(err)
	second, err := silent[1].Accept()
	w.Must(err)
	second.Close()

	// This ends with nil only if the client has hung up.
	w.Must(first.SetReadDeadline(time.Now().Add(50 * time.Millisecond)))
	if _, err := io.Copy(io.Discard, first); err == nil {
		t.Error("the client has given up the first address before it tried the second")
	}
	first.Close()
	w.Must(<-found)
}

// The first address on the card belongs to another vault, and the second server gives a false account. One server
// hangs, and the client waits for it only once.
func TestBadAddressesOnCard(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	testvault.Forge(w.Servers[0], protocol.PathRead, func(c *protocol.ReadResponse) { c.Owner[0]++ })
	w.Servers[2].Hangs.Store(true)
	w.Servers[2].Stop()
	w.Card.Address = w.NewServer().Address() + "," + w.Servers[0].Address()
	w.Find(w.Card)
	begin := time.Now()
	w.WantRecovers(w.Anna, w.Card, "right")
	w.Check(w.Anna)
	if time.Since(begin) > 10*friends.Timeout {
		t.Errorf("this took %v", time.Since(begin))
	}
}

// Anna's server is hostile. It shows a record from the time when she was the only friend, and hides the later
// memberships.
func TestFirstServerShowsOldRecord(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 1)
	var gossip protocol.GossipResponse
	w.Must(w.Call(w.Servers[0], protocol.PathGossip, &protocol.GossipRequest{}, &gossip))
	old := w.Account(w.Servers[0], w.Card)
	for _, name := range []string{"Ben", "Cleo"} {
		c, s := w.NewLaptop(), w.NewServer()
		w.Join(c, w.Invitation(w.Anna, name))
		w.Join(c, s.Pairing())
		w.Confirm(w.Anna, name, c)
		w.Laptops, w.Servers = append(w.Laptops, c), append(w.Servers, s)
	}
	w.WaitConnected()
	card := w.Register(w.Anna, "new")
	alone := gossip.Items[0].Membership.Membership
	alone.Number += 500
	gossip.Items = append(gossip.Items, protocol.Item{Membership: &protocol.SignedMembership{Membership: alone, Votes: []protocol.Signed{alone.Vote(w.Owner(w.Anna))}}})
	replay := func(out http.ResponseWriter, r *http.Request, _ http.Handler) {
		out.Write(protocol.Encode(map[string]any{protocol.PathRead: old, protocol.PathGossip: &gossip}[r.URL.Path]))
	}
	w.Servers[0].Fault.Store(&replay)
	w.WantRecovers(w.Anna, card, "new")
}

// A server can neither use up the tries nor hide an attacker's guesses, because the client verifies both.
func TestServerCannotForgeGuessCount(t *testing.T) {
	w := worldtest.New(t, 1)
	w.WantWrongPassword(w.Find(w.Card), "a guess")
	stranger, card := w.Owner(w.NewLaptop()), protocol.CardKey(w.Card.Code)

	for what, forge := range map[string]func(*protocol.ReadResponse){
		"a guess": func(r *protocol.ReadResponse) {
			guess := protocol.NewGuess(stranger, r.Owner.AccountID(), r.State.Numbers.Scope(), worldtest.RandomElement())
			r.State.Guesses = append(r.State.Guesses, *guess)
		},
		"a repeated guess": func(r *protocol.ReadResponse) {
			r.State.Guesses = append(r.State.Guesses, r.State.Guesses...)
		},
		"a guess for another account": func(r *protocol.ReadResponse) {
			guess := protocol.NewGuess(card, protocol.AccountID{1}, r.State.Numbers.Scope(), worldtest.RandomElement())
			r.State.Guesses = append(r.State.Guesses, *guess)
		},
		"a guess from before the reset": func(r *protocol.ReadResponse) {
			scope := r.State.Numbers.Scope()
			scope[protocol.KindReset]--
			guess := protocol.NewGuess(card, r.Owner.AccountID(), scope, worldtest.RandomElement())
			r.State.Guesses = append(r.State.Guesses, *guess)
		},
		"a reset": func(r *protocol.ReadResponse) {
			number := r.State.Numbers[protocol.KindReset] + 1
			r.Parts = append(r.Parts, protocol.NewAccountPart(stranger, protocol.KindReset, number, nil))
		},
	} {
		w.Servers[0].Fault.Store(nil)
		testvault.Forge(w.Servers[0], protocol.PathRead, forge)
		if left := w.Find(w.Card).TriesLeft(); left != 9 {
			t.Errorf("the server forges %s, and %d tries are left", what, left)
		}
	}
}

// A hostile server must not get a password guessed at an account that does not belong to the card.
func TestAccountOfAnotherCard(t *testing.T) {
	w := worldtest.New(t, 1)
	annas := w.Account(w.Servers[0], w.Card)
	guest := w.NewLaptop()
	w.Join(guest, w.Invitation(w.Anna, "Guest"))
	card := w.Register(guest, "right")

	testvault.Forge(w.Servers[0], protocol.PathRead, func(r *protocol.ReadResponse) { *r = *annas })
	if _, err := client.Find(t.Context(), card); !errors.Is(err, client.ErrUnknownCard) {
		t.Errorf("got %v", err)
	}
}

// An app may discard a card that is unknown, so a minority of the servers must not be able to declare that.
func TestMinorityCannotDenyCardInApp(t *testing.T) {
	w := &worldtest.World{Vault: worldtest.NewVault(t, 0), T: t}
	chat, denying := worldtest.NewUnpinnedApp(w), w.NewServer().Address()
	for addresses, want := range map[string]error{
		denying + ",127.0.0.1:1,127.0.0.1:2": client.ErrOffline,
		denying + ",127.0.0.1:1":             client.ErrUnknownCard,
		"127.0.0.1:1":                        client.ErrOffline,
	} {
		card := client.Card{Address: addresses, Code: protocol.NewCode()}
		if _, err := client.FindInApp(t.Context(), card, chat.Ticket, chat.Pinned); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", addresses, err, want)
		}
	}
}

// A password that is typed at the wrong prompt must not reach a DNS server.
func TestSingleWordIsNoAddress(t *testing.T) {
	for text, want := range map[string]bool{"vault.example": true, "nas:8470": true, "hunter2": false, "my pass.word": false} {
		if client.IsAddress(text) != want {
			t.Errorf("%q: want %v", text, want)
		}
	}
}
