package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"coffer/test/exhaustive"
	"coffer/test/need"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/worldtest"
	"coffer/vault/protocol"
)

func TestRecover(t *testing.T) {
	need.Slow(t)
	for _, n := range []int{1, 3, 5} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			w := worldtest.New(t, n)
			w.Must(w.Anna.UpdateMetadata(t.Context(), func([]byte) ([]byte, error) { return []byte("the bucket"), nil }))
			r := w.Find(w.Card)
			for _, s := range w.Servers { // the client sends the same bytes again
				s.DropResponses(protocol.PathGuess, 1)
			}
			if first, again := w.WantWrongPassword(r, "wrong"), w.WantWrongPassword(r, "wrong"); first.TriesLeft != 9 || again.TriesLeft != 9 {
				t.Errorf("the same wrong password twice: %v, %v", first, again)
			}
			got, err := w.Try(r, "right")
			if err != nil || got.Key != w.Anna.Keys[0] || string(got.Metadata) != "the bucket" || got.ForeignGuesses || got.Warning != nil {
				t.Fatalf("%+v, %v", got, err)
			}
			if left := w.Find(w.Card).TriesLeft(); left != 10 {
				t.Errorf("%d tries left after the right password", left)
			}
		})
	}
}

func TestTooFewServersWithoutSpare(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	w.Servers[1].Stop()
	w.Servers[2].Stop()

	_, err := w.Anna.Register(t.Context(), "new", client.AllowNoSpare)
	if tooFew, ok := errors.AsType[*client.QuorumError](err); !ok || tooFew.Needed != 2 || tooFew.NoSpare {
		t.Errorf("got %v, want that 2 servers are needed", err)
	}
}

func TestChangePassword(t *testing.T) {
	w := worldtest.New(t, 3)
	r := w.Find(w.Card)
	w.Servers[2].Stop()
	var missing *client.QuorumError
	if _, err := w.Anna.Register(t.Context(), "new", false); !errors.As(err, &missing) || !missing.NoSpare || !slices.Equal(missing.Missing, []string{"Cleo"}) {
		t.Fatalf("while no other server may fail: %v", err)
	}
	w.WantRecovers(w.Anna, w.Card, "right")
	set, err := w.Anna.Register(t.Context(), "new", true)
	if err != nil || set.Card != w.Card || !slices.Equal(set.Missing, []string{"Cleo"}) {
		t.Fatalf("%+v, %v", set, err)
	}
	w.WantWrongPassword(r, "right") // this recovery has read the old record
	w.Servers[2].Start()
	if p := w.Check(w.Anna).Password; p.Working != 3 || p.Guesses != 1 {
		t.Errorf("the laptop does not renew the record for Cleo's server, or clears the count: %+v", p)
	}
	if err := w.Anna.VerifyPassword(t.Context(), "right"); !errors.Is(err, client.ErrWrongPassword) {
		t.Errorf("the old password: %v", err)
	}
	w.Must(w.Anna.VerifyPassword(t.Context(), "new"))
	w.Servers[0].Stop()
	if w.WantRecovers(w.Anna, w.Card, "new").ForeignGuesses {
		t.Error("the right password on the laptop does not clear the count")
	}
}

// A laptop that was offline for a long time knows the old password. It renews nothing until the new one was typed there.
func TestOutdatedLaptopDoesNotRenew(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	r, second := w.Find(w.Card), w.NewLaptop()
	second.Keys = w.Anna.Keys
	_, err := w.Try(r, "right")
	w.Must(errors.Join(err, r.Save(second)))
	w.Register(second, "new")
	w.Servers[1].LoseKeys()
	if p := w.Check(w.Anna).Password; !errors.Is(p.RenewalErr, client.ErrUnknownPassword) || p.Working != 2 {
		t.Errorf("%+v", p)
	}
	if wrong := w.WantWrongPassword(w.Find(w.Card), "right"); len(wrong.Missing) > 0 {
		t.Errorf("it is useless to wait for a server without its key: %v", wrong)
	}
	w.Eventually("typing the password", func() error { return w.Anna.VerifyPassword(t.Context(), "new") })
	if p := w.Check(w.Anna).Password; p.RenewalErr != nil || p.Working != 3 || p.Guesses != 0 {
		t.Errorf("%+v", p)
	}
}

