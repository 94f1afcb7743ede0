package client_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/worldtest"
	"coffer/vault/protocol"
)

// Checks and recoveries work without the app's server.
func TestAppServerIsDown(t *testing.T) {
	w := worldtest.New(t, 1)
	chat := worldtest.NewApp(w)
	chat.AdmitAt(10, w.Servers...)
	phone := chat.NewPhone()
	card := w.Register(phone, "right")
	chat.Down.Store(true)

	w.Check(phone)
	if err := w.SignUp(chat.NewPhone()); !errors.Is(err, worldtest.ErrAppDown) {
		t.Errorf("a new user: %v", err)
	}
	recovery, err := client.FindInApp(t.Context(), card, chat.Ticket, chat.Pinned)
	w.Must(err)
	got, err := w.Try(recovery, "right")
	if err != nil || got.Key != phone.Keys[0] || !errors.Is(got.Warning, worldtest.ErrAppDown) {
		t.Errorf("the right password: %+v, %v", got, err)
	}
}

// No server knows a card that was made without a ticket, so the user must not get it.
func TestNewCardNeedsAppServer(t *testing.T) {
	w := worldtest.New(t, 1)
	chat := worldtest.NewApp(w)
	chat.AdmitAt(10, w.Servers...)
	phone := chat.NewPhone()
	w.Register(phone, "right")

	chat.Down.Store(true)
	for _, renew := range []bool{true, false} {
		if _, err := phone.Card(t.Context(), renew); !errors.Is(err, worldtest.ErrAppDown) {
			t.Errorf("Card(%v): %v", renew, err)
		}
	}
	if _, err := phone.Check(t.Context()); !errors.Is(err, worldtest.ErrAppDown) {
		t.Errorf("Check: %v", err)
	}

	chat.Down.Store(false)
	card, err := phone.Card(t.Context(), false)
	w.Must(err)
	w.Find(card)
}

// The attacker would find a new card where they found the old one.
func TestAppKeepsSpentCard(t *testing.T) {
	w := worldtest.New(t, 1)
	chat := worldtest.NewApp(w)
	chat.AdmitAt(10, w.Servers...)
	phone := chat.NewPhone()
	card := w.Register(phone, "right")
	countGuesses(w, card, protocol.GuessBudget)
	if p := w.Check(phone).Password; p.Card.Code != card.Code || p.Guesses != protocol.GuessBudget {
		t.Errorf("%+v", p)
	}
}

// The server has the id of the pinned vault, but no pinned key has chosen it.
func TestOnlyPinnedServersAreUsed(t *testing.T) {
	w := worldtest.New(t, 1)
	group, err := w.Anna.Group(t.Context())
	w.Must(err)
	group.Membership.Friends = []protocol.Friend{{Name: "Anna", Key: protocol.PublicKey{1}}}
	pinned := func(protocol.VaultID) (*protocol.Group, error) { return group, nil }

	recovery, err := client.FindInApp(t.Context(), w.Card, nil, pinned)
	w.Must(err)
	if _, err := recovery.Try(t.Context(), "right"); !errors.As(err, new(*client.QuorumError)) {
		t.Errorf("a try: %v", err)
	}
	before := w.Account(w.Servers[0], w.Card).State
	if len(before.Guesses) > 0 {
		t.Error("the server has counted a guess")
	}

	w.Must(w.Anna.JoinGroup(group.String()))
	if err := w.SignUp(w.Anna); !errors.Is(err, client.ErrNotAdmitted) {
		t.Errorf("a new password: %v", err)
	}
	if w.Account(w.Servers[0], w.Card).State.Numbers != before.Numbers {
		t.Error("the server has got a share of a new password")
	}
}

// Cleo's server does not admit the app. The user learns the reason, and needs the app's server only for changes.
func TestOneServerRefusesApp(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	chat := worldtest.NewApp(w)
	chat.AdmitAt(10, w.Servers[:2]...)
	phone := chat.NewPhone()

	_, err := phone.Register(t.Context(), "right", false)
	tooFew, ok := errors.AsType[*client.QuorumError](err)
	want := "only 2 of 3 servers took part; 3 are needed (missing: Cleo; Cleo: " + client.ErrTicket.Error()
	if !ok || !tooFew.NoSpare || !errors.Is(err, client.ErrTicket) || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
	w.Must(w.SignUp(phone))

	calls := 0
	phone.Ticket = func(context.Context, protocol.VaultID, protocol.PublicKey) ([]byte, error) {
		calls++
		return nil, worldtest.ErrAppDown
	}
	w.Check(phone)
	w.Must(phone.VerifyPassword(t.Context(), "right"))

	calls = 0
	if err := w.SignUp(phone); !errors.Is(err, worldtest.ErrAppDown) || calls != 1 {
		t.Errorf("a new password: %v, after %d calls of the app's server", err, calls)
	}
}

// A full HSM accepts parts, but refuses keys.
func TestOneServerRefusesKey(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	testvault.Refuse(w.Servers[2], protocol.PathKey, protocol.Refusal{Reason: protocol.Full})

	_, err := w.Anna.Register(t.Context(), "new", false)
	if err == nil || !strings.Contains(err.Error(), "Cleo: the server is full") {
		t.Errorf("got %v", err)
	}
}

func TestGuessNamesFullDisk(t *testing.T) {
	w := worldtest.New(t, 1)
	testvault.Refuse(w.Servers[0], protocol.PathGuess, protocol.Refusal{Reason: protocol.Full})

	_, err := w.Find(w.Card).Try(t.Context(), "any")
	if err == nil || !strings.Contains(err.Error(), "disk is full") {
		t.Errorf("got %v", err)
	}
}

// An app's user has nothing to reprint, so their new password locks out whoever may have the old card.
func TestNewPasswordReplacesSuspectCardInApp(t *testing.T) {
	w := worldtest.New(t, 1)
	chat := worldtest.NewApp(w)
	chat.AdmitAt(10, w.Servers...)
	phone := chat.NewPhone()
	first := w.Register(phone, "right")

	countGuesses(w, first, 1)
	second := w.Register(phone, "right")
	if second.Code == first.Code {
		t.Error("the card survives a guess")
	}
	w.Must(phone.Delete(t.Context()))
	if w.Register(phone, "right").Code == second.Code {
		t.Error("the card of a deleted password works again")
	}
}

func TestJoinGroupKeepsVault(t *testing.T) {
	w := worldtest.New(t, 1)
	group, err := w.Anna.Group(t.Context())
	w.Must(err)
	group.Membership.Vault[0]++
	if err := w.Anna.JoinGroup(group.String()); !errors.Is(err, client.ErrOtherVault) {
		t.Errorf("got %v", err)
	}
}
