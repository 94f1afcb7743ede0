package node_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/worldtest"
	"coffer/vault/protocol"
)

// removedGuest returns someone who has set the password "right", and whose invitation Anna has then taken back.
func removedGuest(w *worldtest.World) (*client.Client, client.Card) {
	guest := w.NewLaptop()
	w.Join(guest, w.Invitation(w.Anna, "Guest"))
	card := w.Register(guest, "right")
	w.Remove("Guest", w.Anna)
	return guest, card
}

// The password keeps working up to the daily quota, and reaching that costs one try, as it does for everybody.
func TestRemovedOwnerClearsGuesses(t *testing.T) {
	w := worldtest.New(t, 1)
	w.SetTime(time.Now())
	guest, card := removedGuest(w)

	// The laptop now has a part that no server accepts.
	w.Must(guest.UpdateMetadata(t.Context(), func([]byte) ([]byte, error) { return []byte("{}"), nil }))
	w.WantWrongPassword(w.Find(card), "a typo")
	w.Must(guest.VerifyPassword(t.Context(), "right"))

	uses := 0
	got, err := w.Try(w.Find(card), "right")
	for ; err == nil && got.Warning == nil; uses++ {
		got, err = w.Try(w.Find(card), "right")
	}
	if err != nil || uses <= protocol.GuessBudget {
		t.Fatalf("after %d uses: %+v, %v", uses, got, err)
	}
	if _, err := w.Try(w.Find(card), "right"); !errors.Is(err, client.ErrDailyLimit) {
		t.Errorf("beyond the quota: %v", err)
	}

	w.SetTime(w.Now().Add(24 * time.Hour))
	w.WantRecovers(guest, card, "right")
}

func TestRemovedOwnerChangesNothingElse(t *testing.T) {
	w := worldtest.New(t, 1)
	guest, card := removedGuest(w)
	server, owner := w.Servers[0], w.Owner(guest)
	want := w.Account(server, card).State.Numbers
	put := func(parts ...protocol.AccountPart) error {
		return w.Call(server, protocol.PathPut, &protocol.PutBatch{Owner: protocol.Public(owner), Parts: parts}, new(protocol.State))
	}

	for _, part := range []protocol.AccountPart{
		protocol.NewCardPart(owner, protocol.CardKey(protocol.NewCode()), want[protocol.KindCard]+1),
		protocol.NewAccountPart(owner, protocol.KindRecord, want[protocol.KindRecord]+1, nil),
		protocol.NewAccountPart(owner, protocol.KindMetadata, 1, make([]byte, protocol.MetadataSize)),
	} {
		if err := put(part); !worldtest.IsRefusal(err, protocol.NotAdmitted) {
			t.Errorf("part %d alone: %v", part.Kind, err)
		}

		want[protocol.KindReset]++
		w.Must(put(part, protocol.NewAccountPart(owner, protocol.KindReset, want[protocol.KindReset], nil)))
		if got := w.Account(server, card).State.Numbers; got != want {
			t.Errorf("part %d with a reset: the server has %v, want %v", part.Kind, got, want)
		}
	}
}

// Ben's and Cleo's servers report the version of 1.0.0-rc.5, and refuse resets as it does. Then Ben's is upgraded.
func TestRemovedOwnerDuringUpgrade(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	guest, card := removedGuest(w)
	for _, s := range w.Servers[1:] {
		testvault.Refuse(s, protocol.PathPut, protocol.Refusal{Reason: protocol.NotAdmitted})
		testvault.Forge(s, protocol.PathGossip, func(r *protocol.GossipResponse) { r.Status.Version = protocol.QuorumVersion })
	}
	restartAnna := func() {
		w.Servers[0].Stop()
		w.Servers[0].Start()
		w.WaitConnected()
	}
	restartAnna()

	for range 2 {
		if got, err := w.Try(w.Find(card), "right"); err != nil || got.Warning == nil {
			t.Fatalf("with one upgraded server: %+v, %v", got, err)
		}
	}

	w.Servers[1].Fault.Store(nil)
	restartAnna()
	w.Eventually("the guesses are cleared", func() error { return guest.VerifyPassword(t.Context(), "right") })
	w.WantRecovers(guest, card, "right")
}

// Ben's server has just been upgraded and accepts a reset, while Anna's still takes it for one of 1.0.0-rc.5.
func TestResetReachesServerWithOutdatedVersions(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	guest, card := removedGuest(w)
	anna, ben := w.Servers[0], w.Servers[1]
	for _, s := range w.Servers[1:] {
		testvault.Forge(s, protocol.PathGossip, func(r *protocol.GossipResponse) { r.Status.Version = protocol.QuorumVersion })
	}
	for _, s := range w.Servers[:2] {
		s.Stop()
		s.Start()
		w.WaitConnected()
	}

	owner := w.Owner(guest)
	number := w.Account(ben, card).State.Numbers[protocol.KindReset] + 1
	reset := &protocol.PutBatch{
		Owner: protocol.Public(owner),
		Parts: []protocol.AccountPart{protocol.NewAccountPart(owner, protocol.KindReset, number, nil)},
	}
	if err := w.Call(anna, protocol.PathPut, reset, new(protocol.State)); !worldtest.IsRefusal(err, protocol.NotAdmitted) {
		t.Fatalf("Anna's server knows of no quorum, but answers %v", err)
	}
	w.Eventually("Ben's server accepts the reset", func() error { return w.Call(ben, protocol.PathPut, reset, new(protocol.State)) })
	w.Eventually("Anna's server has the reset", func() error {
		if got := w.Account(anna, card).State.Numbers[protocol.KindReset]; got != number {
			return fmt.Errorf("it has reset %d, want %d", got, number)
		}
		return nil
	})
}