func TestRestoredServer(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 1)
	s, image := w.Servers[0], filepath.Join(t.TempDir(), "image")
	s.Stop()
	w.Must(exec.Command("cp", "-a", s.Dir, image).Run())
	s.Start()
	w.Register(w.Anna, "new")
	w.WantWrongPassword(w.Find(w.Card), "a guess")
	w.Check(w.Anna)
	s.Stop()
	w.Must(errors.Join(os.RemoveAll(s.Dir), os.Rename(image, s.Dir)))
	s.Start()
	w.Check(w.Anna)
	if wrong := w.WantWrongPassword(w.Find(w.Card), "right"); wrong.TriesLeft != 8 {
		t.Errorf("the restored server has forgotten a guess: %v", wrong)
	}
	w.WantRecovers(w.Anna, w.Card, "new")
}

// TestInterruptedRenewal ends a renewal before and after each request, with the laptop's file as it was at that moment.
func TestInterruptedRenewal(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	for step, ended := int32(1), true; ended; step++ {
		w.Servers[step%3].LoseKeys()
		ctx, kill := context.WithCancel(t.Context())
		var count atomic.Int32
		var file atomic.Pointer[[]byte]
		alive := func() bool {
			if count.Add(1) == step {
				b, _ := os.ReadFile(w.Anna.Path)
				file.Store(&b)
				kill()
			}
			return count.Load() < step
		}
		fault := func(out http.ResponseWriter, r *http.Request, h http.Handler) {
			change := r.URL.Path == protocol.PathKey || r.URL.Path == protocol.PathPut
			if change && !alive() {
				panic(http.ErrAbortHandler)
			}
			h.ServeHTTP(out, r)
			if change {
				alive()
			}
		}
		for _, s := range w.Servers {
			s.Fault.Store(&fault)
		}
		err := w.Anna.Renew(ctx)
		kill()
		for _, s := range w.Servers {
			s.Fault.Store(nil)
		}
		if ended = file.Load() != nil; ended {
			w.Must(os.WriteFile(w.Anna.Path, *file.Load(), 0o600))
		} else if err != nil || step < 12 {
			t.Fatalf("step %d: %v", step, err)
		}
		w.WantRecovers(w.Anna, w.Card, "right")
		w.Must(w.Anna.Renew(t.Context()))
		if p := w.Check(w.Anna).Password; p.Working != 3 {
			t.Fatalf("step %d: %+v", step, p)
		}
		if step%4 == 0 { // an account has 25 changes a day
			w.Advance(day)
		}
	}
}

func TestTenthTryIsCorrect(t *testing.T) {
	w := worldtest.New(t, 3)
	r := w.Find(w.Card)
	for i := range 9 {
		if wrong := w.WantWrongPassword(r, fmt.Sprint("wrong", i)); wrong.TriesLeft != 9-i {
			t.Fatalf("try %d: %v", i+1, wrong)
		}
	}
	if again := w.WantWrongPassword(r, "wrong0"); again.TriesLeft != 1 {
		t.Fatalf("the same password has cost another try: %v", again)
	}
	w.Servers[2].Stop()
	if got, err := w.Try(r, "right"); err != nil || got.Warning != nil || got.ForeignGuesses {
		t.Fatalf("%+v, %v", got, err)
	}
	w.WantRecovers(w.Anna, w.Card, "right")
}

// An attacker reads each new card, and uses all tries. The laptop replaces the card by itself only once a year.
func TestAttackerReadsEachCard(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	first, guesses := w.Card, 0
	for range 5 {
		guesses += w.SendAttackerGuesses(w.Card, 12, 2, w.Servers...)
		w.Card = w.Check(w.Anna).Password.Card
		w.Advance(70 * day)
	}
	if p := w.Check(w.Anna).Password; guesses != 20 || p.Guesses != 10 || !p.NewCard {
		t.Errorf("the attacker got %d guesses: %+v", guesses, p)
	}
	if _, err := client.Find(t.Context(), first); !errors.Is(err, client.ErrUnknownCard) {
		t.Errorf("the first card: %v", err)
	}
	w.Must(w.Anna.VerifyPassword(t.Context(), "right"))
	if _, err := w.Try(w.Find(w.Card), "right"); !errors.Is(err, client.ErrSpent) {
		t.Errorf("the right password on the laptop gives the attacker new tries: %v", err)
	}
	next, err := w.Anna.Card(t.Context(), true)
	w.Must(err)
	w.WantRecovers(w.Anna, next, "right")
}

