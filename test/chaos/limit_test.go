//go:build linux

package chaos

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/raftstore"
	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/protocol"
	"coffer/vault/vaulttest"
)

// The servers in this file run inside the test, with their keys in memory, so that the attacker can choose the moment
// of midnight and drop single requests. All of them are honest.

// siege is a vault whose network belongs to an attacker with the first friend's card.
type siege struct {
	*vault
	world *testvault.Vault
}

func newSiege(t *testing.T, friends int) *siege {
	need.Slow(t)
	s := &siege{vault: &vault{t: t}, world: testvault.New(t, friends)}
	s.client = s.world.Laptops[0]
	registration, err := s.client.Register(t.Context(), "right", client.RequireSpare)
	s.must("", err)
	s.card = registration.Card
	return s
}

func peerOf(server *testvault.Server) *vaulttest.Peer {
	return &vaulttest.Peer{ID: server.ID, Address: server.Address()}
}

// aimAt returns an attacker who guesses at the record that a server has now.
func (s *siege) aimAt(server *testvault.Server) *guesser {
	s.peers = []*vaulttest.Peer{peerOf(server)}
	return s.stealCard()
}

// askEach sends each guess to each server, once.
func (g *guesser) askEach(guesses []*protocol.Guess, servers ...*testvault.Server) {
	for _, guess := range guesses {
		for _, server := range servers {
			peer := peerOf(server)
			g.record(peer, guess, peer.Call(g.v.t.Context(), protocol.PathGuess, guess, new(protocol.Evaluation)))
		}
	}
}

// insist repeats the guesses until each server has answered them all.
func (g *guesser) insist(guesses []*protocol.Guess, servers ...*testvault.Server) {
	g.v.t.Helper()
	testuser.Retry(g.v.t, "the servers answer", func() error {
		g.askEach(guesses, servers...)
		if slices.ContainsFunc(guesses, func(guess *protocol.Guess) bool { return len(g.answered[guess.Element]) < len(servers) }) {
			return errors.New("not yet")
		}
		return nil
	})
}

// plant makes one server count guesses, as if it alone had applied the end of a log.
func (s *siege) plant(guesses []*protocol.Guess, server *testvault.Server) {
	s.t.Helper()
	for _, guess := range guesses {
		s.must("", peerOf(server).Call(s.t.Context(), protocol.PathCount, guess, new(protocol.Counted)))
	}
}

