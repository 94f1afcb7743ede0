package client_test

import (
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/worldtest"
	"coffer/vault/protocol"
)

// Ben's server first seems not to have stored the current servers, and then not to know them.
func TestRenewalNeedsStoredServers(t *testing.T) {
	w := worldtest.New(t, 3)
	ben := w.Servers[1]
	w.Servers[2].LoseKeys()
	for name, change := range map[string]func(*protocol.GossipResponse){
		"a full disk": func(r *protocol.GossipResponse) { r.Status.Full = true },
		"unknown servers": func(r *protocol.GossipResponse) {
			r.Items = slices.DeleteFunc(r.Items, func(i protocol.Item) bool { return i.Server != nil })
		},
	} {
		testvault.Forge(ben, protocol.PathGossip, change)
		p := w.Check(w.Anna).Password
		if blocked, ok := errors.AsType[*client.BlockedError](p.RenewalErr); !ok || !slices.Equal(blocked.Names, []string{"Ben"}) {
			t.Errorf("%s: %+v", name, p)
		}
		ben.Fault.Store(nil)
	}
	w.WaitWorking(w.Anna, 3)
}

// A guess that a server counts before it confirms the current servers must still be carried over.
func TestRenewalReadsGuessesLast(t *testing.T) {
	w := worldtest.New(t, 1)
	var mu sync.Mutex
	var paths []string
	record := func(out http.ResponseWriter, r *http.Request, h http.Handler) {
		mu.Lock()
		paths = append(paths, r.URL.Path)
		mu.Unlock()
		h.ServeHTTP(out, r)
	}
	w.Servers[0].LoseKeys()
	w.Servers[0].Fault.Store(&record)
	w.Must(w.Anna.Renew(t.Context()))

	mu.Lock()
	defer mu.Unlock()
	want := []string{protocol.PathGossip, protocol.PathRead, protocol.PathKey, protocol.PathPut}
	if !slices.Equal(paths[max(0, len(paths)-len(want)):], want) {
		t.Errorf("the requests are %v, and should end with %v", paths, want)
	}
}

// Ben's server seems to lack the record, and counts a guess just as the laptop brings it up to date. The other servers lack
// that guess, so they must not get a share yet.
func TestRenewalCarriesLateGuess(t *testing.T) {
	w := worldtest.New(t, 3)
	ben, before := w.Servers[1], w.Account(w.Servers[1], w.Card)
	late := protocol.NewGuess(protocol.CardKey(w.Card.Code), before.Owner.AccountID(), before.State.Numbers.Scope(), worldtest.RandomElement())
	w.Servers[2].LoseKeys()

	var puts atomic.Int32
	testvault.Forge(ben, protocol.PathRead, func(r *protocol.ReadResponse) { r.State.Numbers[protocol.KindRecord]-- })
	testvault.Forge(ben, protocol.PathPut, func(s *protocol.State) {
		if puts.Add(1) > 1 {
			s.Guesses = append(s.Guesses, *late)
		}
	})
	w.Check(w.Anna)

	after := w.Account(w.Servers[0], w.Card).State
	if after.Numbers != before.State.Numbers && len(after.Guesses) == 0 {
		t.Error("the record is renewed without the guess")
	}
}

// The old server may still run, and would allow ten guesses besides those of the new one.
func TestExtraTriesNeedConsent(t *testing.T) {
	w := worldtest.New(t, 1)
	w.Replace(0)
	if p := w.Check(w.Anna).Password; !errors.Is(p.RenewalErr, client.ErrExtraTries) || p.Working != 0 {
		t.Errorf("%+v", p)
	}

	w.Must(w.Anna.Renew(t.Context()))
	w.WantRecovers(w.Anna, w.Check(w.Anna).Password.Card, "right")
}