// countGuesses has Anna's server count n guesses with a card, which is faster than having them answered.
func countGuesses(w *worldtest.World, card client.Card, n int) {
	w.T.Helper()
	account, key := w.Account(w.Servers[0], card), protocol.CardKey(card.Code)
	for range n {
		g := protocol.NewGuess(key, account.Owner.AccountID(), account.State.Numbers.Scope(), worldtest.RandomElement())
		w.Must(w.Call(w.Servers[0], protocol.PathCount, g, new(protocol.Counted)))
	}
}

// Within a year, neither the check nor the right password gives an attacker a third set of tries.
func TestSpentCardIsReplacedOnce(t *testing.T) {
	w := worldtest.New(t, 1)
	countGuesses(w, w.Card, protocol.GuessBudget)
	first := w.Check(w.Anna).Password
	if first.Card == w.Card || !first.NewCard {
		t.Fatalf("after ten guesses: %+v", first)
	}

	countGuesses(w, first.Card, protocol.GuessBudget)
	w.Advance(364 * day)
	w.Must(w.Anna.VerifyPassword(t.Context(), "right"))
	if p := w.Check(w.Anna).Password; p.Card != first.Card || p.Guesses != protocol.GuessBudget {
		t.Errorf("after twenty guesses: %+v", p)
	}
	if _, err := w.Anna.Card(t.Context(), false); !errors.Is(err, client.ErrSpent) {
		t.Errorf("a card without tries is offered for printing: %v", err)
	}
	if _, err := w.Find(first.Card).Try(t.Context(), "right"); !errors.Is(err, client.ErrSpent) {
		t.Errorf("the eleventh try: %v", err)
	}
}

func TestServerCannotReviveOldCard(t *testing.T) {
	w := worldtest.New(t, 1)
	old := w.Account(w.Servers[0], w.Card)
	next, err := w.Anna.Card(t.Context(), true)
	w.Must(err)
	testvault.Forge(w.Servers[0], protocol.PathRead, func(r *protocol.ReadResponse) { *r = *old })
	if w.Check(w.Anna).Password.Card != next {
		t.Error("the laptop returns to the old card")
	}
}

func TestHopelessTryIsNotCounted(t *testing.T) {
	w := worldtest.New(t, 1)
	w.Servers[0].LoseKeys()
	_, err := w.Find(w.Card).Try(t.Context(), "right")
	if left := w.Find(w.Card).TriesLeft(); !errors.Is(err, client.ErrKeyLost) || left != protocol.GuessBudget {
		t.Errorf("got %v, and %d tries are left", err, left)
	}
}

// The owner must not replace their printed card by one that the servers may lack.
func TestUnconfirmedCardNeedsServers(t *testing.T) {
	w := worldtest.New(t, 1)
	server := w.Servers[0]
	server.DropResponses(protocol.PathPut, 1000)
	if _, err := w.Anna.Card(t.Context(), true); err == nil {
		t.Fatal("a new card is made without an answer of the server")
	}
	server.DropResponses(protocol.PathPut, 0)

	server.Stop()
	if _, err := w.Anna.Card(t.Context(), false); err == nil {
		t.Error("the new card is shown, although no server has confirmed it")
	}
	if w.Check(w.Anna).Password.Card.Code != w.Card.Code {
		t.Error("the check reports the new card, which would replace the old one on the disks")
	}

	server.Start()
	var next client.Card
	w.Eventually("the server confirms the card", func() (err error) {
		next, err = w.Anna.Card(t.Context(), false)
		return err
	})
	w.WantRecovers(w.Anna, next, "right")

	server.Stop()
	offline, err := w.Anna.Card(t.Context(), false)
	if err != nil || offline.Code != next.Code {
		t.Errorf("the confirmed card is not shown without the server: %v", err)
	}
}

