package node_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime/pprof"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"coffer/raftstore"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/friends"
	"coffer/vault/internal/worldtest"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// newShortTimeoutWorld returns three servers that wait only briefly for the log. They have run for an hour.
func newShortTimeoutWorld(t *testing.T) *worldtest.World {
	w := worldtest.New(t, 3)
	for _, s := range w.Servers {
		s.Stop()
		s.OrderTime = 200 * time.Millisecond
		s.Start()
	}
	w.Advance(time.Hour)
	return w
}

// blockLog keeps the servers from ordering guesses.
func blockLog(w *worldtest.World) {
	block := func(out http.ResponseWriter, r *http.Request, h http.Handler) {
		if strings.HasPrefix(r.URL.Path, raftstore.Path) {
			panic(http.ErrAbortHandler)
		}
		h.ServeHTTP(out, r)
	}
	for _, s := range w.Servers {
		s.Fault.Store(&block)
	}
}

// unblockLog lets the log work, and waits until each server has the guesses of the others, or ten.
func unblockLog(w *worldtest.World) {
	for _, s := range w.Servers {
		s.Fault.Store(nil)
	}
	w.Eventually("the servers exchange their guesses", func() error {
		if _, single, spent := testablePasswords(w); single > 0 && !spent {
			return fmt.Errorf("%d guesses are on one server only", single)
		}
		return nil
	})
}

// guessOnce sends a new guess to one server, and does not repeat it.
func guessOnce(w *worldtest.World, s *testvault.Server) error {
	card := protocol.CardKey(w.Card.Code)
	var account protocol.ReadResponse
	if err := w.Call(s, protocol.PathRead, &protocol.ReadRequest{Card: protocol.Public(card)}, &account); err != nil {
		return err
	}

	g := protocol.NewGuess(card, account.Owner.AccountID(), account.State.Numbers.Scope(), worldtest.RandomElement())
	return w.Call(s, protocol.PathGuess, g, new(protocol.Evaluation))
}

// guessSeparately sends each server n guesses that the others do not get.
func guessSeparately(w *worldtest.World, n int) {
	var all sync.WaitGroup
	for _, s := range w.Servers {
		for range n {
			all.Go(func() {
				if err := guessOnce(w, s); err != nil && !errors.As(err, new(*protocol.Refusal)) {
					w.T.Error(err)
				}
			})
		}
	}
	all.Wait()
}

// testablePasswords returns how many passwords the counted guesses of three servers can test. An attacker can blind one
// password differently for each server. So two guesses that only a single server has counted test a password, too.
func testablePasswords(w *worldtest.World) (passwords, single int, spent bool) {
	servers := make(map[protocol.Element]int)
	spent = true
	for _, s := range w.Servers {
		guesses := w.Account(s, w.Card).State.Guesses
		spent = spent && len(guesses) == protocol.GuessBudget
		for _, g := range guesses {
			servers[g.Element]++
		}
	}

	for _, count := range servers {
		if count == 1 {
			single++
		}
	}
	return len(servers) - single + single/2, single, spent
}

// An attacker blocks the log for a moment, each hour. They get ten guesses.
func TestShortOutagesGiveNoGuess(t *testing.T) {
	need.Slow(t)
	for _, n := range []int{1, 10} {
		t.Run(fmt.Sprint(n, " at once"), func(t *testing.T) {
			w := newShortTimeoutWorld(t)
			passwords, spent := 0, false
			for hour := 0; !spent; hour++ {
				if hour == 20 {
					t.Fatal("the servers count no guesses")
				}
				blockLog(w)
				guessSeparately(w, n)
				unblockLog(w)
				w.Advance(time.Hour)
				passwords, _, spent = testablePasswords(w)
			}
			if passwords != 10 {
				t.Errorf("the attacker has tested %d passwords", passwords)
			}
		})
	}
}

// Only the hour between two guesses keeps an attacker from 15. That takes an outage of nine hours.
func TestLongOutageGivesFifteenGuesses(t *testing.T) {
	need.Slow(t)
	w := newShortTimeoutWorld(t)
	blockLog(w)
	for hour := range 11 {
		guessSeparately(w, 2)
		want := 3 * min(hour+1, protocol.GuessBudget) / 2
		if passwords, _, _ := testablePasswords(w); passwords != want {
			t.Fatalf("after %d hours, the attacker has tested %d passwords, want %d", hour, passwords, want)
		}
		w.Advance(time.Hour)
	}
}

