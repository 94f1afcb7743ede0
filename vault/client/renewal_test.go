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

// hideServers makes a server seem not to know the friends' servers, which excludes it from renewals.
func hideServers(r *protocol.GossipResponse) {
	r.Items = slices.DeleteFunc(r.Items, func(i protocol.Item) bool { return i.Server != nil })
}

// Ben's server first seems not to have stored the current servers, and then not to know them.
func TestRenewalNeedsStoredServers(t *testing.T) {
	w := worldtest.New(t, 3)
	ben := w.Servers[1]
	w.Servers[2].LoseKeys()
	for name, change := range map[string]func(*protocol.GossipResponse){
		"a full disk":     func(r *protocol.GossipResponse) { r.Status.Full = true },
		"unknown servers": hideServers,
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
	countGuesses(w, w.Card, 1)
	w.Check(w.Anna)
	w.Replace(0)
	if p := w.Check(w.Anna).Password; !errors.Is(p.RenewalErr, client.ErrExtraTries) || p.Working != 0 {
		t.Errorf("%+v", p)
	}

	w.Must(w.Anna.Renew(t.Context()))
	if !w.WantRecovers(w.Anna, w.Check(w.Anna).Password.Card, "right").ForeignGuesses {
		t.Error("the guess that the laptop has seen is not carried over, or not reported")
	}
}

// Another machine has changed the password, so a renewal by this one would bring the old password back.
func TestRenewalNeedsCurrentPassword(t *testing.T) {
	w := worldtest.New(t, 1)
	second := w.NewLaptop()
	second.Keys = w.Anna.Keys
	w.Join(second, w.Servers[0].Pairing())
	w.Register(second, "new")

	w.Check(w.Anna)
	w.Replace(0)
	if err := w.Anna.Renew(t.Context()); !errors.Is(err, client.ErrUnknownPassword) {
		t.Errorf("got %v", err)
	}
}

// The tenth guess is correct, but Ben's server and Cleo's former one take no part in the renewal that it requires.
func TestUrgentRenewalNeedsConsent(t *testing.T) {
	w := worldtest.New(t, 3)
	anna, ben := w.Servers[0], w.Servers[1]
	w.Replace(2)

	// Anna's own check would renew the record.
	w.Eventually("the new server is found", func() error {
		if !w.Check(w.Laptops[1]).Friends[2].OfflineSince.IsZero() {
			return client.ErrOffline
		}
		return nil
	})

	before := w.Account(anna, w.Card)
	countGuesses(w, w.Card, protocol.GuessBudget-1)
	testvault.Forge(ben, protocol.PathGossip, hideServers)

	r := w.Find(w.Card)
	got, err := w.Try(r, "right")
	w.Must(err)
	if !errors.Is(got.Warning, client.ErrExtraTries) || !errors.Is(r.Password().RenewalErr, client.ErrExtraTries) {
		t.Errorf("the warning is %v, and the status is %+v", got.Warning, r.Password())
	}
	if after := w.Account(anna, w.Card); after.State.Numbers[protocol.KindRecord] != before.State.Numbers[protocol.KindRecord] {
		t.Error("the record is renewed")
	}
}

// Cleo's server shows each of the laptop's pulls a newer choice of itself, which the other servers cannot have yet.
func TestChangingChoiceExcludesOnlyItsServer(t *testing.T) {
	w := worldtest.New(t, 3)
	cleo, owner := w.Servers[2], w.Owner(w.Laptops[2])
	vault, err := w.Anna.VaultID()
	w.Must(err)

	var pulls atomic.Uint64
	testvault.Forge(cleo, protocol.PathGossip, func(r *protocol.GossipResponse) {
		for i, item := range r.Items {
			if item.Server != nil && item.Server.ID() == cleo.ID {
				r.Items[i].Server = protocol.NewServerChoice(owner, vault, item.Server.Number+pulls.Add(1), item.Server.Confirmation)
			}
		}
	})
	forged := *cleo.Fault.Load()
	onlyClients := func(out http.ResponseWriter, r *http.Request, h http.Handler) {
		if len(r.TLS.PeerCertificates) > 0 {
			h.ServeHTTP(out, r)
			return
		}
		forged(out, r, h)
	}
	cleo.Fault.Store(&onlyClients)

	w.Servers[1].LoseKeys()
	p := w.Check(w.Anna).Password
	if blocked, ok := errors.AsType[*client.BlockedError](p.RenewalErr); !ok || !slices.Equal(blocked.Names, []string{"Cleo"}) {
		t.Errorf("%+v", p)
	}
}

func TestShrinkingReportsBothRisks(t *testing.T) {
	w := worldtest.New(t, 3)
	for _, name := range []string{"Cleo", "Ben"} {
		w.Remove(name, w.Laptops[:2]...)
	}
	p := w.Check(w.Anna).Password
	if !errors.Is(p.RenewalErr, client.ErrLowerThreshold) || !errors.Is(p.RenewalErr, client.ErrExtraTries) {
		t.Errorf("%+v", p)
	}
}

// A server without an open port can read the lists of the others, but they cannot read its list.
func TestUnreachedServerIsNoSpare(t *testing.T) {
	w := worldtest.New(t, 3)
	for i, want := range []int{2, 2, 0} {
		report(w.Servers[i], unreached)
		if p := w.Check(w.Anna).Password; p.Working != want {
			t.Errorf("with %d such servers: %+v", i+1, p)
		}
	}
}

func TestRenewalWithoutSpareServerFails(t *testing.T) {
	w := worldtest.New(t, 3)
	w.Servers[1].LoseKeys()
	w.Servers[2].Stop()
	err := w.Anna.Renew(t.Context())
	if _, ok := errors.AsType[*client.QuorumError](err); !ok {
		t.Errorf("got %v, although nothing was renewed", err)
	}
}

// A server that keeps losing its key must not use up the daily quota of changes, which a new password needs, too.
func TestWorkingPasswordIsRenewedOnceADay(t *testing.T) {
	w := worldtest.New(t, 3)
	w.Servers[2].LoseKeys()
	w.WaitWorking(w.Anna, 3)
	w.Servers[2].LoseKeys()
	if p := w.Check(w.Anna).Password; p.Working != 2 {
		t.Errorf("with a spare key lost again: %+v", p)
	}

	// Now the password does not work, so the renewal cannot wait.
	testvault.Forge(w.Servers[1], protocol.PathRead, func(r *protocol.ReadResponse) { r.State.HasKey = false })
	w.WaitWorking(w.Anna, 3)
	w.Servers[1].Fault.Store(nil)

	// A key for another record is no help.
	outdated := func(s *protocol.State) { s.Numbers[protocol.KindRecord]-- }
	testvault.Forge(w.Servers[1], protocol.PathRead, func(r *protocol.ReadResponse) { outdated(&r.State) })
	testvault.Forge(w.Servers[1], protocol.PathPut, outdated)
	if p := w.Check(w.Anna).Password; p.Working != 2 {
		t.Errorf("with a server that lacks the record: %+v", p)
	}
}