func TestNewPasswordAfterTenTries(t *testing.T) {
	w := worldtest.New(t, 1)
	w.SendAttackerGuesses(w.Card, 10, 1, w.Servers...)
	next := w.Register(w.Anna, "new")
	if n := w.SendAttackerGuesses(w.Card, 10, 1, w.Servers...); n != 0 {
		t.Errorf("the old card gets %d guesses", n)
	}
	w.WantRecovers(w.Anna, next, "new")
}

// An attacker with the card delivers the owner's parts in any order, so a reset that a new password's server still
// lacks would be worth ten more guesses. Ben's server misses the reset, and Cleo's could be lying about it.
func TestNewPasswordFollowsItsReset(t *testing.T) {
	w := worldtest.New(t, 3)
	anna, ben := w.Servers[0], w.Servers[1]
	numbers := func() protocol.Numbers { return w.Account(anna, w.Card).State.Numbers }
	first := numbers()
	w.Register(w.Anna, "second")
	second := numbers()
	if second[protocol.KindReset] != first[protocol.KindReset] {
		t.Error("a reset is signed although no guess was counted")
	}

	countGuesses(w, w.Card, 1)
	w.Check(w.Anna)
	testvault.Refuse(ben, protocol.PathPut, protocol.Refusal{Reason: protocol.Busy})
	if _, err := w.Anna.Register(t.Context(), "third", client.RequireSpare); !errors.As(err, new(*client.QuorumError)) {
		t.Fatalf("without Ben's confirmation of the reset: %v", err)
	}
	w.Must(w.Anna.ComparePassword("second"))
	if got := numbers(); got[protocol.KindRecord] != second[protocol.KindRecord] || got[protocol.KindReset] != second[protocol.KindReset]+1 {
		t.Errorf("the parts are %v after %v, want only a new reset", got, second)
	}

	ben.Fault.Store(nil)
	countGuesses(w, w.Card, 1)
	if card := w.Register(w.Anna, "third"); card != w.Card || w.Find(card).TriesLeft() != protocol.GuessBudget {
		t.Error("the new password has another card, or fewer than ten tries")
	}
}

// A change that cannot begin gives an attacker no new tries at the old password.
func TestRefusedPasswordKeepsCount(t *testing.T) {
	w := worldtest.New(t, 3)
	countGuesses(w, w.Card, 1)
	w.Servers[2].Stop()
	if _, err := w.Anna.Register(t.Context(), "new", client.RequireSpare); err == nil || w.Find(w.Card).TriesLeft() != 9 {
		t.Errorf("got %v, and %d tries are left", err, w.Find(w.Card).TriesLeft())
	}
}

// The card is replaced before the new password fails, so the owner has not seen it.
func TestFailedPasswordReportsNewCard(t *testing.T) {
	w := worldtest.New(t, 1)
	countGuesses(w, w.Card, protocol.GuessBudget)
	testvault.Refuse(w.Servers[0], protocol.PathKey, protocol.Refusal{Reason: protocol.Full})
	if _, err := w.Anna.Register(t.Context(), "new", client.RequireSpare); err == nil {
		t.Fatal("the password is set without a key")
	}

	w.Servers[0].Fault.Store(nil)
	p := w.Check(w.Anna).Password
	if !p.NewCard {
		t.Errorf("%+v", p)
	}
	w.WantRecovers(w.Anna, p.Card, "right")
}

// After a lockout, the owner sets a new password, but leaves before the card is printed.
func TestNewPasswordLeavesCardUnseen(t *testing.T) {
	w := worldtest.New(t, 1)
	countGuesses(w, w.Card, protocol.GuessBudget)
	w.Check(w.Anna)
	w.Register(w.Anna, "new")
	if p := w.Check(w.Anna).Password; !p.NewCard {
		t.Errorf("%+v", p)
	}
}

// Cleo replaces her server again and again, and claims that its key is lost. She answers each guess of an attacker, who
// tries each other server. The renewals give them no new guesses.
func TestFriendHelpsAttacker(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	guesses, records := 0, make(map[uint64]bool)
	days := exhaustive.Rounds(8, 365)
	for range days {
		testvault.Forge(w.Replace(2), protocol.PathRead, func(c *protocol.ReadResponse) { c.State.HasKey = false })
		w.WaitConnected()
		for range 3 {
			p := w.Check(w.Anna).Password
			records[w.Account(w.Servers[0], p.Card).State.Numbers[protocol.KindRecord]] = true
		}
		guesses += w.SendAttackerGuesses(w.Card, 1, 1, w.Servers[0]) + w.SendAttackerGuesses(w.Card, 1, 1, w.Servers[1])
		w.Advance(day)
	}
	if guesses < 10 || guesses > 20 || len(records) < days || len(records) > days+1 {
		t.Errorf("%d guesses and %d records in %d days", guesses, len(records), days)
	}
	w.WantRecovers(w.Anna, w.Check(w.Anna).Password.Card, "right")
}

