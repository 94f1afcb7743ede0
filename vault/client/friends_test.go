package client_test

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/worldtest"
	"coffer/vault/protocol"
)

// Friends get the same protection: Ben cannot replace his working server while a guest's password needs it.
func TestFriendCannotStrandGuest(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	guest := w.NewLaptop()
	w.Join(guest, w.Invitation(w.Anna, "Guest"))
	card := w.Register(guest, "right")

	w.Replace(2)
	w.WaitWorking(w.Anna, 3)
	if got := w.Check(w.Anna).Coverage; got != (protocol.Coverage{Former: 1, NoSpare: 1}) {
		t.Errorf("after the first replacement: %+v", got)
	}

	if stranded, err := w.Anna.StrandedByRemoval(t.Context(), "ben"); stranded != 1 || err != nil {
		t.Errorf("removing Ben would strand %d passwords: %v", stranded, err)
	}

	next := w.NewServer()
	if _, err := w.Laptops[1].Join(t.Context(), next.Pairing(), "", false); !errors.Is(err, client.ErrServerNeeded) {
		t.Fatalf("the second replacement: %v", err)
	}
	w.WaitWorking(guest, 3)
	w.Join(w.Laptops[1], next.Pairing())
	w.WantRecovers(guest, card, "right")
}

// Anna's own password does not keep her from replacing the only server, because she can renew it. A guest's does.
func TestOnlyServerIsNeededByGuest(t *testing.T) {
	w := worldtest.New(t, 1)
	guest := w.NewLaptop()
	w.Join(guest, w.Invitation(w.Anna, "Guest"))
	w.Register(guest, "right")
	w.Join(w.Anna, w.Servers[0].Pairing())

	next := w.NewServer()
	if _, err := w.Anna.Join(t.Context(), next.Pairing(), "", false); !errors.Is(err, client.ErrServerNeeded) {
		t.Fatalf("got %v, want %v", err, client.ErrServerNeeded)
	}
	w.Must(guest.Delete(t.Context()))
	w.Join(w.Anna, next.Pairing())
}

func TestLowerThresholdNeedsConsent(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 5)
	w.Remove("Emil", w.Laptops[:3]...)
	w.Remove("Dora", w.Laptops[:3]...)
	if p := w.Check(w.Anna).Password; !errors.Is(p.RenewalErr, client.ErrLowerThreshold) || p.Needed != 3 {
		t.Errorf("%+v", p)
	}
	w.Must(w.Anna.Renew(t.Context()))
	if p := w.Check(w.Anna).Password; p.RenewalErr != nil || p.Needed != 2 || p.Working != 3 {
		t.Errorf("%+v", p)
	}
}

// Ben's second invitation for a guest ends unused. His first one still admits the guest.
func TestOlderInvitationStillAdmits(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	ben := w.Laptops[1]
	w.Join(w.NewLaptop(), w.Invitation(ben, "Guest"))
	w.Invitation(ben, "Guest")
	w.Advance(100 * day)
	w.Check(w.Anna)

	if names, err := w.Anna.Inviters("Guest"); err != nil || !slices.Equal(names, []string{"Ben"}) {
		t.Errorf("got %v, %v", names, err)
	}
}

// Ben's laptop is stolen. His new key is admitted at once, and gets his vote when the two others confirm it.
func TestNewKeyGetsVote(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	attacker, ben := w.Laptops[1], w.NewLaptop()
	ben.Keys = append(ben.Keys, attacker.Keys...)
	if j := w.Join(ben, w.Servers[1].Pairing()); !j.IsMember || j.Replaced { // as after a recovery with the paper key
		t.Errorf("with the old key: %+v", j)
	}
	card := w.Register(ben, "new")
	w.Join(ben, w.Invitation(w.Anna, "Ben"))
	w.Join(ben, w.Invitation(w.Laptops[2], "Ben"))
	w.Join(ben, w.Servers[1].Pairing())
	w.WantNames("Anna Ben Cleo")
	if c := w.Check(ben).Candidacy; c == nil || len(c.Voters) > 0 {
		t.Fatalf("the votes for the old key count for the new one: %+v", c)
	}
	w.Confirm(w.Anna, "Ben", ben)
	w.Confirm(w.Laptops[2], "Ben", ben)
	w.WantNames("Anna Ben Cleo")
	w.WantNames("Anna Ben Cleo") // Anna's first invitation for Ben does not bring the old key back
	if _, err := attacker.Remove(t.Context(), "Anna"); !errors.Is(err, client.ErrNotMember) {
		t.Errorf("the old key: %v", err)
	}
	ben.Keys = ben.Keys[:1]
	if !w.Check(ben).IsMember {
		t.Error("the new key is not in the list")
	}
	w.WantRecovers(ben, card, "new")
}

