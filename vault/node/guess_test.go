package node_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/raftstore"
	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/test/testvault"
	"coffer/vault/internal/worldtest"
	"coffer/vault/protocol"
)

// waitCounted waits until a server has counted n guesses with Anna's card.
func waitCounted(w *worldtest.World, s *testvault.Server, n int) {
	w.T.Helper()
	w.Eventually("the server counts the guesses", func() error {
		if got := len(w.Account(s, w.Card).State.Guesses); got != n {
			return fmt.Errorf("it has %d, want %d", got, n)
		}
		return nil
	})
}

// The attacker talks only to the server that has missed the earlier guesses, and gives it all the new ones at once.
func TestGuessesThroughStaleServer(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	anna, ben, cleo := w.Servers[0], w.Servers[1], w.Servers[2]
	cleo.Stop()
	if useful := w.SendAttackerGuesses(w.Card, 6, 2, anna, ben); useful != 6 {
		t.Fatalf("the attacker got %d of the first six guesses", useful)
	}

	anna.Stop()
	w.Advance(day)
	cleo.Start()
	waitLeader(w, ben, cleo)
	if answered := w.SendAttackerGuesses(w.Card, 10, 1, cleo); answered != 4 {
		t.Errorf("the server has answered %d more guesses, want 4", answered)
	}
}

// waitLeader waits until the servers have a log with a leader.
func waitLeader(w *worldtest.World, servers ...*testvault.Server) {
	w.T.Helper()
	for _, s := range servers {
		testuser.Eventually(w.T, "the log has a leader", func() bool { return s.Status().HasLeader })
	}
}

// A new log does not repeat the guesses of an account until somebody tries that account again.
func TestAbandonedAccountCostsNothing(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	other := w.Register(w.Laptops[1], "right")
	absent := w.Servers[2]
	absent.Stop()
	w.SendAttackerGuesses(w.Card, 3, 2, w.Servers[0], w.Servers[1])

	// Guesses at another account show that the new log has reached all servers.
	w.Advance(day)
	absent.Start()
	if useful := w.SendAttackerGuesses(other, 2, 3, w.Servers...); useful != 2 {
		t.Fatalf("%d of two guesses were answered", useful)
	}
	if replayed := w.Account(absent, w.Card).State.Guesses; len(replayed) > 0 {
		t.Errorf("the new log has repeated %d guesses", len(replayed))
	}

	w.SendAttackerGuesses(w.Card, 1, 1, w.Servers[0])
	waitCounted(w, absent, 4)
}

// blockLog keeps the servers from ordering guesses, and restarts them so that they wait only briefly for the log.
func blockLog(w *worldtest.World) {
	block := func(out http.ResponseWriter, r *http.Request, h http.Handler) {
		if strings.HasPrefix(r.URL.Path, raftstore.Path) {
			panic(http.ErrAbortHandler)
		}
		h.ServeHTTP(out, r)
	}
	for _, s := range w.Servers {
		s.Stop()
		s.OrderTime = 100 * time.Millisecond
		s.Fault.Store(&block)
		s.Start()
	}
}

// newGuesses signs n guesses with Anna's card.
func newGuesses(w *worldtest.World, n int) (all []*protocol.Guess) {
	account, card := w.Account(w.Servers[0], w.Card), protocol.CardKey(w.Card.Code)
	for range n {
		all = append(all, protocol.NewGuess(card, account.Owner.AccountID(), account.State.Numbers.Scope(), worldtest.RandomElement()))
	}
	return all
}

// scatter has one server count guesses that the others do not hear of.
func scatter(w *worldtest.World, s *testvault.Server, guesses ...*protocol.Guess) {
	w.T.Helper()
	for _, g := range guesses {
		w.Must(w.Call(s, protocol.PathCount, g, new(protocol.Counted)))
	}
}

func ask(w *worldtest.World, s *testvault.Server, g *protocol.Guess) error {
	return w.Call(s, protocol.PathGuess, g, new(protocol.Evaluation))
}

// Each pair of servers has counted five guesses of its own, so that each of the 15 has reached a quorum.
func TestFifteenCountedGuesses(t *testing.T) {
	w := worldtest.New(t, 3)
	guesses := newGuesses(w, 15)
	for i, g := range guesses {
		scatter(w, w.Servers[i%3], g)
		scatter(w, w.Servers[(i+1)%3], g)
	}

	for i, g := range guesses {
		if err := ask(w, w.Servers[i%3], g); err == nil {
			t.Errorf("guess %d is answered", i)
		}
	}
}