// Each server is replaced in turn, so only the laptop can tell the last one of the first guesses.
func TestNewServersKnowGuesses(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 1)
	guesses := 0
	for range 3 {
		guesses += w.SendAttackerGuesses(w.Card, 3, 1, w.Servers...)
		w.Check(w.Anna)
		w.Replace(0)
		w.Must(w.Anna.Renew(t.Context()))
	}
	if guesses += w.SendAttackerGuesses(w.Card, 10, 1, w.Servers...); guesses != 10 {
		t.Errorf("the attacker got %d guesses", guesses)
	}
}

func TestTooFewServers(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	w.Servers[1].LoseKeys()
	w.Servers[2].Stop()
	r := w.Find(w.Card)
	var quorumErr *client.QuorumError
	if _, err := r.Try(t.Context(), "right"); !errors.As(err, &quorumErr) || w.Find(w.Card).TriesLeft() != 10 {
		t.Fatalf("a try counts in vain: %v", err)
	}
	w.Servers[2].Start()
	if _, err := w.Try(r, "right"); err != nil {
		t.Errorf("after the server is back: %v", err)
	}
	w.Servers[1].LoseKeys()
	w.Servers[2].LoseKeys()
	if _, err := w.Try(w.Find(w.Card), "right"); !errors.Is(err, client.ErrKeyLost) {
		t.Errorf("without keys: %v", err)
	}
}

// While one server lies and another one is offline, the right password looks wrong. It counts once.
func TestOneServerLies(t *testing.T) {
	w := worldtest.New(t, 3)
	w.Servers[0].Lies.Store(true)
	testvault.Forge(w.Servers[0], protocol.PathPut, func(s *protocol.State) { s.Numbers[protocol.KindRecord]++ })
	w.Servers[1].Stop()
	r := w.Find(w.Card)
	for range 2 {
		if wrong := w.WantWrongPassword(r, "right"); wrong.TriesLeft != 9 || !slices.Equal(wrong.Missing, []string{"Ben"}) {
			t.Fatal(wrong)
		}
	}
	w.Servers[1].Start()
	w.Eventually("the right password", func() error {
		_, err := r.Try(t.Context(), "right")
		return err
	})
	if !need.Short(t) {
		w.WantRecovers(w.Anna, w.Register(w.Anna, "new"), "new")
	}
}

// Cleo's server claims that its key is lost, and spoils each renewal. This must not use up the keys of the day.
func TestSabotagedRenewals(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	w.Servers[2].LoseKeys()
	var requests atomic.Int32
	testvault.Forge(w.Servers[2], protocol.PathKey, func(k *protocol.KeyResponse) {
		requests.Add(1)
		k.Public = protocol.Element{}
	})
	for range 3 {
		w.Check(w.Anna)
	}
	if n := requests.Load(); n > 1 {
		t.Errorf("%d renewals in an hour", n)
	}
	w.Servers[2].Fault.Store(nil)
	w.Advance(time.Hour)
	w.WaitWorking(w.Anna, 3)
}

func TestTryReportsUndeliveredReset(t *testing.T) {
	w := worldtest.New(t, 1)
	w.WantWrongPassword(w.Find(w.Card), "typo")
	w.Check(w.Anna)
	w.Servers[0].Stop()
	if err := w.Anna.VerifyPassword(t.Context(), "right"); !errors.As(err, new(*client.QuorumError)) {
		t.Errorf("no server has cleared the count: %v", err)
	}
}