func TestRestartGivesNoGuess(t *testing.T) {
	need.Slow(t)
	w := newShortTimeoutWorld(t)
	blockLog(w)
	s := w.Servers[0]
	w.Must(guessOnce(w, s))

	s.Stop()
	s.Start()
	if err := guessOnce(w, s); !worldtest.IsRefusal(err, protocol.RateLimited) {
		t.Errorf("a second guess in the same hour: %v", err)
	}
}

// The log is blocked permanently. The owner makes a typing mistake, and recovers an hour later. Nobody has to vote.
func TestOwnerWithBlockedLog(t *testing.T) {
	need.Slow(t)
	w := newShortTimeoutWorld(t)
	blockLog(w)
	w.Servers[2].Stop()
	r := w.Find(w.Card)
	earliest := time.Now().Add(time.Hour)
	w.WantWrongPassword(r, "typo")

	// Each server gets a copy of the refused guess, also a hostile one.
	var copied atomic.Pointer[protocol.Guess]
	blocked := *w.Servers[0].Fault.Load()
	copyGuess := func(out http.ResponseWriter, r *http.Request, h http.Handler) {
		if r.URL.Path == protocol.PathGuess {
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			if g := new(protocol.Guess); protocol.Decode(body, g) == nil {
				copied.Store(g)
			}
		}
		blocked(out, r, h)
	}
	w.Servers[0].Fault.Store(&copyGuess)

	_, err := r.Try(t.Context(), "right")
	slow, ok := errors.AsType[*client.QuorumError](err)
	if !ok || slow.RetryAt.Before(earliest) || time.Until(slow.RetryAt) > time.Hour+2*time.Minute {
		t.Fatalf("the second try: %#v", err)
	}
	if want := "one try an hour. Try again at " + slow.RetryAt.Format("15:04"); !strings.HasSuffix(err.Error(), want) {
		t.Errorf("got %q, want %q", err, want)
	}

	// The copy takes the try of the next hour. The open recovery still gets its answer.
	w.Advance(time.Hour)
	for _, s := range w.Servers[:2] {
		w.Must(w.Call(s, protocol.PathGuess, copied.Load(), new(protocol.Evaluation)))
	}
	got, err := r.Try(t.Context(), "right")
	if err != nil || got.Key != w.Anna.Keys[0] || got.ForeignGuesses {
		t.Fatalf("an hour later: %+v, %v", got, err)
	}

	// The right password has begun a new reset, so the next recovery does not wait.
	if _, err := w.Find(w.Card).Try(t.Context(), "right"); err != nil {
		t.Errorf("the next recovery: %v", err)
	}
}

// A server that was replaced may still have its key. It must not add its guesses to those of the new server.
func TestReplacedServerCountsNothing(t *testing.T) {
	need.Slow(t)
	w := newShortTimeoutWorld(t)
	old := w.Servers[1]
	w.Join(w.Laptops[1], w.NewServer().Pairing())
	testuser.Eventually(t, "Ben's old server knows of the new one", func() bool { return old.Status().Owner == "" })

	if err := guessOnce(w, old); !worldtest.IsRefusal(err, protocol.Unavailable) {
		t.Errorf("got %v", err)
	}
}

// While the log is blocked, a server keeps one proposal for each account, however many guesses it has counted alone.
func TestBlockedLogCollectsNoProposals(t *testing.T) {
	need.Slow(t)
	v := testvault.New(t, 3)
	set, err := v.Laptops[0].Register(t.Context(), "right", false)
	testfiles.Must(t, err)
	for _, s := range v.Servers {
		s.Stop()
	}
	server := v.Servers[0]
	server.OrderTime = time.Millisecond

	// A new day has a new log, so the test must not cross midnight.
	v.Advance(time.Until(time.Now().Truncate(day).Add(day + time.Hour)))
	server.Start()

	peer := &friends.Peer{Address: server.Address()}
	card := protocol.CardKey(set.Card.Code)
	var account protocol.ReadResponse
	testfiles.Must(t, peer.Call(t.Context(), protocol.PathRead, &protocol.ReadRequest{Card: protocol.Public(card)}, &account))
	for range 8 {
		v.Advance(time.Hour)
		_, element := ppss.GenerateKey()
		guess := protocol.NewGuess(card, account.Owner.AccountID(), account.State.Numbers.Scope(), element)
		testfiles.Must(t, peer.Call(t.Context(), protocol.PathGuess, guess, new(protocol.Evaluation)))
	}

	testuser.Retry(t, "the end of the older proposals", func() error {
		var stacks bytes.Buffer
		err := pprof.Lookup("goroutine").WriteTo(&stacks, 2)
		if n := strings.Count(stacks.String(), "node.(*Node).submit("); n != 1 {
			return errors.Join(err, fmt.Errorf("%d proposals wait", n))
		}
		return err
	})
}
