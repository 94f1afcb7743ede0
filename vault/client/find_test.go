package client_test

import (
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
	stranger := w.Owner(w.NewLaptop())

	for what, forge := range map[string]func(*protocol.ReadResponse){
		"a guess": func(r *protocol.ReadResponse) {
			guess := protocol.NewGuess(stranger, r.Owner.AccountID(), r.State.Numbers.Scope(), worldtest.RandomElement())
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
