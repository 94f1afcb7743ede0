package node_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

	"coffer/test/need"
	"coffer/vault/client"
	"coffer/vault/internal/worldtest"
	"coffer/vault/protocol"
)

func countGossip(w *worldtest.World) int {
	var gossip protocol.GossipResponse
	w.Must(w.Call(w.Servers[0], protocol.PathGossip, &protocol.GossipRequest{}, &gossip))
	return len(gossip.Items)
}

// An app admits users up to the limit of the servers. Neither the gossip nor the log grow with them.
func TestTickets(t *testing.T) {
	need.Slow(t)
	const users = 40
	w := worldtest.New(t, 3)
	chat := worldtest.NewApp(w)
	chat.AdmitAt(users+1, w.Servers...)
	w.WantRecovers(w.Anna, w.Card, "right")
	gossip := countGossip(w)
	logSize := w.Servers[0].Status().LogSize

	var phone *client.Client
	var card client.Card
	for range users {
		phone = chat.NewPhone()
		card = w.Register(phone, "right")
	}
	if countGossip(w) != gossip {
		t.Error("the gossip has grown")
	}
	// A record has more than 400 bytes. Elections add a little, too.
	if grown := w.Servers[0].Status().LogSize - logSize; grown > 400*users {
		t.Errorf("the log has grown by %d bytes", grown)
	}
	if err := w.SignUp(chat.NewPhone()); !worldtest.IsRefusal(err, protocol.Full) {
		t.Errorf("a user above the limit: %v", err)
	}

	// Full servers still count and clear the guesses of their users.
	recovery, err := client.FindInApp(t.Context(), card, chat.Ticket, chat.Pinned)
	w.Must(err)
	if left := w.WantWrongPassword(recovery, "typo").TriesLeft; left != protocol.GuessBudget-1 {
		t.Errorf("%d tries are left", left)
	}
	got, err := w.Try(recovery, "right")
	if err != nil || got.Key != phone.Keys[0] || got.Warning != nil {
		t.Fatalf("the right password: %+v, %v", got, err)
	}
	if n := w.Check(phone).Password.Guesses; n != 0 {
		t.Errorf("%d guesses are still counted", n)
	}

	// The phone brings its account and its ticket to a new server.
	w.Servers[1].Stop()
	w.Servers[1] = w.NewServer()
	chat.AdmitAt(users, w.Servers[1])
	w.Join(w.Laptops[1], w.Servers[1].Pairing())
	w.WaitWorking(phone, 3)
}

func TestMinorityAdmitsApp(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	chat := worldtest.NewApp(w)
	chat.AdmitAt(100, w.Servers[0])
	if err := w.SignUp(chat.NewPhone()); !errors.Is(err, client.ErrTicket) || !strings.Contains(err.Error(), "Ben: ") {
		t.Errorf("got %v, want that Ben's server refuses the ticket", err)
	}
}

func TestWrongTickets(t *testing.T) {
	w := worldtest.New(t, 1)
	chat := worldtest.NewApp(w)
	isRefused := func(what string, phone *client.Client) {
		t.Helper()
		err := w.SignUp(phone)
		if !errors.Is(err, client.ErrTicket) || !strings.Contains(err.Error(), "Anna: ") {
			t.Errorf("%s: %v", what, err)
		}
		if n := w.Servers[0].Status().Accounts; n != 1 {
			t.Errorf("%s: the server has %d accounts, want only Anna's", what, n)
		}
	}

	isRefused("a vault without apps", chat.NewPhone())
	chat.AdmitAt(100, w.Servers[0])
	isRefused("another app", worldtest.NewApp(w).NewPhone())

	phone := chat.NewPhone()
	phone.Ticket = func(ctx context.Context, vault protocol.VaultID, _ protocol.PublicKey) ([]byte, error) {
		return chat.Ticket(ctx, vault, protocol.Public(w.Owner(w.Anna)))
	}
	isRefused("the ticket of another user", phone)
	phone.Ticket = func(ctx context.Context, _ protocol.VaultID, owner protocol.PublicKey) ([]byte, error) {
		return chat.Ticket(ctx, protocol.VaultID{1}, owner)
	}
	isRefused("a ticket for another vault", phone)

	// An account does not replace the ticket.
	phone.Ticket = chat.Ticket
	w.Must(w.SignUp(phone))
	request := protocol.NewKeyRequest(w.Owner(phone), w.Servers[0].ID, protocol.NextNumber(w.Now(), 0), worldtest.RandomElement())
	if err := w.Call(w.Servers[0], protocol.PathKey, request, new(protocol.KeyResponse)); !worldtest.IsRefusal(err, protocol.NotAdmitted) {
		t.Errorf("a key request without a ticket: %v", err)
	}

	for _, text := range []string{"", chat.Group[:len(chat.Group)-4], strings.Replace(chat.Group, "-1.", "-2.", 1)} {
		if w.NewLaptop().JoinGroup(text) == nil {
			t.Errorf("%q is a group", text)
		}
	}
}

func TestLimitHoldsForConcurrentUsers(t *testing.T) {
	w := worldtest.New(t, 1)
	chat := worldtest.NewApp(w)
	chat.AdmitAt(3, w.Servers...)

	var all sync.WaitGroup
	for range 12 {
		phone := chat.NewPhone()
		all.Go(func() {
			if err := w.SignUp(phone); err != nil && !worldtest.IsRefusal(err, protocol.Full) {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if n := w.Servers[0].Status().Accounts; n != 3 {
		t.Errorf("the server has %d accounts", n)
	}
}
