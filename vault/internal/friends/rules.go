// Package friends decides who belongs to a vault. Laptops and servers run the same code: each has a [Vault] with all
// public facts, verifies every fact itself, and passes on what others lack. Read rules.go first: it contains the rules
// about memberships.
package friends

import (
	"crypto/ed25519"
	"slices"
	"strings"

	"coffer/ppss"
	"coffer/vault/protocol"
)

// maxJump limits how far above the present membership a friend signs. Otherwise, a hostile friend could propose the
// largest number, and no membership could follow.
const maxJump = 1000

// replaces reports whether next, which these keys have signed, replaces the present membership.
func replaces(next, present *protocol.Membership, signed func(protocol.PublicKey) bool) bool {
	votes := 0
	for _, f := range present.Friends {
		if signed(f.Key) {
			votes++
		}
	}
	return next.Number > present.Number && 2*votes > len(present.Friends)
}

// maySign reports whether a friend who wants exactly these friends signs next. He may sign several memberships that
// compete.
func maySign(next, present *protocol.Membership, wanted []protocol.Friend) bool {
	return slices.Equal(next.Friends, wanted) && inRange(next, present)
}

func inRange(next, present *protocol.Membership) bool {
	return next.Number > present.Number && next.Number-present.Number <= maxJump
}

// Vote signs memberships with all changes that this friend has made, if there are any.
func (v *Vault) Vote(friend ed25519.PrivateKey) {
	v.mu.Lock()
	defer v.mu.Unlock()
	me := protocol.Public(friend)
	for present := v.membership(); present.Has(me); present = v.membership() {
		next := protocol.Membership{Vault: present.Vault, Number: present.Number + 1, Friends: v.wanted(me)}
		if !next.Valid() || slices.Equal(next.Friends, present.Friends) {
			return
		}
		for _, s := range v.facts.Proposed { // be above the earlier votes of this friend, so that they cannot undo the change
			if signedBy(&s)(me) && !slices.Equal(s.Membership.Friends, next.Friends) {
				next.Number = max(next.Number, min(s.Membership.Number+1, present.Number+maxJump))
			}
		}
		memberships := []protocol.Membership{next}
		for _, s := range v.facts.Proposed {
			if s.Membership.Number > next.Number {
				memberships = append(memberships, s.Membership)
			}
		}
		for _, l := range memberships {
			if v.membership() == present && maySign(&l, present, next.Friends) {
				v.addMembership(&protocol.SignedMembership{Membership: l, Votes: []protocol.Signed{l.Vote(friend)}})
			}
		}
		if v.membership() == present {
			return
		}
	}
}

// wanted returns the present friends with all changes that one of them has made. A change is a removal, or the
// vote for a person who has a server and the votes of more than half of the friends. An invitation or a removal only
// affects the key that had the name at that time. The votes of a friend whom he removes do not count. Otherwise, this
// friend could agree to his guest, so that he wants another membership than the others.
func (v *Vault) wanted(by protocol.PublicKey) []protocol.Friend {
	present := v.membership()
	all := slices.Clone(present.Friends)
	var added []protocol.Friend
	words := v.newestInvitations(by)
	removed := func(f protocol.Friend) bool {
		return slices.ContainsFunc(words, func(i *protocol.Invitation) bool { return i.IsRemoval() && i.Membership.KeyOf(i.Name) == f.Key })
	}
	for _, i := range words {
		key := v.votedFor(i)
		backers := slices.DeleteFunc(v.backers(i.Name, key), removed)
		hasMajority := 2*len(backers) > len(present.Friends)
		joins := hasMajority && v.server(key) != nil && !present.Has(key)

		holder := present.KeyOf(i.Name)
		nameIsTaken := holder != protocol.PublicKey{}
		nameHasChangedHands := holder != i.Membership.KeyOf(i.Name)
		changesNothing := !joins && !i.IsRemoval()
		if nameIsTaken && (nameHasChangedHands || changesNothing) {
			continue
		}
		all = slices.DeleteFunc(all, func(f protocol.Friend) bool { return f.Name == i.Name })
		if joins && !slices.ContainsFunc(added, func(f protocol.Friend) bool { return f.Key == key }) {
			added = append(added, protocol.Friend{Name: i.Name, Key: key})
		}
	}
	if len(present.Friends) == 1 && len(all) == 1 && len(added) == 1 {
		return all // wait for a third friend, because with two, no server may fail
	}
	all = append(all, added[:min(len(added), ppss.MaxNodes-len(all))]...)
	slices.SortFunc(all, func(a, b protocol.Friend) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// newestInvitations returns the newest invitation or removal of a friend for each name, sorted by name.
func (v *Vault) newestInvitations(by protocol.PublicKey) (newest []*protocol.Invitation) {
	for k := range v.facts.Invitations {
		i := &v.facts.Invitations[k]
		if i.Signed.By != by {
			continue
		}
		at, found := slices.BinarySearchFunc(newest, i.Name, func(o *protocol.Invitation, name string) int { return strings.Compare(o.Name, name) })
		if !found {
			newest = slices.Insert(newest, at, i)
		} else if i.Number > newest[at].Number {
			newest[at] = i
		}
	}
	return newest
}

// user returns the key that has used an invitation. It is zero if there is none, or if there are two: then one is a
// thief.
func (v *Vault) user(i *protocol.Invitation) protocol.PublicKey {
	if users := v.users[i.Key]; len(users) == 1 {
		return users[0]
	}
	return protocol.PublicKey{}
}

// votedFor returns the user of an invitation if the friend who has made the invitation has voted for this key.
// Otherwise, it returns zero: an invitation alone is no vote.
func (v *Vault) votedFor(i *protocol.Invitation) protocol.PublicKey {
	if user := v.user(i); v.hasVote(i.Signed.By, i.Key, user) {
		return user
	}
	return protocol.PublicKey{}
}

// backers returns the friends who have voted for this key, with their newest invitations for this name.
func (v *Vault) backers(name string, key protocol.PublicKey) []protocol.Friend {
	return v.friendsWithInvitation(func(i *protocol.Invitation) bool { return i.Name == name && v.votedFor(i) == key })
}

// friendsWithInvitation returns the present friends for whom one of [Vault.newestInvitations] matches.
func (v *Vault) friendsWithInvitation(matches func(*protocol.Invitation) bool) (all []protocol.Friend) {
	for _, f := range v.membership().Friends {
		if slices.ContainsFunc(v.newestInvitations(f.Key), matches) {
			all = append(all, f)
		}
	}
	return all
}
