package friends_test

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"coffer/test/need"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/friends"
	"coffer/vault/internal/worldtest"
	"coffer/vault/protocol"
)

// A server must have the key that its owner has chosen. A new one must know the pairing code.
func TestImpostorIsRefused(t *testing.T) {
	server := worldtest.NewVault(t, 0).NewServer()
	peer := &friends.Peer{ID: protocol.ServerID{1}, Address: server.Address()}
	if peer.Identify(t.Context()) == nil {
		t.Error("a server with another key is accepted")
	}

	peer.ID = server.ID
	testvault.Forge(server, protocol.PathPair, func(r *protocol.PairResponse) { r.Proof[0]++ })
	_, err := peer.Pair(t.Context(), server.Pairing().Code, new(protocol.PairRequest))
	if !errors.Is(err, friends.ErrPairingCode) {
		t.Errorf("a server without the code: %v", err)
	}
}

// A vault grows from one friend to three, to four, and shrinks to two. Nobody types a password again.
func TestGrowAndShrink(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 1)
	add := func(name string, by ...*client.Client) *client.JoinResult {
		c, s := w.NewLaptop(), w.NewServer()
		for _, friend := range by {
			w.Join(c, w.Invitation(friend, name))
			w.Confirm(friend, name, c)
		}
		w.Laptops, w.Servers = append(w.Laptops, c), append(w.Servers, s)
		return w.Join(c, s.Pairing())
	}
	add("ben", w.Anna)
	ben := w.Laptops[1]
	card := w.Register(ben, "Ben's")
	w.WantNames("Anna")
	add("Cleo", w.Anna)
	w.WantNames("Anna Ben Cleo")
	if p := w.Check(ben).Password; p.Needed != 2 || p.Working != 3 {
		t.Errorf("Ben's laptop has not renewed the record: %+v", p)
	}

	if j := add("Dora", w.Anna); j.IsMember || !slices.Equal(j.Candidacy.Voters, []string{"Anna"}) {
		t.Errorf("with one invitation: %+v", j.Report)
	}
	w.WantNames("Anna Ben Cleo")
	if j := w.Join(w.Laptops[3], w.Invitation(ben, "dora")); !slices.Equal(j.Candidacy.Inviters, []string{"Ben"}) {
		t.Errorf("with two invitations and one vote: %+v", j.Candidacy)
	}
	w.WantNames("Anna Ben Cleo")
	w.Confirm(ben, "dora", w.Laptops[3])
	w.WantNames("Anna Ben Cleo Dora")

	w.Advance(day)
	w.WaitWorking(ben, 4)
	w.Servers[2].Stop()
	r := w.Check(ben)
	if r.Password.Needed != 3 || r.Password.Working != 3 || !r.Friends[3].HasKey || r.Friends[2].OfflineSince.IsZero() {
		t.Errorf("%+v, %+v", r, r.Password)
	}
	w.Remove("Cleo", w.Anna, ben)
	w.WantNames("Anna Ben Cleo Dora")
	if r := w.Check(w.Laptops[3]); len(r.Removals) != 2 {
		t.Errorf("Dora sees %v", r.Removals)
	}
	w.Remove("Cleo", w.Laptops[3])
	w.WantNames("Anna Ben Dora")
	w.Must(ben.Renew(t.Context()))
	w.Remove("Anna", ben, w.Laptops[3]) // she has invited Ben, but he stays
	w.WantNames("Ben Dora")
	w.Servers[0].Stop()
	card.Address = w.Servers[3].Address()
	w.WantRecovers(ben, card, "Ben's")
}

// Ben's server is dead, and Cleo's takes no part in any log. Ben agrees to remove her two days after Anna.
func TestRemovalNeedsNoLog(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	guest := w.NewLaptop()
	w.Join(guest, w.Invitation(w.Laptops[2], "Guest"))
	w.Register(guest, "right")
	w.Servers[1].Stop()
	w.Servers[2].Stop()
	w.Remove("Cleo", w.Anna)
	w.Advance(2 * day)
	if r := w.Check(w.Laptops[1]); !slices.Equal(r.Removals, []client.Removal{{By: "Anna", Name: "Cleo"}}) {
		t.Errorf("Ben sees %v", r.Removals)
	}
	w.Remove("Cleo", w.Laptops[1])
	w.Replace(1)
	w.WantNames("Anna Ben")
	w.Must(w.Anna.Renew(t.Context())) // two of the three old servers are gone
	w.WaitWorking(w.Anna, 2)
	w.WantRecovers(w.Anna, w.Card, "right")
	if _, err := guest.Register(t.Context(), "new", true); !errors.Is(err, client.ErrNotAdmitted) {
		t.Errorf("Cleo's guest: %v", err)
	}
}

// All servers are lost, and the new ones have other addresses. The friends tell each other one address.
func TestAllServersAreLost(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	cards := []client.Card{w.Card, w.Register(w.Laptops[1], "right"), w.Register(w.Laptops[2], "right")}
	w.WantWrongPassword(w.Find(w.Card), "a guess")
	w.CheckAll()
	for _, s := range w.Servers {
		s.Stop()
	}
	w.Advance(100 * day) // all invitations have ended
	for i, c := range w.Laptops {
		w.Replace(i)
		w.Must(c.AddAddress(t.Context(), w.Servers[0].Address()))
	}
	for i, c := range w.Laptops {
		w.Eventually("the owner agrees to the renewal", func() error {
			if err := c.Renew(t.Context()); err != nil {
				return err
			}
			if p := w.Check(c).Password; p.Working != 3 {
				return fmt.Errorf("%+v", p)
			}
			return nil
		})
		cards[i].Address = w.Servers[2].Address()
		if got := w.WantRecovers(c, cards[i], "right"); got.ForeignGuesses != (i == 0) {
			t.Errorf("%s: strangers is %v", testvault.Names[i], got.ForeignGuesses)
		}
	}
}

// Each server gets a new address, one after the other. Nobody does anything.
func TestNewAddresses(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	for _, s := range w.Servers {
		s.Move()
		w.WaitWorking(w.Anna, 3)
	}
	testvault.Forge(w.Servers[0], protocol.PathGossip, func(n *protocol.GossipResponse) { n.Addresses = []string{"127.0.0.1:1"} })
	w.WantRecovers(w.Anna, w.Check(w.Anna).Password.Card, "right")
}

// A vault has many pages of gossip. A machine that knows them all reads only the first one, and still learns of a
// change.
func TestMultiPageGossip(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 1)
	guest, before := w.NewLaptop(), w.Invitation(w.Anna, "Guest")
	w.Invitation(w.Anna, "Other")
	for range 2 * protocol.MaxItems {
		w.Remove("Other", w.Anna)
	}
	w.Join(guest, before)
	var pages atomic.Int32
	testvault.Forge(w.Servers[0], protocol.PathGossip, func(*protocol.GossipResponse) { pages.Add(1) })
	w.Check(guest)
	if pages.Load() != 1 {
		t.Errorf("the laptop reads %d pages", pages.Load())
	}
	w.Remove("Guest", w.Anna)
	if r := w.Check(guest); r.Name != "" {
		t.Errorf("the laptop has not learnt of the removal: %+v", r)
	}
}