func TestInvitations(t *testing.T) {
	w := worldtest.New(t, 1)
	fails := func(c *client.Client, invitation client.Card, want string) {
		t.Helper()
		if _, err := c.Join(t.Context(), invitation, "Zoe", false); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	used := w.Invitation(w.Anna, "Ben")
	old := w.Invitation(w.Anna, "Cleo")
	ben := w.NewLaptop()
	w.Join(ben, used)
	w.Join(ben, used)
	if _, err := w.Anna.Confirm(t.Context(), "Ben", protocol.NewCode()); !errors.Is(err, client.ErrFriendCode) {
		t.Errorf("a vote with the code of another person: %v", err)
	}
	fails(w.NewLaptop(), used, "this invitation was already used. Tell Anna")
	fails(w.NewLaptop(), client.Card{Address: used.Address, Code: protocol.NewCode()}, "does not recognize this code")
	fails(w.NewLaptop(), w.Servers[0].Pairing(), "belongs to another vault")
	fails(ben, w.Servers[0].Pairing(), "another friend")
	testvault.Forge(w.Servers[0], protocol.PathGossip, func(n *protocol.GossipResponse) { // a false server signs the invitation itself
		for _, item := range n.Items {
			if i := item.Invitation; i != nil {
				i.Membership.Vault[0]++
			}
		}
	})
	fails(w.NewLaptop(), old, "does not recognize this code")
	w.Servers[0].Fault.Store(nil)

	pairing := w.NewServer().Pairing()
	w.Advance(32 * day)
	fails(w.NewLaptop(), pairing, "does not recognize this code")
	fails(w.NewLaptop(), old, "is no longer valid")
	slow := w.NewLaptop() // an attacker changes their clock
	slow.Now = nil
	w.Join(slow, old)
	if _, err := slow.Register(t.Context(), "right", true); err == nil {
		t.Error("the server accepts an invitation that has ended")
	}
	w.Remove("Ben", w.Anna)
	if _, err := ben.Register(t.Context(), "right", true); !errors.Is(err, client.ErrNotAdmitted) {
		t.Errorf("a removed guest: %v", err)
	}
}

// Anna changes to another vault while the first one is offline. When that is back, her account there is deleted.
func TestAnotherVault(t *testing.T) {
	w, other := worldtest.New(t, 1), worldtest.NewVault(t, 1)
	w.Servers[0].Stop()
	invitation := other.Invitation(other.Laptops[0], "Anne")
	if _, err := w.Anna.Join(t.Context(), invitation, "", false); !errors.Is(err, client.ErrOtherVault) {
		t.Errorf("an invitation changes the vault without a question: %v", err)
	}
	_, err := w.Anna.Join(t.Context(), invitation, "", true)
	w.Must(err)
	w.WantRecovers(w.Anna, w.Register(w.Anna, "new"), "new")
	w.Servers[0].Start()
	w.WantRecovers(w.Anna, w.Card, "right")
	w.Check(w.Anna)
	files, _ := filepath.Glob(w.Anna.Path + ".old-*")
	if _, err := client.Find(t.Context(), w.Card); !errors.Is(err, client.ErrUnknownCard) || len(files) > 0 {
		t.Errorf("the old card: %v; files: %q", err, files)
	}
}

// Anna replaces her key before the new vault has a password. The first vault has an account only for the old key.
func TestAnotherVaultAndKey(t *testing.T) {
	w, other := worldtest.New(t, 1), worldtest.NewVault(t, 1)
	_, err := w.Anna.Join(t.Context(), other.Invitation(other.Laptops[0], "Anne"), "", true)
	w.Must(err)
	w.Anna.Keys = append(w.NewLaptop().Keys, w.Anna.Keys...)
	w.WantRecovers(w.Anna, w.Register(w.Anna, "new"), "new")

	w.Check(w.Anna)
	files, _ := filepath.Glob(w.Anna.Path + ".old-*")
	if _, err := client.Find(t.Context(), w.Card); !errors.Is(err, client.ErrUnknownCard) || len(files) > 0 {
		t.Errorf("the old card: %v; files: %q", err, files)
	}
}

// The clock of the laptop is a year ahead while Anna chooses a server.
func TestServerWithWrongClock(t *testing.T) {
	w := worldtest.New(t, 1)
	w.Anna.Now = func() time.Time { return w.Now().Add(365 * day) }
	w.Replace(0)
	w.Anna.Now = w.Now
	w.Replace(0)
	w.Must(w.Anna.Renew(t.Context()))
	w.WantRecovers(w.Anna, w.Check(w.Anna).Password.Card, "right")
}

// An attacker reads both of Anna's invitations, and uses them with two servers. They get no vote and no part of her
// password.
func TestInvitationIsNoVote(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 1)
	for _, name := range []string{"Ben", "Cleo"} {
		attacker := w.NewLaptop()
		w.Join(attacker, w.Invitation(w.Anna, name))
		w.Join(attacker, w.NewServer().Pairing())

		person := w.NewLaptop()
		w.Join(person, w.Invitation(w.Anna, "Guest"))
		code, err := person.FriendCode()
		w.Must(err)
		if _, err := w.Anna.Confirm(t.Context(), name, code); !errors.Is(err, client.ErrFriendCode) {
			t.Errorf("the code of another person: %v", err)
		}
	}

	w.WantNames("Anna")
	if p := w.Check(w.Anna).Password; p.Needed != 1 || p.Working != 1 {
		t.Errorf("%+v", p)
	}
}

// Once two keys have used an invitation, even the right code gets no vote. A removal needs a server that receives it.
func TestVotesThatMustFail(t *testing.T) {
	w := worldtest.New(t, 1)
	invitation, ben := w.Invitation(w.Anna, "Ben"), w.NewLaptop()
	w.Join(ben, invitation)
	code, err := ben.FriendCode()
	w.Must(err)
	vault, err := ben.VaultID()
	w.Must(err)

	stolen := protocol.NewAdmission(protocol.NewInvitationKeys(invitation.Code).Key, vault, protocol.PublicKey{1})
	news := &protocol.GossipRequest{Items: []protocol.Item{{Admission: stolen}}}
	w.Must(w.Call(w.Servers[0], protocol.PathGossip, news, new(protocol.GossipResponse)))
	if _, err := w.Anna.Confirm(t.Context(), "Ben", code); !errors.Is(err, client.ErrFriendCode) {
		t.Errorf("a vote after the theft: %v", err)
	}

	w.Servers[0].Stop()
	if _, err := w.Anna.Remove(t.Context(), "Ben"); !errors.As(err, new(*client.QuorumError)) {
		t.Errorf("a removal without a server: %v", err)
	}
}
