package node_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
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

// Only Anna's server knows six guesses, as if it alone had applied the end of a log. It is the last one to answer.
func TestQuorumWaitsForSlowServer(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	anna, ben := w.Servers[0], w.Servers[1]
	account := w.Account(anna, w.Card)
	p := &protocol.PutBatch{Owner: account.Owner}
	for range 6 {
		g := protocol.NewGuess(protocol.CardKey(w.Card.Code), p.Owner.AccountID(), account.State.Numbers.Scope(), worldtest.RandomElement())
		p.Guesses = append(p.Guesses, *g)
	}
	p.Sign(w.Owner(w.Anna))
	w.Must(w.Call(anna, protocol.PathPut, p, new(protocol.State)))

	delay := func(out http.ResponseWriter, r *http.Request, h http.Handler) {
		if r.URL.Path == protocol.PathRead {
			time.Sleep(100 * time.Millisecond)
		}
		h.ServeHTTP(out, r)
	}
	anna.Fault.Store(&delay)

	// On a busy machine, Anna's server can miss its second, so Ben's gets several chances.
	w.SendAttackerGuesses(w.Card, 4, 1, ben)
	waitCounted(w, ben, 10)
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
	waitResubmitted(w)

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

// waitResubmitted waits until no server has a guess left that it must add to the log.
func waitResubmitted(w *worldtest.World) {
	w.T.Helper()
	for _, s := range w.Servers {
		testuser.Eventually(w.T, "the server has no unordered guess", func() bool {
			marks, _ := os.ReadDir(filepath.Join(s.Dir, "unordered"))
			return len(marks) == 0
		})
	}
}

// Each server counts a guess of its own, and restarts on the next day. Nobody tries the account in the new log.
func TestLocalGuessesOutliveTheirLog(t *testing.T) {
	need.Slow(t)
	w := newShortTimeoutWorld(t)
	blockLog(w)
	guessSeparately(w, 1)
	for _, s := range w.Servers {
		s.Stop()
		s.Fault.Store(nil)
	}

	w.Advance(day)
	for _, s := range w.Servers {
		s.Start()
	}
	for _, s := range w.Servers {
		waitCounted(w, s, 3)
	}
	waitResubmitted(w)
}

// A server that has missed nine guesses must learn them after its first local guess, or each short outage would give
// it another one.
func TestCatchUpAfterLocalGuess(t *testing.T) {
	need.Slow(t)
	w := newShortTimeoutWorld(t)
	absent := w.Servers[2]
	absent.Stop()
	for _, s := range w.Servers[:2] {
		s.Stop()
		s.OrderTime = time.Minute
		s.Start()
	}
	w.SendAttackerGuesses(w.Card, 9, 2, w.Servers[0], w.Servers[1])

	w.Advance(day)
	blockLog(w)
	absent.Start()
	w.Must(guessOnce(w, absent))
	unblockLog(w)
	waitCounted(w, absent, 10)
}

// Anna's server has missed six guesses, and forms a majority with a new server that knows nothing of them either.
func TestNewServerCannotVouchForGuesses(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	anna, ben := w.Servers[0], w.Servers[1]
	anna.Stop()
	w.SendAttackerGuesses(w.Card, 6, 2, ben, w.Servers[2])
	waitResubmitted(w)

	w.Advance(day)
	anna.OrderTime = time.Second
	anna.Start()
	fresh := w.Replace(2)
	w.Eventually("the new server is known", func() error {
		w.Check(w.Laptops[2])
		if anna.Coverage().Former == 0 {
			return os.ErrNotExist
		}
		return nil
	})
	ben.Stop()
	waitLeader(w, anna, fresh)

	w.Must(guessOnce(w, anna))
	if err := guessOnce(w, anna); !worldtest.IsRefusal(err, protocol.RateLimited) {
		t.Errorf("a second guess without Ben's server: %v", err)
	}
	ben.Start()
	waitCounted(w, anna, 7)
}

// Two of the three logs are full, as 1.0.0-rc.2 leaves them in a vault with many abandoned accounts.
func TestSpareLog(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	waitLeader(w, w.Servers...)
	for _, s := range w.Servers[:2] {
		s.Stop()
		logs, err := filepath.Glob(filepath.Join(s.Dir, "log", "*"))
		w.Must(err)
		for _, log := range logs {
			w.Must(os.Truncate(log, raftstore.MaxSize))
		}
	}
	w.Servers[0].Start()
	w.Servers[1].Start()

	// The servers stay in the spare log after a restart, and only the log can bring them the guesses.
	for round := range 2 {
		if answered := w.SendAttackerGuesses(w.Card, 3, 1, w.Servers[0]); answered != 3 {
			t.Fatalf("%d of three guesses were answered", answered)
		}
		for _, s := range w.Servers {
			waitCounted(w, s, 3*(round+1))
		}
		for _, s := range w.Servers {
			s.Stop()
			s.Start()
		}
	}
}
