package friends

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"coffer/vault/protocol"
)

func newKey() ed25519.PrivateKey {
	_, key, _ := ed25519.GenerateKey(nil)
	return key
}

// testVault is a vault of Anna, Ben and Mallory, as one machine sees it.
type testVault struct {
	*Vault
	t                  *testing.T
	anna, ben, mallory ed25519.PrivateKey
	number             uint64 // of the last invitation
}

func newTestVault(t *testing.T) *testVault {
	c := &testVault{t: t, anna: newKey(), ben: newKey(), mallory: newKey()}
	c.Vault, _ = New(protocol.SignedMembership{Membership: protocol.Membership{Number: 1, Friends: []protocol.Friend{
		{Name: "Anna", Key: protocol.Public(c.anna)}, {Name: "Ben", Key: protocol.Public(c.ben)}, {Name: "Mallory", Key: protocol.Public(c.mallory)},
	}}})
	return c
}

func (v *testVault) add(i protocol.Item) bool { return v.Add(time.Now(), false, i) }

func (v *testVault) signInvitation(by ed25519.PrivateKey, name string, invitation *protocol.InvitationKeys) bool {
	v.number = protocol.NextNumber(time.Now(), v.number)
	return v.add(protocol.Item{Invitation: protocol.NewInvitation(by, v.Membership(), name, v.number, invitation)})
}

func (v *testVault) admit(by, key ed25519.PrivateKey) bool {
	return v.add(protocol.Item{Admission: protocol.NewAdmission(by, v.Membership().Vault, protocol.Public(key))})
}

func (v *testVault) vote(by ed25519.PrivateKey, invitation *protocol.InvitationKeys, user ed25519.PrivateKey) bool {
	vote := protocol.NewVote(by, v.Membership().Vault, protocol.Public(invitation.Key), protocol.Public(user))
	return v.add(protocol.Item{Vote: vote})
}

// invite is like [testVault.sendInvitation], and also votes for the keys.
func (v *testVault) invite(by ed25519.PrivateKey, name string, keys ...ed25519.PrivateKey) *protocol.InvitationKeys {
	invitation := v.sendInvitation(by, name, keys...)
	for _, key := range keys {
		v.vote(by, invitation, key)
	}
	return invitation
}

// sendInvitation lets the keys use a new invitation, and choose a server.
func (v *testVault) sendInvitation(by ed25519.PrivateKey, name string, keys ...ed25519.PrivateKey) *protocol.InvitationKeys {
	invitation := protocol.NewInvitationKeys(protocol.NewCode())
	v.signInvitation(by, name, invitation)
	for _, key := range keys {
		v.admit(invitation.Key, key)
		v.choose(key, v.confirm(key))
	}
	return invitation
}

func (v *testVault) confirm(owner ed25519.PrivateKey) protocol.Confirmation {
	return v.confirmOn(elliptic.P256(), owner)
}

func (v *testVault) confirmOn(curve elliptic.Curve, owner ed25519.PrivateKey) protocol.Confirmation {
	key, _ := ecdsa.GenerateKey(curve, rand.Reader)
	return v.confirmWith(key, owner)
}

func (v *testVault) confirmWith(key *ecdsa.PrivateKey, owner ed25519.PrivateKey) (confirmation protocol.Confirmation) {
	confirmation.PublicKeyInfo, _ = x509.MarshalPKIXPublicKey(key.Public())
	confirmation.Sig, _ = ecdsa.SignASN1(rand.Reader, key, protocol.ConfirmationHash(v.Membership().Vault, protocol.Public(owner)))
	return confirmation
}

func (v *testVault) choose(owner ed25519.PrivateKey, confirmation protocol.Confirmation) bool {
	_, number := v.Server(protocol.Public(owner))
	return v.add(protocol.Item{Server: protocol.NewServerChoice(owner, v.Membership().Vault, number+1, confirmation)})
}

// converge lets the laptops vote, and checks the friends afterwards.
func (v *testVault) converge(after string, want ...ed25519.PrivateKey) {
	v.t.Helper()
	for _, key := range []ed25519.PrivateKey{v.anna, v.ben, v.mallory, v.anna} {
		v.Vote(key)
	}
	for _, key := range want {
		if membership := v.Membership(); !membership.Has(protocol.Public(key)) || len(membership.Friends) != len(want) {
			v.t.Fatalf("after %s: %+v", after, membership.Friends)
		}
	}
}

