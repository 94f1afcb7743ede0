package vault_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"coffer/raftstore"
	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// newShortTimeoutWorld returns three servers that wait only briefly for the log. They have run for an hour.
func newShortTimeoutWorld(t *testing.T) *world {
	w := newWorld(t, 3)
	for _, s := range w.Servers {
		s.Stop()
		s.OrderTime = 200 * time.Millisecond
		s.Start()
	}
	w.Advance(time.Hour)
	return w
}

// blockLog keeps the servers from ordering guesses.
func (w *world) blockLog() {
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
func (w *world) unblockLog() {
	for _, s := range w.Servers {
		s.Fault.Store(nil)
	}
	w.eventually("the servers exchange their guesses", func() error {
		if _, single, spent := w.testablePasswords(); single > 0 && !spent {
			return fmt.Errorf("%d guesses are on one server only", single)
		}
		return nil
	})
}

// guessOnce sends a new guess to one server, and does not repeat it.
func (w *world) guessOnce(s *testvault.Server) error {
	card := protocol.CardKey(w.card.Code)
	var account protocol.ReadResponse
	if err := w.call(s, protocol.PathRead, &protocol.ReadRequest{Card: protocol.Public(card)}, &account); err != nil {
		return err
	}

	g := protocol.NewGuess(card, account.Owner.AccountID(), account.State.Numbers.Scope(), element())
	return w.call(s, protocol.PathGuess, g, new(protocol.Evaluation))
}

// guessSeparately sends each server n guesses that the others do not get.
func (w *world) guessSeparately(n int) {
	var all sync.WaitGroup
	for _, s := range w.Servers {
		for range n {
			all.Go(func() {
				if err := w.guessOnce(s); err != nil && !errors.As(err, new(*protocol.Refusal)) {
					w.t.Error(err)
				}
			})
		}
	}
	all.Wait()
}

// testablePasswords returns how many passwords the counted guesses of three servers can test. An attacker can blind one
// password differently for each server. So two guesses that only a single server has counted test a password, too.
func (w *world) testablePasswords() (passwords, single int, spent bool) {
	servers := make(map[protocol.Element]int)
	spent = true
	for _, s := range w.Servers {
		guesses := w.account(s, w.card).State.Guesses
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
				w.blockLog()
				w.guessSeparately(n)
				w.unblockLog()
				w.Advance(time.Hour)
				passwords, _, spent = w.testablePasswords()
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
	w.blockLog()
	for hour := range 11 {
		w.guessSeparately(2)
		want := 3 * min(hour+1, protocol.GuessBudget) / 2
		if passwords, _, _ := w.testablePasswords(); passwords != want {
			t.Fatalf("after %d hours, the attacker has tested %d passwords, want %d", hour, passwords, want)
		}
		w.Advance(time.Hour)
	}
}

func TestRestartGivesNoGuess(t *testing.T) {
	need.Slow(t)
	w := newShortTimeoutWorld(t)
	w.blockLog()
	s := w.Servers[0]
	w.must(w.guessOnce(s))

	s.Stop()
	s.Start()
	if err := w.guessOnce(s); !isRefusal(err, protocol.RateLimited) {
		t.Errorf("a second guess in the same hour: %v", err)
	}
}

// The log is blocked permanently. The owner makes a typing mistake, and recovers an hour later. Nobody has to vote.
func TestOwnerWithBlockedLog(t *testing.T) {
	need.Slow(t)
	w := newShortTimeoutWorld(t)
	w.blockLog()
	w.Servers[2].Stop()
	r := w.find(w.card)
	earliest := time.Now().Add(time.Hour)
	w.wantWrongPassword(r, "typo")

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
		w.must(w.call(s, protocol.PathGuess, copied.Load(), new(protocol.Evaluation)))
	}
	got, err := r.Try(t.Context(), "right")
	if err != nil || got.Key != w.anna.Keys[0] || got.ForeignGuesses {
		t.Fatalf("an hour later: %+v, %v", got, err)
	}

	// The right password has begun a new reset, so the next recovery does not wait.
	if _, err := w.find(w.card).Try(t.Context(), "right"); err != nil {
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

	if err := w.guessOnce(old); !isRefusal(err, protocol.Unavailable) {
		t.Errorf("got %v", err)
	}
}
