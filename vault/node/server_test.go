package node_test

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testvault"
	"coffer/vault/internal/worldtest"
	"coffer/vault/node"
	"coffer/vault/protocol"
)

// The disk of a server cannot store the log. The server takes part as soon as it can.
func TestLogCannotStart(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 1)
	s := w.Servers[0]
	s.Stop()
	log := filepath.Join(s.Dir, "log")
	w.Must(errors.Join(os.RemoveAll(log), os.WriteFile(log, nil, 0o600)))
	s.Start()
	w.Eventually("the server reports the problem", func() error {
		if s.Status().LogError == "" {
			return errors.New("not yet")
		}
		return nil
	})
	w.Must(os.Remove(log))
	w.WantRecovers(w.Anna, w.Card, "right")
}

// Cleo blocks the log, and lets hundreds of guesses wait for it. The server must still hear the others, or they could
// neither vote against her nor recover.
func TestWaitingGuesses(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	blockLog(w)
	w.Servers[0].Stop()
	w.Servers[0].OrderTime = time.Minute
	w.Servers[0].Start()
	s, account := w.Servers[0], w.Account(w.Servers[0], w.Card)
	g := protocol.Encode(protocol.NewGuess(protocol.CardKey(w.Card.Code), account.Owner.AccountID(), account.State.Numbers.Scope(), worldtest.RandomElement()))
	flood := func(out http.ResponseWriter, r *http.Request, h http.Handler) {
		s.Fault.Store(nil)
		for range 600 {
			go h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), r.Method, protocol.PathGuess, bytes.NewReader(g)))
			time.Sleep(time.Millisecond)
		}
		h.ServeHTTP(out, r)
	}
	s.Fault.Store(&flood)
	w.Eventually("the flood ends", func() error {
		err := w.Call(s, protocol.PathGossip, &protocol.GossipRequest{}, new(protocol.GossipResponse))
		if worldtest.IsRefusal(err, protocol.Busy) {
			t.Fatal(err)
		}
		return err
	})
}

// Each day, another server is offline and misses the log. Then the attacker tries to pass guesses off as the owner's.
func TestGuessesOnSeveralDays(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	guesses := 0
	for i, off := range w.Servers {
		off.Stop()
		w.Advance(day)
		if i > 0 {
			w.Servers[i-1].Start()
		}
		guesses += w.SendAttackerGuesses(w.Card, 5, 2, w.Servers[(i+1)%3], w.Servers[(i+2)%3])
	}
	if guesses != 10 {
		t.Errorf("the attacker got %d guesses", guesses)
	}
	w.Servers[2].Start()
	card := w.Register(w.Anna, "new")
	account := w.Account(w.Servers[0], card)
	p := &protocol.PutBatch{Owner: account.Owner, Guesses: []protocol.Guess{*protocol.NewGuess(protocol.CardKey(card.Code), account.Owner.AccountID(), account.State.Numbers.Scope(), worldtest.RandomElement())}}
	if err := w.Call(w.Servers[0], protocol.PathPut, p, new(protocol.State)); !worldtest.IsRefusal(err, protocol.Malformed) {
		t.Errorf("a guess without the owner's signature: %v", err)
	}
	p.Owner = protocol.Public(w.Owner(w.Laptops[2]))
	p.Sign(w.Owner(w.Laptops[2]))
	w.Call(w.Servers[0], protocol.PathPut, p, new(protocol.State))
	if len(w.Account(w.Servers[0], card).State.Guesses) > 0 {
		t.Error("the owner of another account can add guesses")
	}
}

// A new reset has reached only one server. The others must count a guess in this reset all the same.
func TestGuessCarriesItsReset(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	s, owner := w.Servers[0], w.Owner(w.Anna)
	for _, o := range w.Servers[1:] {
		o.Stop()
	}
	w.Must(w.Call(s, protocol.PathPut, &protocol.PutBatch{Owner: protocol.Public(owner), Parts: []protocol.AccountPart{protocol.NewAccountPart(owner, protocol.KindReset, 9, nil)}}, new(protocol.State)))
	s.Stop() // forgets to pass the reset on
	w.Advance(day)
	s.Start()
	w.Servers[1].Start()
	w.SendAttackerGuesses(w.Card, 1, 1, s)
	w.Eventually("Ben's server counts the guess", func() error {
		if state := w.Account(w.Servers[1], w.Card).State; len(state.Guesses) != 1 {
			return fmt.Errorf("%+v", state)
		}
		return nil
	})
}