// Mallory tries to get a second vote with the help of Anna's invitations.
func TestHostileFriendGetsNoSecondVote(t *testing.T) {
	c := newTestVault(t)
	dora := newKey()
	puppet := newKey()
	c.invite(c.anna, "Dora", dora)
	c.invite(c.mallory, "Ben", dora)
	c.converge("invitations for two names", c.anna, c.ben, c.mallory)
	c.invite(c.anna, "Emil", puppet, newKey())
	c.invite(c.mallory, "Emil", puppet)
	c.converge("an invitation that two people have used", c.anna, c.ben, c.mallory)

	// Anna's invitation for Ben is from the time before he joined. Only the attacker's use of it reaches this machine.
	invitation, before := protocol.NewInvitationKeys(protocol.NewCode()), &protocol.Membership{Friends: c.Membership().Friends[:1]}
	c.add(protocol.Item{Invitation: protocol.NewInvitation(c.anna, before, "Ben", c.number, invitation)})
	c.admit(invitation.Key, puppet)
	c.vote(c.anna, invitation, puppet)
	c.invite(c.mallory, "Ben", puppet)
	c.converge("an old invitation", c.anna, c.ben, c.mallory)

	next := protocol.Membership{Number: 2, Friends: c.Membership().Friends[2:]}
	forged := next.Vote(c.mallory)
	forged.By = protocol.Public(c.anna)
	for _, second := range []protocol.Signed{next.Vote(c.mallory), next.Vote(puppet), forged} {
		c.add(protocol.Item{Membership: &protocol.SignedMembership{Membership: next, Votes: []protocol.Signed{next.Vote(c.mallory), second}}})
	}
	c.converge("false votes", c.anna, c.ben, c.mallory)
}

// Mallory floods the machines with memberships, up to the highest number. She is removed, and her old invitations do
// not bring her back.
func TestRemovalDuringFlood(t *testing.T) {
	c := newTestVault(t)
	c.invite(c.anna, "Mallory", c.mallory)
	c.invite(c.ben, "Mallory", c.mallory)
	c.signInvitation(c.anna, "Mallory", nil)
	for number := range uint64(50) {
		for _, friends := range [][]protocol.Friend{c.Membership().Friends[1:], c.Membership().Friends[:1]} {
			l := protocol.Membership{Number: 20*number + 21, Friends: friends}
			c.add(protocol.Item{Membership: &protocol.SignedMembership{Membership: l, Votes: []protocol.Signed{l.Vote(c.mallory)}}})
		}
		c.Vote(c.anna)
	}
	if n := len(c.state.Proposed); n > maxVotes+1 {
		t.Errorf("the machine keeps %d proposals", n)
	}
	c.signInvitation(c.ben, "Mallory", nil)
	c.converge("the removal", c.anna, c.ben)
	if c.Admits(protocol.Public(c.mallory)) {
		t.Error("Mallory may still have an account")
	}
}

func TestLimits(t *testing.T) {
	c := newTestVault(t)
	count := func(what string, least, most int, f func(i int) bool) {
		t.Helper()
		n := 0
		for n <= most && f(n) {
			n++
		}
		if n < least || n > most {
			t.Errorf("%d %s are accepted", n, what)
		}
	}
	key := c.invite(c.mallory, "Guest").Key
	count("keys of one invitation", 3, 3, func(int) bool {
		old := key
		key = newKey()
		return c.admit(old, key)
	})
	count("more invitations", 29, 29, func(i int) bool {
		return c.signInvitation(c.mallory, fmt.Sprint(i), &protocol.InvitationKeys{Key: newKey()})
	})
	if c.admit(newKey(), newKey()) || c.signInvitation(newKey(), "Guest", nil) || c.choose(c.ben, c.confirm(c.anna)) {
		t.Error("the machine accepts an item of a stranger, or a server that belongs to another friend")
	}
	if !c.signInvitation(c.mallory, "Anna", nil) {
		t.Error("a friend without invitations cannot vote any more")
	}
}

// Mallory agrees to Anna's guest, whom Ben has not invited. Anna and Ben must still sign the same membership.
func TestRemovalWhileGuestWaits(t *testing.T) {
	c, dora := newTestVault(t), newKey()
	c.invite(c.anna, "Dora", dora)
	c.signInvitation(c.anna, "Mallory", nil)
	c.invite(c.mallory, "Dora", dora)
	c.signInvitation(c.ben, "Mallory", nil)
	c.converge("the removal", c.anna, c.ben)
}

// The parser of keys ignores unknown fields. With a long one, the gossip of honest servers would not fit into a
// message.
func TestLongServerKey(t *testing.T) {
	c := newTestVault(t)
	long := c.confirm(c.mallory)
	long.PublicKeyInfo, _ = asn1.Marshal(asn1.RawValue{Tag: asn1.TagSequence, IsCompound: true, Bytes: append(long.PublicKeyInfo[2:], make([]byte, 64_000)...)})
	if c.choose(c.mallory, long) {
		t.Error("the machine accepts it")
	}
}