func TestNoQuorumCountsNothing(t *testing.T) {
	w := worldtest.New(t, 3)
	w.Servers[1].Stop()
	w.Servers[2].Stop()
	if err := ask(w, w.Servers[0], newGuesses(w, 1)[0]); !worldtest.IsRefusal(err, protocol.Unavailable) {
		t.Errorf("got %v", err)
	}
	if counted := w.Account(w.Servers[0], w.Card).State.Guesses; len(counted) > 0 {
		t.Error("the guess has cost a try")
	}
}

// No server has counted ten guesses, but Anna's finds them in the lists.
func TestScatteredGuessesDestroyKey(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	anna, guesses := w.Servers[0], newGuesses(w, 11)
	w.Servers[2].Stop()
	scatter(w, anna, guesses[:4]...)
	scatter(w, w.Servers[1], guesses[4:10]...)

	w.Eventually("the server refuses and destroys its key", func() error {
		if err := ask(w, anna, guesses[10]); !worldtest.IsRefusal(err, protocol.Spent) {
			return fmt.Errorf("the eleventh guess: %v", err)
		}
		if w.Account(anna, w.Card).State.HasKey {
			return errors.New("it has the key")
		}
		return nil
	})
}

// The log is blocked permanently. Typos cost the owner one try each, and no waiting.
func TestOwnerWithBlockedLog(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	blockLog(w)
	w.Servers[2].Stop()
	r := w.Find(w.Card)
	for i := range 3 {
		if left := w.WantWrongPassword(r, fmt.Sprint("typo", i)).TriesLeft; left != 9-i {
			t.Fatalf("%d tries are left after typo %d", left, i+1)
		}
	}
	if got, err := w.Try(r, "right"); err != nil || got.Key != w.Anna.Keys[0] || got.ForeignGuesses {
		t.Fatalf("%+v, %v", got, err)
	}
}

// Nine abandoned guesses are scattered over the servers. Cleo's server blocks the log, pads its list with forged
// guesses and those from before the reset, and hands the owner's guess to the others instead of answering it.
func TestTenthGuessAfterNineScattered(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	var padding []protocol.Guess
	for _, g := range newGuesses(w, 10) {
		padding = append(padding, *g)
	}
	w.WantRecovers(w.Anna, w.Card, "right")
	for _, g := range newGuesses(w, 10) {
		g.Sig[0]++
		padding = append(padding, *g)
	}

	blockLog(w)
	for i, g := range newGuesses(w, 9) {
		scatter(w, w.Servers[i%3], g)
	}

	honest, cleo := w.Servers[:2], w.Servers[2]
	blocked := *cleo.Fault.Load()
	replay := func(out http.ResponseWriter, r *http.Request, h http.Handler) {
		if r.URL.Path != protocol.PathGuess {
			blocked(out, r, h)
			return
		}
		g := new(protocol.Guess)
		if body, err := io.ReadAll(r.Body); err == nil && protocol.Decode(body, g) == nil {
			for _, s := range honest {
				// The owner's own requests race with these, which may therefore be outdated.
				_ = ask(w, s, g)
			}
		}
		panic(http.ErrAbortHandler)
	}
	cleo.Fault.Store(&replay)
	testvault.Forge(cleo, protocol.PathCount, func(c *protocol.Counted) { c.Guesses = append(c.Guesses, padding...) })
	testvault.Forge(cleo, protocol.PathRead, func(c *protocol.ReadResponse) { c.State.Guesses = append(c.State.Guesses, padding...) })

	if got, err := w.Try(w.Find(w.Card), "right"); err != nil || got.Key != w.Anna.Keys[0] {
		t.Fatalf("%+v, %v", got, err)
	}
}