// Another machine sets a password just before Anna's request arrives. She must not be told that hers is in effect.
func TestConcurrentChange(t *testing.T) {
	for name, path := range map[string]string{"key": protocol.PathKey, "record": protocol.PathPut} {
		t.Run(name, func(t *testing.T) {
			w := worldtest.New(t, 1)
			server, second := w.Servers[0], w.NewLaptop()
			second.Keys = w.Anna.Keys
			second.Now = func() time.Time { return w.Now().Add(time.Hour) }
			w.Join(second, server.Pairing())

			overtake := func(out http.ResponseWriter, r *http.Request, h http.Handler) {
				if r.URL.Path == path {
					server.Fault.Store(nil)
					if _, err := second.Register(t.Context(), "second", client.RequireSpare); err != nil {
						t.Error(err)
					}
				}
				h.ServeHTTP(out, r)
			}
			server.Fault.Store(&overtake)
			if _, err := w.Anna.Register(t.Context(), "first", client.RequireSpare); !errors.Is(err, client.ErrConcurrentChange) {
				t.Errorf("got %v, want %v", err, client.ErrConcurrentChange)
			}
		})
	}
}

// The laptop crashes while a new password is on its way. Some servers may have it, so the laptop must finish the change.
func TestChangeIsSavedBeforeItIsSent(t *testing.T) {
	w := worldtest.New(t, 1)
	var atCrash atomic.Pointer[[]byte]
	ctx, crash := context.WithCancel(t.Context())
	defer crash()
	fault := func(out http.ResponseWriter, r *http.Request, h http.Handler) {
		if r.URL.Path == protocol.PathPut {
			file, _ := os.ReadFile(w.Anna.Path)
			atCrash.CompareAndSwap(nil, &file)
			crash()
			panic(http.ErrAbortHandler)
		}
		h.ServeHTTP(out, r)
	}
	w.Servers[0].Fault.Store(&fault)
	if _, err := w.Anna.Register(ctx, "new", client.RequireSpare); !errors.As(err, new(*client.QuorumError)) {
		t.Fatalf("no server has stored the password: %v", err)
	}

	w.Servers[0].Fault.Store(nil)
	w.Must(os.WriteFile(w.Anna.Path, *atCrash.Load(), 0o600))
	w.Check(w.Anna)
	w.WantRecovers(w.Anna, w.Card, "new")
}

// The password of a replaced backup key is reported, and then deleted. The new key keeps its password.
func TestCheckOldKeys(t *testing.T) {
	w := worldtest.New(t, 1)
	countGuesses(w, w.Card, 2)
	w.Anna.Keys = append(w.NewLaptop().Keys, w.Anna.Keys...)
	card := w.Register(w.Anna, "new")
	if old, err := w.Anna.CheckOldKeys(t.Context(), false); err != nil || old.Passwords != 1 || old.Guesses != 2 {
		t.Errorf("got %+v, %v, want one password with two guesses", old, err)
	}

	w.Servers[0].Stop()
	if _, err := w.Anna.CheckOldKeys(t.Context(), true); !errors.As(err, new(*client.QuorumError)) {
		t.Errorf("no server has got the deletion: %v", err)
	}

	w.Servers[0].Start()
	if old, err := w.Anna.CheckOldKeys(t.Context(), false); err != nil || old.Passwords != 0 {
		t.Errorf("after the deletion: %+v, %v", old, err)
	}
	if _, err := client.Find(t.Context(), w.Card); !errors.Is(err, client.ErrUnknownCard) {
		t.Errorf("the old card: %v", err)
	}
	w.Find(card)
}

// One server of three is no majority, so nothing that it alone has confirmed may be reported as done.
func TestMinorityConfirmsNothing(t *testing.T) {
	w := worldtest.New(t, 3)
	ctx := t.Context()
	wantQuorumError := func(what string, err error) {
		t.Helper()
		if !errors.As(err, new(*client.QuorumError)) {
			t.Errorf("%s: got %v, want too few servers", what, err)
		}
	}

	w.Servers[2].Stop()
	w.Servers[1].LoseKeys()
	_, err := w.Find(w.Card).Try(ctx, "right")
	wantQuorumError("a try with one key", err)
	if left := w.Find(w.Card).TriesLeft(); left != protocol.GuessBudget {
		t.Errorf("the hopeless try has left %d", left)
	}

	testvault.Forge(w.Servers[1], protocol.PathKey, func(k *protocol.KeyResponse) { k.Public = protocol.Element{1} })
	_, err = w.Anna.Register(ctx, "new", client.AllowNoSpare)
	wantQuorumError("a password with one valid key", err)
	w.Must(w.Anna.ComparePassword("right"))

	testvault.Refuse(w.Servers[1], protocol.PathPut, protocol.Refusal{Reason: protocol.Full})
	_, err = w.Anna.Card(ctx, true)
	wantQuorumError("a new card", err)
	if card, _, err := w.Anna.KnownCard(); err != nil || card.Code != w.Card.Code {
		t.Errorf("the card that one server has is known to work: %v", err)
	}

	w.Servers[1].Stop()
	_, err = w.Anna.Group(ctx)
	wantQuorumError("the group", err)
	wantQuorumError("a renewal", w.Anna.Renew(ctx))
	wantQuorumError("a deletion", w.Anna.Delete(ctx))
	wantQuorumError("the same deletion again", w.Anna.Delete(ctx))
}