// drop makes the servers lose the requests that match, instead of any that they have lost before.
func drop(matches func(r *http.Request, body []byte) bool, servers ...*testvault.Server) {
	fault := func(w http.ResponseWriter, r *http.Request, h http.Handler) {
		var body []byte
		if !strings.HasPrefix(r.URL.Path, raftstore.Path) {
			var err error
			if body, err = io.ReadAll(r.Body); err != nil {
				return
			}
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
		if matches(r, body) {
			panic(http.ErrAbortHandler)
		}
		h.ServeHTTP(w, r)
	}
	for _, server := range servers {
		server.Fault.Store(&fault)
	}
}

func nothing(*http.Request, []byte) bool    { return false }
func everything(*http.Request, []byte) bool { return true }

// newRecords matches the requests that deliver a record, and the log, which would deliver it as well.
func newRecords(r *http.Request, body []byte) bool {
	var put protocol.PutBatch
	isRecord := func(part protocol.AccountPart) bool { return part.Kind == protocol.KindRecord }
	if r.URL.Path == protocol.PathPut && protocol.Decode(body, &put) == nil {
		return slices.ContainsFunc(put.Parts, isRecord)
	}
	return strings.HasPrefix(r.URL.Path, raftstore.Path)
}

// shortenOrder keeps the servers from waiting long for a log that the attacker blocks.
func shortenOrder(servers ...*testvault.Server) {
	for _, server := range servers {
		server.Stop()
		server.OrderTime = 200 * time.Millisecond
		server.Start()
	}
}

// waitForRenewal runs the hourly check until a server has a newer record than the one that the attacker guesses at.
func (s *siege) waitForRenewal(old *guesser, server *testvault.Server) {
	s.t.Helper()
	testuser.Retry(s.t, "the laptop renews the record", func() error {
		if _, err := s.client.Check(s.t.Context()); err != nil {
			return err
		}
		var account protocol.ReadResponse
		if err := peerOf(server).Call(s.t.Context(), protocol.PathRead, &protocol.ReadRequest{Account: old.account}, &account); err != nil {
			return err
		}
		if account.State.Numbers[protocol.KindRecord] <= old.at[protocol.KindRecord] {
			return errors.New("not yet")
		}
		return nil
	})
}

// TestMidnights leaves guesses on a single server each time that the day's log ends, and then lets the other two form
// a quorum without it.
func TestMidnights(t *testing.T) {
	s := newSiege(t, 3)
	a, b, c := s.world.Servers[0], s.world.Servers[1], s.world.Servers[2]
	shortenOrder(a, b, c)
	attacker := s.aimAt(a)
	first, common, second := attacker.guesses[:5], attacker.guesses[5:10], attacker.guesses[10:15]

	// hide keeps the others from reading a server, which still receives the attacker's guesses.
	hide := func(servers ...*testvault.Server) {
		drop(nothing, a, b, c)
		drop(func(r *http.Request, _ []byte) bool { return r.URL.Path != protocol.PathGuess }, servers...)
	}

	s.plant(first, a)
	hide(b, c)
	attacker.askEach(first, a)
	s.world.Advance(24 * time.Hour)

	hide(a)
	attacker.insist(common, b, c)
	s.plant(second, b)
	hide(a, c)
	attacker.askEach(second, b)
	s.world.Advance(24 * time.Hour)

	hide(b)
	attacker.askEach(slices.Concat(first, second), a, c)
	hide()
	attacker.askEach(attacker.guesses, a, b, c)
	tally(t, "guesses left behind at midnight", attacker.usefulGuesses(0), protocol.GuessBudget)
}

// TestAttackDuringReplacement keeps the news of the replacement from the old server, and the renewed record from
// another one, so that each record has two servers.
func TestAttackDuringReplacement(t *testing.T) {
	s := newSiege(t, 3)
	a, b, former, fresh := s.world.Servers[0], s.world.Servers[1], s.world.Servers[2], s.world.NewServer()
	shortenOrder(a, b, former, fresh)
	old := s.aimAt(a)
	drop(everything, a)
	old.insist(old.guesses[:3], b, former)

	// The old server is stopped, because it would otherwise fetch the news itself.
	former.Stop()
	drop(nothing, a)
	drop(newRecords, b)
	s.world.Join(s.world.Laptops[2], fresh.Pairing())
	s.waitForRenewal(old, fresh)
	renewed := s.aimAt(fresh)

	drop(everything, b)
	renewed.insist(renewed.guesses[:3], a, fresh)
	renewed.askEach(renewed.guesses[3:11], a, fresh)

	drop(everything, a, fresh)
	drop(func(r *http.Request, _ []byte) bool { return r.URL.Path == protocol.PathGossip }, b, former)
	former.Start()
	old.askEach(old.guesses[3:14], former, b)
	tally(t, "a split during a replacement", old.usefulGuesses(0)+renewed.usefulGuesses(0), protocol.GuessBudget)
}

// TestAttackDuringGrowth keeps the renewed record from the first server, which could answer for the old one alone.
func TestAttackDuringGrowth(t *testing.T) {
	s := newSiege(t, 1)
	first := s.world.Servers[0]
	shortenOrder(first)
	old := s.aimAt(first)
	old.insist(old.guesses[:3], first)

	drop(newRecords, first)
	var added []*testvault.Server
	for _, name := range testvault.Names[1:3] {
		laptop, server := s.world.NewLaptop(), s.world.NewServer()
		shortenOrder(server)
		s.world.Join(laptop, s.world.Invitation(s.client, name))
		s.world.Confirm(s.client, name, laptop)
		s.world.Join(laptop, server.Pairing())
		added = append(added, server)
	}
	s.waitForRenewal(old, added[0])
	renewed := s.aimAt(added[0])

	drop(everything, first)
	renewed.insist(renewed.guesses[:3], added...)
	renewed.askEach(renewed.guesses[3:11], added...)

	drop(nothing, first)
	drop(everything, added...)
	old.askEach(old.guesses[3:14], first)

	// One answer is enough for the old record, as if a hostile server gave the second.
	tally(t, "a split while one server grows to three", old.usefulGuesses(1)+renewed.usefulGuesses(0), protocol.GuessBudget)
}