// The guest's record is on Anna's server alone, which now needs one of the others to count a guess.
func TestOneServerRecordAfterGrowth(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 1)
	guest := w.NewLaptop()
	w.Join(guest, w.Invitation(w.Anna, "Guest"))
	card := w.Register(guest, "right")
	for _, name := range testvault.Names[1:3] {
		laptop, server := w.NewLaptop(), w.NewServer()
		w.Join(laptop, w.Invitation(w.Anna, name))
		w.Confirm(w.Anna, name, laptop)
		w.Join(laptop, server.Pairing())
		w.Laptops, w.Servers = append(w.Laptops, laptop), append(w.Servers, server)
	}
	w.WantNames("Anna Ben Cleo")
	blockLog(w)
	w.Servers[2].Stop()

	r := w.Find(card)
	w.WantWrongPassword(r, "typo")
	if counted := w.Account(w.Servers[1], card).State; len(counted.Guesses) != 1 || counted.HasKey {
		t.Errorf("Ben's server has %+v", counted)
	}
	if got, err := w.Try(r, "right"); err != nil || got.Key != guest.Keys[0] {
		t.Fatalf("%+v, %v", got, err)
	}

	w.Servers[1].Stop()
	if p := w.Check(guest).Password; p.Needed != 1 || p.Working != 0 {
		t.Errorf("the password seems to work without a majority: %+v", p)
	}
}

// Like servers of 1.0.0-rc.3, two of the three accept no forwarded guesses.
func TestServersWithoutForwarding(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	older := func(out http.ResponseWriter, r *http.Request, h http.Handler) {
		if r.URL.Path == protocol.PathCount {
			h = http.NotFoundHandler()
		}
		h.ServeHTTP(out, r)
	}
	w.Servers[1].Fault.Store(&older)
	w.Servers[2].Fault.Store(&older)
	waitLeader(w, w.Servers...)
	if answered := w.SendAttackerGuesses(w.Card, 1, 1, w.Servers[0]); answered != 1 {
		t.Error("the guess is not answered")
	}
}

func TestFullLog(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	waitLeader(w, w.Servers...)
	for _, s := range w.Servers {
		s.Stop()
		s.OrderTime = 100 * time.Millisecond
		logs, err := filepath.Glob(filepath.Join(s.Dir, "log", "*"))
		w.Must(err)
		for _, log := range logs {
			w.Must(os.Truncate(log, raftstore.MaxSize))
		}
		s.Start()
	}

	r := w.Find(w.Card)
	w.WantWrongPassword(r, "typo")
	if got, err := w.Try(r, "right"); err != nil || got.Key != w.Anna.Keys[0] {
		t.Fatalf("%+v, %v", got, err)
	}
}

// A repeated guess is forwarded without a reading before it. The server must count the lists that come back, too.
func TestForwardingMergesLists(t *testing.T) {
	w := worldtest.New(t, 3)
	anna, guesses := w.Servers[0], newGuesses(w, 3)
	w.Servers[2].Stop()
	scatter(w, anna, guesses[0])
	scatter(w, w.Servers[1], guesses[1:]...)

	w.Eventually("the server answers", func() error { return ask(w, anna, guesses[0]) })
	if counted := w.Account(anna, w.Card).State.Guesses; len(counted) != 3 {
		t.Errorf("the server has counted %d guesses, want 3", len(counted))
	}
}

// replaceOnlyServer gives Anna a new server, and tells the old one, which keeps running.
func replaceOnlyServer(w *worldtest.World) (old *testvault.Server) {
	old, next := w.Servers[0], w.NewServer()
	w.Join(w.Anna, next.Pairing())

	// A server accepts addresses only from its owner, so they must arrive before the news.
	addresses := &protocol.GossipRequest{Addresses: []string{next.Address()}}
	addresses.Sign(w.Owner(w.Anna), old.ID)
	w.Must(w.Call(old, protocol.PathGossip, addresses, new(protocol.GossipResponse)))

	var news protocol.GossipResponse
	w.Must(w.Call(next, protocol.PathGossip, &protocol.GossipRequest{}, &news))
	w.Must(w.Call(old, protocol.PathGossip, &protocol.GossipRequest{Items: news.Items}, new(protocol.GossipResponse)))
	return old
}

// A server that was replaced may still have its key, but counts and answers nothing.
func TestReplacedServerCountsNothing(t *testing.T) {
	w := worldtest.New(t, 1)
	old := replaceOnlyServer(w)

	for _, path := range []string{protocol.PathGuess, protocol.PathCount} {
		if err := w.Call(old, path, newGuesses(w, 1)[0], nil); !worldtest.IsRefusal(err, protocol.Unavailable) {
			t.Errorf("%s: %v", path, err)
		}
	}
	if counted := w.Account(old, w.Card).State.Guesses; len(counted) > 0 {
		t.Errorf("the server has counted %d guesses", len(counted))
	}
}

