package client_test

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/worldtest"
	"coffer/vault/protocol"
)

// report makes a server describe itself as change says.
func report(s *testvault.Server, change func(*protocol.Status)) {
	testvault.Forge(s, protocol.PathGossip, func(r *protocol.GossipResponse) { change(&r.Status) })
}

func unreached(s *protocol.Status) { s.NoInbound = true }

// wantTooFew enters the right password in a new recovery, and returns the error, which must contain text.
func wantTooFew(w *worldtest.World, text string) *client.QuorumError {
	w.T.Helper()
	_, err := w.Find(w.Card).Try(w.T.Context(), "right")
	tooFew, ok := errors.AsType[*client.QuorumError](err)
	if !ok || !strings.Contains(err.Error(), text) {
		w.T.Fatalf("got %v, want %q", err, text)
	}
	return tooFew
}

// Cleo's server is off, and Anna's says that it cannot be part of Ben's quorum.
func TestReportedOutageCostsNoTry(t *testing.T) {
	w := worldtest.New(t, 3)
	w.Servers[2].Stop()
	for reason, change := range map[string]func(*protocol.Status){
		"the other servers cannot reach it": unreached,
		"the server's disk is full":         func(s *protocol.Status) { s.Full = true },
	} {
		w.Servers[0].Fault.Store(nil)
		report(w.Servers[0], change)
		tooFew := wantTooFew(w, "2 are needed (missing: Anna, Cleo; Anna: "+reason+"). No try was counted.")
		if left := w.Find(w.Card).TriesLeft(); tooFew.GuessSent || left != protocol.GuessBudget {
			t.Errorf("%s: %d tries are left after %+v", reason, left, tooFew)
		}
		if p := w.Check(w.Anna).Password; p.Working != 1 {
			t.Errorf("%s: the status is %+v", reason, p)
		}
	}

	// The same recovery goes on as soon as the reports allow it.
	r := w.Find(w.Card)
	w.Servers[0].Fault.Store(nil)
	if _, err := w.Try(r, "right"); err != nil {
		t.Error(err)
	}
}

// Nobody reaches Anna's server, and Cleo's has lost its key. Each of the other two still finds a quorum.
func TestKeylessServerCompletesQuorum(t *testing.T) {
	w := worldtest.New(t, 3)
	report(w.Servers[0], unreached)
	w.Servers[2].LoseKeys()
	w.WantRecovers(w.Anna, w.Card, "right")
}

// A server of 1.0.0-rc.3 answers without asking the others.
func TestOlderServerNeedsNoQuorum(t *testing.T) {
	w := worldtest.New(t, 3)
	w.Servers[2].Stop()
	report(w.Servers[0], unreached)
	report(w.Servers[1], func(s *protocol.Status) { s.Version = 2 })
	w.WantRecovers(w.Anna, w.Card, "right")
}

// Cleo's server is off, and Ben's refuses guesses although it reports nothing. A script keeps retrying.
func TestUnreportedOutageCostsOneTry(t *testing.T) {
	for reason, first := range map[protocol.Reason]string{
		protocol.Full:  "Ben: the server's disk is full). This try was counted: 9 tries left.",
		protocol.Stale: "is being changed right now; try again. This try was counted: 9 tries left.",
	} {
		t.Run((&protocol.Refusal{Reason: reason}).Error(), func(t *testing.T) {
			w := worldtest.New(t, 3)
			w.Servers[2].Stop()
			testvault.Refuse(w.Servers[1], protocol.PathGuess, protocol.Refusal{Reason: reason})
			for run := range 3 {
				_, err := w.Find(w.Card).Try(t.Context(), "right")
				if err == nil || strings.HasSuffix(err.Error(), first) != (run == 0) {
					t.Errorf("run %d: %v", run+1, err)
				}
			}
			if left := w.Find(w.Card).TriesLeft(); left != 9 {
				t.Errorf("%d tries are left, want 9", left)
			}

			w.Servers[1].Fault.Store(nil)
			w.WantRecovers(w.Anna, w.Card, "right")
		})
	}
}

// A script opens the backups again and again, although each success needs one of the day's changes for its reset.
func TestDailyLimitCostsOneTry(t *testing.T) {
	w := worldtest.New(t, 1)
	w.SetTime(time.Now())
	guessFile := filepath.Join(t.TempDir(), "tries")
	run := func() (*client.RecoveryResult, error) {
		r := w.Find(w.Card)
		w.Must(r.TrackGuesses(guessFile))
		return w.Try(r, "right")
	}

	got, err := run()
	for err == nil && got.Warning == nil {
		got, err = run()
	}
	if err != nil || !strings.HasSuffix(got.Warning.Error(), "this try may stay counted: 9 tries left.") {
		t.Errorf("the last success: %+v, %v", got, err)
	}
	if _, err := run(); !errors.Is(err, client.ErrDailyLimit) {
		t.Errorf("the next run: %v", err)
	}
	if left := w.Find(w.Card).TriesLeft(); left != 9 {
		t.Errorf("%d tries are left, want 9", left)
	}

	// The try that stayed counted must not be taken for an attacker's, which would cost the owner their card.
	w.SetTime(w.Now().Add(day))
	if got, err := run(); err != nil || got.Warning != nil || got.ForeignGuesses {
		t.Errorf("the next day: %+v, %v", got, err)
	}
}

// Cleo has no card, and claims that the account has reached its limit.
func TestMinorityCannotClaimDailyLimit(t *testing.T) {
	w := worldtest.New(t, 3)
	w.WantWrongPassword(w.Find(w.Card), "typo")
	testvault.Refuse(w.Servers[2], protocol.PathPut, protocol.DailyLimit)
	w.WantRecovers(w.Anna, w.Card, "right")
}

// A server that has refused a guess can still have it counted later, so the user is promised nothing.
func TestRefusedGuessMayCount(t *testing.T) {
	w := worldtest.New(t, 1)
	testvault.Refuse(w.Servers[0], protocol.PathGuess, protocol.Refusal{Reason: protocol.Full})
	if !wantTooFew(w, "This try may have been counted: at worst 9 tries left.").GuessSent {
		t.Error("the error denies that the guess was sent")
	}
}