func TestServerRefuses(t *testing.T) {
	w := worldtest.New(t, 1)
	s := w.Servers[0]
	anna := w.Owner(w.Anna)
	stranger := w.Owner(w.NewLaptop())
	number := protocol.NextNumber(time.Now().Add(time.Hour), 0)
	for why, q := range map[protocol.Reason]*protocol.KeyRequest{
		protocol.Malformed:   protocol.NewKeyRequest(anna, protocol.ServerID{1}, number, worldtest.RandomElement()), // a hostile server passes it on
		protocol.NotAdmitted: protocol.NewKeyRequest(stranger, s.ID, number, worldtest.RandomElement()),
		protocol.ClockAhead:  protocol.NewKeyRequest(anna, s.ID, protocol.NextNumber(time.Now().Add(2*day), 0), worldtest.RandomElement()),
	} {
		if err := w.Call(s, protocol.PathKey, q, new(protocol.KeyResponse)); !worldtest.IsRefusal(err, why) {
			t.Errorf("got %v, want reason %d", err, why)
		}
	}
	p := &protocol.PutBatch{Owner: protocol.Public(stranger), Parts: []protocol.AccountPart{protocol.NewAccountPart(stranger, protocol.KindReset, 1, nil)}}
	if err := w.Call(s, protocol.PathPut, p, new(protocol.State)); !worldtest.IsRefusal(err, protocol.NotAdmitted) {
		t.Errorf("an account without an admission: %v", err)
	}
	// All clocks were years ahead when the last record was made.
	p = &protocol.PutBatch{Owner: protocol.Public(anna), Parts: []protocol.AccountPart{protocol.NewAccountPart(anna, protocol.KindRecord, protocol.NextNumber(time.Now().Add(3000*day), 0), nil)}}
	w.Must(w.Call(s, protocol.PathPut, p, new(protocol.State)))
	w.WantRecovers(w.Anna, w.Register(w.Anna, "new"), "new")
}

// Whoever pairs with a server owns it. An attacker's client would not check the server's proof.
func TestPairingNeedsCode(t *testing.T) {
	w := &worldtest.World{Vault: worldtest.NewVault(t, 0), T: t}
	s := w.NewServer()
	wantRefusal := func(what string, code protocol.Code) {
		request := &protocol.PairRequest{Proof: protocol.PairingProof(code, s.ID, protocol.FromClient)}
		err := w.Call(s, protocol.PathPair, request, new(protocol.PairResponse))
		if !worldtest.IsRefusal(err, protocol.Malformed) {
			t.Errorf("%s: %v", what, err)
		}
	}

	wantRefusal("before there is a code", "")
	pairing := s.Pairing()
	wantRefusal("another code", protocol.NewCode())
	w.Join(w.NewLaptop(), pairing)
	w.Advance(time.Hour)
	wantRefusal("a used code", pairing.Code)

	unused := s.Pairing()
	w.Advance(day + time.Minute)
	wantRefusal("an expired code", unused.Code)
}

// An empty ledger would give an attacker ten more guesses at the same keys.
func TestLostLedgerPreventsStart(t *testing.T) {
	w := worldtest.New(t, 1)
	s := w.Servers[0]
	s.Stop()
	w.Must(os.Remove(filepath.Join(s.Dir, "ledger")))
	if _, err := node.New(node.Config{Dir: s.Dir, Certificate: testvault.NewCertificate()}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v", err)
	}
}

// Deleting an account also destroys a copy of its keys from an interrupted write.
func TestNoCopyOfDestroyedKey(t *testing.T) {
	w := worldtest.New(t, 1)
	pattern := filepath.Join(w.Servers[0].Dir, "keys", "*", "*")
	files, _ := filepath.Glob(pattern)
	w.Must(os.Link(files[0], filepath.Join(filepath.Dir(files[0]), "."+filepath.Base(files[0])+".tmp1")))
	w.Must(w.Anna.Delete(t.Context()))
	w.Eventually("the keys are gone", func() error {
		if files, _ = filepath.Glob(pattern); len(files) > 0 {
			return fmt.Errorf("the server has %q", files)
		}
		return nil
	})
}

// Even with its pairing code, nobody can put a server with accounts under the membership of another vault.
func TestPairingKeepsVault(t *testing.T) {
	w := worldtest.New(t, 1)
	s := w.Servers[0]
	other := protocol.Membership{Number: 9, Friends: []protocol.Friend{{Name: "Mallory", Key: protocol.PublicKey{1}}}}
	request := &protocol.PairRequest{
		Proof:       protocol.PairingProof(s.Pairing().Code, s.ID, protocol.FromClient),
		Memberships: []protocol.SignedMembership{{Membership: other}},
	}
	err := w.Call(s, protocol.PathPair, request, new(protocol.PairResponse))
	if !worldtest.IsRefusal(err, protocol.Malformed) {
		t.Errorf("got %v", err)
	}

	other.Vault, err = w.Anna.VaultID()
	w.Must(err)
	request.Memberships[0].Membership = other
	w.Must(w.Call(s, protocol.PathPair, request, new(protocol.PairResponse)))
	if got := s.Status().Friends; !slices.Equal(got, []string{"Anna"}) {
		t.Errorf("an unsigned membership has made %v the friends", got)
	}
}

// Friends and operators rely on these counts before they give up a server.
func TestCoverage(t *testing.T) {
	w := worldtest.New(t, 1)
	s := w.Servers[0]
	if got := s.Coverage(); got != (protocol.Coverage{NoSpare: 1}) {
		t.Errorf("with the only server: %+v", got)
	}
	var got protocol.Coverage
	w.Must(w.Call(s, protocol.PathCoverage, &protocol.CoverageRequest{Without: []protocol.ServerID{s.ID}}, &got))
	if got != (protocol.Coverage{Former: 1, Stranded: 1}) {
		t.Errorf("without it: %+v", got)
	}
}