// A replaced server destroys its key once the password has moved. It accepts no reset, which would give new tries.
func TestReplacedServerFetchesOnlyRecord(t *testing.T) {
	w := worldtest.New(t, 1)
	scatter(w, w.Servers[0], newGuesses(w, 1)...)
	old := replaceOnlyServer(w)
	if n, err := old.Dependents(t.Context()); n != 1 || err != nil {
		t.Errorf("before the password has moved, %d depend on the server: %v", n, err)
	}

	w.Register(w.Anna, "new")
	if n, err := old.Dependents(t.Context()); n != 0 || err != nil {
		t.Fatalf("after the password has moved, %d depend on the server: %v", n, err)
	}
	if n := len(w.Account(old, w.Card).State.Guesses); n != 1 {
		t.Errorf("the server has %d guesses, want 1", n)
	}
	w.Eventually("the server destroys its key", func() error {
		if files, err := filepath.Glob(filepath.Join(old.Dir, "keys", "*", "*")); len(files) > 0 || err != nil {
			return fmt.Errorf("it has %q: %v", files, err)
		}
		return nil
	})
}

// Ben's server accepts no forwarded guesses, so Anna's reads its list instead. Cleo's is down.
func TestListThatIsOnlyRead(t *testing.T) {
	w := worldtest.New(t, 3)
	anna, ben, guesses := w.Servers[0], w.Servers[1], newGuesses(w, 4)
	w.Servers[2].Stop()
	scatter(w, anna, guesses[:2]...)
	scatter(w, ben, guesses[0], guesses[2])
	forge := func(change func(*protocol.ReadResponse)) {
		testvault.Refuse(ben, protocol.PathCount, protocol.Refusal{Reason: protocol.Full})
		testvault.Forge(ben, protocol.PathRead, change)
	}
	wantRefusal := func(what string, g *protocol.Guess, why protocol.Reason) {
		t.Helper()
		if err := ask(w, anna, g); !worldtest.IsRefusal(err, why) {
			t.Errorf("%s: got %v, want reason %d", what, err, why)
		}
	}

	forge(func(*protocol.ReadResponse) {})
	w.Eventually("the server answers", func() error { return ask(w, anna, guesses[0]) })
	wantRefusal("a guess that is not in Ben's list", guesses[1], protocol.Unavailable)

	forge(func(r *protocol.ReadResponse) { r.Owner[0]++ })
	wantRefusal("the list of another account", guesses[0], protocol.Unavailable)

	forge(func(r *protocol.ReadResponse) { r.State.Numbers[protocol.KindRecord]-- })
	wantRefusal("the list of another record", guesses[0], protocol.Unavailable)
	wantRefusal("a new guess, for whose record there is no quorum", guesses[3], protocol.Unavailable)
	if counted := w.Account(anna, w.Card).State.Guesses; len(counted) != 3 {
		t.Errorf("the server has counted %d guesses, want its own two and one from Ben's list", len(counted))
	}

	owner := w.Owner(w.Anna)
	newCard := protocol.NewCardPart(owner, owner, 2)
	forge(func(r *protocol.ReadResponse) { r.Parts[protocol.KindCard] = newCard })
	wantRefusal("a card that only Ben's server knows to be replaced", guesses[0], protocol.Stale)
}

// A list for a newer record must not pass for a confirmation, and the guess must not cost a try.
func TestForwardedGuessForOldRecord(t *testing.T) {
	w := worldtest.New(t, 1)
	s, outdated := w.Servers[0], newGuesses(w, 1)[0]
	s.LoseKeys()
	w.Must(w.Anna.Renew(t.Context()))

	err := w.Call(s, protocol.PathCount, outdated, new(protocol.Counted))
	if counted := w.Account(s, w.Card).State.Guesses; !worldtest.IsRefusal(err, protocol.Stale) || len(counted) > 0 {
		t.Errorf("got %v, and %d guesses are counted", err, len(counted))
	}
}

// Nobody has to ask a replaced server to destroy the key of a password that has moved.
func TestReplacedServerRetiresKeys(t *testing.T) {
	w := worldtest.New(t, 1)
	old := replaceOnlyServer(w)
	w.Register(w.Anna, "new")
	old.Stop()
	old.RetireEvery = 20 * time.Millisecond
	old.Start()
	testuser.Eventually(t, "the server destroys its key", func() bool {
		files, err := filepath.Glob(filepath.Join(old.Dir, "keys", "*", "*"))
		return len(files) == 0 && err == nil
	})
}