// A recovery that began with a card ends when the owner replaces the card or deletes the password.
func TestRecoveryNoticesRevocation(t *testing.T) {
	w := worldtest.New(t, 1)
	first := w.Find(w.Card)
	next, err := w.Anna.Card(t.Context(), true)
	w.Must(err)
	second := w.Find(next)
	for range 2 {
		if _, err := first.Try(t.Context(), "right"); !errors.Is(err, client.ErrOldCard) {
			t.Errorf("a replaced card: %v", err)
		}
	}

	w.Must(w.Anna.Delete(t.Context()))
	if _, err := second.Try(t.Context(), "right"); !errors.Is(err, client.ErrOldCard) {
		t.Errorf("a deleted password: %v", err)
	}
	if err := w.Anna.VerifyPassword(t.Context(), "right"); !errors.Is(err, client.ErrNoPassword) {
		t.Errorf("verifying a deleted password: %v", err)
	}
	if _, _, err := w.Anna.KnownCard(); !errors.Is(err, client.ErrNoPassword) {
		t.Errorf("the card of a deleted password: %v", err)
	}
}

// A machine on which the current password was never typed must ask the vault, and must not accept the old password.
func TestVerifyUnknownPassword(t *testing.T) {
	w := worldtest.New(t, 1)
	r, second := w.Find(w.Card), w.NewLaptop()
	second.Keys = w.Anna.Keys
	_, err := w.Try(r, "right")
	w.Must(errors.Join(err, r.Save(second)))
	if !second.KnowsPassword() {
		t.Error("the recovered machine could not renew the password")
	}

	w.Register(second, "new")
	if err := w.Anna.VerifyPassword(t.Context(), "right"); !errors.As(err, new(*client.WrongPasswordError)) {
		t.Errorf("the old password: %v", err)
	}
	if err := w.Anna.ComparePassword("right"); !errors.Is(err, client.ErrUnknownPassword) || w.Anna.KnowsPassword() {
		t.Errorf("the old password, offline: %v", err)
	}

	testvault.Refuse(w.Servers[0], protocol.PathPut, protocol.Refusal{Reason: protocol.Full})
	if err := w.Anna.VerifyPassword(t.Context(), "new"); !worldtest.IsRefusal(err, protocol.Full) {
		t.Errorf("the right password has not cleared the count, but the error is %v", err)
	}
}

// The metadata holds access keys. The servers cannot read it, it is never cut short, and it is not changed blindly.
func TestMetadata(t *testing.T) {
	w := worldtest.New(t, 1)
	set := func(content []byte) error {
		return w.Anna.UpdateMetadata(t.Context(), func([]byte) ([]byte, error) { return content, nil })
	}
	longest := bytes.Repeat([]byte("ab"), 1009)
	w.Must(set(longest))
	if err := set(append(longest, 'c')); !errors.Is(err, client.ErrMetadataSize) {
		t.Errorf("one byte too many: %v", err)
	}
	if bytes.Contains(protocol.Encode(w.Account(w.Servers[0], w.Card)), longest[:16]) {
		t.Error("the server can read the metadata")
	}
	if got := w.WantRecovers(w.Anna, w.Card, "right").Metadata; !bytes.Equal(got, longest) {
		t.Errorf("a recovery gets %d other bytes", len(got))
	}

	w.Servers[0].Stop()
	if err := set([]byte("new")); !errors.As(err, new(*client.QuorumError)) {
		t.Errorf("without a server: %v", err)
	}
}