// Only the friend who has made an invitation can turn it into a vote, and only until their next statement about the name.
func TestWhichVotesCount(t *testing.T) {
	c := newTestVault(t)
	dora := newKey()
	annas := c.sendInvitation(c.anna, "Dora", dora)
	bens := c.sendInvitation(c.ben, "Dora", dora)
	c.invite(c.mallory, "Dora", dora)
	c.converge("two invitations and one vote", c.anna, c.ben, c.mallory)

	forged := protocol.NewVote(c.mallory, c.Membership().Vault, protocol.Public(annas.Key), protocol.Public(dora))
	forged.Signed.By = protocol.Public(c.anna)
	for what, accepted := range map[string]bool{
		"a forged vote": c.add(protocol.Item{Vote: forged}),
		"a vote with another friend's invitation": c.vote(c.mallory, annas, dora),
		"a vote by the key of the invitation":     c.vote(annas.Key, annas, dora),
		"a vote for a key without the invitation": c.vote(c.anna, annas, newKey()),
	} {
		if accepted {
			t.Errorf("the machine accepts %s", what)
		}
	}

	c.vote(c.anna, annas, dora)
	c.sendInvitation(c.anna, "Dora", dora)
	c.converge("a newer invitation", c.anna, c.ben, c.mallory)

	c.vote(c.ben, bens, dora)
	c.converge("two votes", c.anna, c.ben, c.mallory, dora)
}

func TestForgedAndReplayedItems(t *testing.T) {
	c, stranger := newTestVault(t), newKey()
	anna, current := protocol.Public(c.anna), c.Membership()
	removal := protocol.NewInvitation(c.mallory, current, "Ben", 1, nil)
	admission := protocol.NewAdmission(stranger, current.Vault, protocol.Public(stranger))
	removal.Signed.By, admission.Signed.By = anna, anna
	foreign := protocol.Membership{Vault: protocol.VaultID{1}, Friends: current.Friends}
	oldChoice := protocol.NewServerChoice(c.anna, current.Vault, 1, c.confirm(c.anna))
	c.add(protocol.Item{Server: oldChoice})
	c.choose(c.anna, c.confirm(c.anna))
	signed := func(vault protocol.VaultID, number uint64) protocol.Item {
		m := protocol.Membership{Vault: vault, Number: number, Friends: current.Friends[1:]}
		votes := []protocol.Signed{m.Vote(c.ben), m.Vote(c.mallory)}
		return protocol.Item{Membership: &protocol.SignedMembership{Membership: m, Votes: votes}}
	}

	for what, item := range map[string]protocol.Item{
		"a removal in another vault":    {Invitation: protocol.NewInvitation(c.anna, &foreign, "Ben", 1, nil)},
		"a stranger's server":           {Server: protocol.NewServerChoice(stranger, current.Vault, 1, c.confirm(stranger))},
		"a forged removal":              {Invitation: removal},
		"a forged admission":            {Admission: admission},
		"an older choice of a server":   {Server: oldChoice},
		"a membership of another vault": signed(protocol.VaultID{1}, 2),
		"a membership that is no newer": signed(current.Vault, 1),
		"a membership too far ahead":    signed(current.Vault, 2+maxJump),
	} {
		if c.add(item) {
			t.Errorf("the machine accepts %s", what)
		}
	}
}

func TestRemovalRevokesInvitation(t *testing.T) {
	c, guest := newTestVault(t), newKey()
	c.sendInvitation(c.anna, "Guest", guest)
	for _, by := range []ed25519.PrivateKey{c.mallory, c.anna} {
		c.signInvitation(by, "Guest", nil)
		if admitted := c.Admits(protocol.Public(guest)); admitted == by.Equal(c.anna) {
			t.Errorf("only Anna can end the admission of her guest, but admitted is %v", admitted)
		}
	}
}

func TestOneFriendAdmitsMaxAccounts(t *testing.T) {
	c := newTestVault(t)
	chain := func(key ed25519.PrivateKey) {
		for next := newKey(); c.admit(key, next); next = newKey() {
			key = next
		}
	}
	chain(c.mallory)
	for invitation := newKey(); c.signInvitation(c.mallory, "Guest", &protocol.InvitationKeys{Key: invitation}); invitation = newKey() {
		chain(invitation)
	}

	const annaAndBen = 2
	if n := len(c.roots) - annaAndBen; n != MaxAccounts {
		t.Errorf("Mallory has admitted %d keys, want %d", n, MaxAccounts)
	}
}

