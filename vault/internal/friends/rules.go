// Package friends tracks who belongs to a vault. Membership is derived from signed public facts (memberships,
// invitations, admissions, server choices and votes) that spread by gossip. Clients and servers run the same code:
// each keeps the facts in a [Vault], verifies them independently and forwards those that its peers are missing. A new
// membership takes effect once a majority of the current friends have signed it.
//
// A redeemer is an owner key that has used an invitation. See package [protocol] for the other terms, and
// rules.go for the rules on changing the membership.
package friends

import (
	"crypto/ed25519"
	"slices"
	"strings"

	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// maxJump limits how far a proposal's number may exceed the current membership's. Without it, a hostile friend could
// propose the largest number and block all further changes.
const maxJump = 1000

// replaces reports whether a proposed membership supersedes the current one, which requires a higher version number
// and signatures from a majority of the current members. The callback reports whether a given key has signed the
// proposal.
func replaces(next, current *protocol.Membership, signed func(protocol.PublicKey) bool) bool {
	votes := 0
	for _, f := range current.Friends {
		if signed(f.Key) {
			votes++
		}
	}
	return next.Number > current.Number && 2*votes > len(current.Friends)
}

// maySign reports whether a member may sign a proposed member list. next.Friends must equal the list that the signer
// wants, and next.Number must pass [numberInRange]. A member may sign several competing proposals.
func maySign(next, current *protocol.Membership, wanted []protocol.Friend) bool {
	return slices.Equal(next.Friends, wanted) && numberInRange(next, current)
}

// numberInRange reports whether a proposed membership's version number is higher than the current membership's, but
// by no more than maxJump.
func numberInRange(next, current *protocol.Membership) bool {
	return next.Number > current.Number && next.Number-current.Number <= maxJump
}

// Vote signs a proposed member list with the given member's key. The proposal is the current list with that member's
// requested additions and removals applied. Vote does nothing if the list would not change. The new list takes effect
// once a majority has signed it.
func (v *Vault) Vote(friend ed25519.PrivateKey) {
	v.mu.Lock()
	defer v.mu.Unlock()

	// If the vote puts a new membership into force, the friend may want to change that one, too.
	for {
		current := v.membership()
		v.voteOnce(friend, current)
		if v.membership() == current {
			return
		}
	}
}

// voteOnce casts the given member's vote for their preferred member list. If the same list has also been proposed under
// higher version numbers, it signs those proposals too, so that the vote is not split.
func (v *Vault) voteOnce(friend ed25519.PrivateKey, current *protocol.Membership) {
	me := protocol.Public(friend)
	if !current.Has(me) {
		return
	}
	next := protocol.Membership{Vault: current.Vault, Number: current.Number + 1, Friends: v.wantedFriends(me)}
	if !next.Valid() || slices.Equal(next.Friends, current.Friends) {
		return
	}

	// The number must be above the earlier votes of this friend, so that they cannot undo the change.
	for _, proposed := range v.state.Proposed {
		if signedBy(&proposed)(me) && !slices.Equal(proposed.Membership.Friends, next.Friends) {
			next.Number = max(next.Number, min(proposed.Membership.Number+1, current.Number+maxJump))
		}
	}

	candidates := []protocol.Membership{next}
	for _, proposed := range v.state.Proposed {
		if proposed.Membership.Number > next.Number {
			candidates = append(candidates, proposed.Membership)
		}
	}
	for _, candidate := range candidates {
		if v.membership() == current && maySign(&candidate, current, next.Friends) {
			vote := candidate.Vote(friend)
			v.addMembership(&protocol.SignedMembership{Membership: candidate, Votes: []protocol.Signed{vote}})
		}
	}
}

// wantedFriends returns the member list as the given member would like it to be. It applies that member's removal
// requests and votes to the current list. An invitee is added only once they have a server and a majority of the votes.
func (v *Vault) wantedFriends(by protocol.PublicKey) []protocol.Friend {
	current := v.membership()
	invitations := v.newestInvitations(by)

	kept := slices.Clone(current.Friends)
	var added []protocol.Friend
	for _, invitation := range invitations {
		if nameHasChangedHands(invitation, current) {
			continue
		}

		// The holder of the name, if there is one, is removed or replaced.
		invitee, joins := v.electedInvitee(invitation, invitations)
		if joins || invitation.IsRemoval() {
			kept = slices.DeleteFunc(kept, func(f protocol.Friend) bool { return f.Name == invitation.Name })
		}
		if joins && !slices.ContainsFunc(added, func(f protocol.Friend) bool { return f.Key == invitee.Key }) {
			added = append(added, invitee)
		}
	}
	return limitGrowth(current, kept, added)
}

// nameHasChangedHands reports whether the name in an invitation or removal request now belongs to a member who did not
// have it when i was signed. i does not apply to that member.
func nameHasChangedHands(i *protocol.Invitation, current *protocol.Membership) bool {
	holder := current.KeyOf(i.Name)
	return holder != protocol.PublicKey{} && holder != i.Membership.KeyOf(i.Name)
}

// electedInvitee returns the person whom the sender of i has voted for, and reports whether they can join: they have a
// majority and a server, and are not a member yet. bySender holds the sender's newest invitations and removal requests.
func (v *Vault) electedInvitee(i *protocol.Invitation, bySender []*protocol.Invitation) (_ protocol.Friend, joins bool) {
	current := v.membership()
	key := v.votedFor(i)

	// Ignore votes from anyone the sender is removing. Such a vote could otherwise give the invitee a majority, leaving
	// the sender wanting a different membership than the others.
	voters := slices.DeleteFunc(v.voters(i.Name, key), func(f protocol.Friend) bool { return removes(bySender, f) })
	hasMajority := 2*len(voters) > len(current.Friends)
	return protocol.Friend{Name: i.Name, Key: key}, hasMajority && v.server(key) != nil && !current.Has(key)
}

// removes reports whether one of the invitations is a request to remove f.
func removes(invitations []*protocol.Invitation, f protocol.Friend) bool {
	return slices.ContainsFunc(invitations, func(i *protocol.Invitation) bool {
		return i.IsRemoval() && i.Membership.KeyOf(i.Name) == f.Key
	})
}

// limitGrowth returns the kept members and as many of the added ones as the vault can take, sorted by name.
func limitGrowth(current *protocol.Membership, kept, added []protocol.Friend) []protocol.Friend {
	// Grow directly from one friend to three, because two cannot tolerate a server failure.
	if len(current.Friends) == 1 && len(kept) == 1 && len(added) == 1 {
		return kept
	}

	room := ppss.MaxNodes - len(kept)
	all := slices.Concat(kept, added[:min(len(added), room)])
	slices.SortFunc(all, func(a, b protocol.Friend) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// newestInvitations returns the invitations and removal requests signed by the given member, keeping only the newest
// one about each person. The result is sorted by name.
func (v *Vault) newestInvitations(by protocol.PublicKey) (newest []*protocol.Invitation) {
	compareName := func(i *protocol.Invitation, name string) int { return strings.Compare(i.Name, name) }
	for k := range v.state.Invitations {
		invitation := &v.state.Invitations[k]
		if invitation.Signed.By != by {
			continue
		}

		at, found := slices.BinarySearchFunc(newest, invitation.Name, compareName)
		if !found {
			newest = slices.Insert(newest, at, invitation)
		} else if invitation.Number > newest[at].Number {
			newest[at] = invitation
		}
	}
	return newest
}

// soleRedeemer returns the key that redeemed an invitation. It returns the zero key if no key or several keys did. An
// invitation is meant for one person, so if two keys redeemed it, one of them must be an attacker's.
func (v *Vault) soleRedeemer(i *protocol.Invitation) protocol.PublicKey {
	if redeemers := v.redeemers[i.Key]; len(redeemers) == 1 {
		return redeemers[0]
	}
	return protocol.PublicKey{}
}

// votedFor returns the public key of whoever accepted invitation i, provided that the sender has since confirmed them
// with a vote. Otherwise it returns the zero key.
func (v *Vault) votedFor(i *protocol.Invitation) protocol.PublicKey {
	if redeemer := v.soleRedeemer(i); v.hasVote(i.Signed.By, i.Key, redeemer) {
		return redeemer
	}
	return protocol.PublicKey{}
}

// voters returns the members who have voted to admit key under the given name. A vote counts only if it refers to
// the voter's latest invitation for that name.
func (v *Vault) voters(name string, key protocol.PublicKey) []protocol.Friend {
	return v.friendsWithInvitation(func(i *protocol.Invitation) bool { return i.Name == name && v.votedFor(i) == key })
}

// friendsWithInvitation returns the members who have signed a matching invitation or removal request. If a member has
// signed several for the same person, only the newest is tested.
func (v *Vault) friendsWithInvitation(matches func(*protocol.Invitation) bool) (all []protocol.Friend) {
	for _, f := range v.membership().Friends {
		if slices.ContainsFunc(v.newestInvitations(f.Key), matches) {
			all = append(all, f)
		}
	}
	return all
}