func TestServerKeyOnAnotherCurve(t *testing.T) {
	c := newTestVault(t)
	for _, curve := range []elliptic.Curve{elliptic.P224(), elliptic.P384(), elliptic.P521()} {
		if c.choose(c.mallory, c.confirmOn(curve, c.mallory)) {
			t.Errorf("the machine accepts %s", curve.Params().Name)
		}
	}
}

// A stranger sends false choices of a server. The machine must not use the key in them. Allocations show whether it
// does, without measuring time.
func TestStrangerCannotStallServer(t *testing.T) {
	c := newTestVault(t)
	vault := c.Membership().Vault
	cost := func(s *protocol.ServerChoice) float64 { return testing.AllocsPerRun(20, func() { s.Verify(vault) }) }
	genuine := protocol.NewServerChoice(c.anna, vault, 1, c.confirm(c.anna))
	forged := *genuine
	forged.Number++

	if cost(&forged) >= cost(genuine) {
		t.Errorf("a false choice costs %v allocations, and a true one %v", cost(&forged), cost(genuine))
	}
}

func TestHalfIsNoMajority(t *testing.T) {
	c := newTestVault(t)
	c.signInvitation(c.anna, "Ben", nil)
	c.signInvitation(c.mallory, "Ben", nil)
	c.converge("the removal of Ben", c.anna, c.mallory)

	c.signInvitation(c.mallory, "Anna", nil)
	c.converge("one vote of two", c.anna, c.mallory)
}

// A server that two friends have chosen must not count twice in a quorum, and a friend without a server still counts.
func TestServerCountsOnce(t *testing.T) {
	c := newTestVault(t)
	tlsKey, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	for _, owner := range []ed25519.PrivateKey{c.ben, c.mallory} {
		if !c.choose(owner, c.confirmWith(tlsKey, owner)) {
			t.Fatal("the choice is refused")
		}
	}
	c.sendInvitation(c.anna, "Guest", newKey())
	if friends, servers := c.Servers(); friends != 3 || len(servers) != 1 {
		t.Errorf("%d friends have %d servers, want 3 and 1", friends, len(servers))
	}
}

// Machines must agree on the servers in whichever order they learn of two choices with the same number.
func TestEqualChoicesHaveOneWinner(t *testing.T) {
	c := newTestVault(t)
	other, _ := New(c.Memberships()...)
	first := protocol.Item{Server: protocol.NewServerChoice(c.anna, c.Membership().Vault, 1, c.confirm(c.anna))}
	second := protocol.Item{Server: protocol.NewServerChoice(c.anna, c.Membership().Vault, 1, c.confirm(c.anna))}
	c.Add(time.Now(), false, first, second)
	other.Add(time.Now(), false, second, first)
	if !slices.Equal(c.ServerItems(), other.ServerItems()) {
		t.Error("the machines disagree")
	}
}

// Two friends could not recover a key if one server failed, so the second waits for a third.
func TestOneFriendGrowsToThree(t *testing.T) {
	c, dora, emil := newTestVault(t), newKey(), newKey()
	c.Vault, _ = New(protocol.SignedMembership{Membership: protocol.Membership{Friends: c.Membership().Friends[:1]}})
	c.invite(c.anna, "Dora", dora)
	c.converge("one invitee", c.anna)

	invitation := c.sendInvitation(c.anna, "Emil")
	c.admit(invitation.Key, emil)
	c.vote(c.anna, invitation, emil)
	c.converge("a second invitee without a server", c.anna)

	c.choose(emil, c.confirm(emil))
	c.converge("two invitees with servers", c.anna, dora, emil)
}

// Only a friend can vouch that an expired invitation was redeemed in time.
func TestExpiredInvitationNeedsFriend(t *testing.T) {
	c, guest := newTestVault(t), newKey()
	admission := protocol.NewAdmission(c.sendInvitation(c.anna, "Guest").Key, c.Membership().Vault, protocol.Public(guest))
	self, late := protocol.ServerID{1}, time.Now().Add(32*24*time.Hour)

	for _, sender := range []ed25519.PrivateKey{guest, c.ben} {
		request := &protocol.GossipRequest{Items: []protocol.Item{{Admission: admission}}}
		request.Sign(sender, self)
		c.HandleGossip(late, request, self, protocol.ServerID{}, netip.Addr{})
		if admitted := c.Admits(protocol.Public(guest)); admitted != sender.Equal(c.ben) {
			t.Errorf("admitted is %v after a request by %q", admitted, c.Name(protocol.Public(sender)))
		}
	}
}
