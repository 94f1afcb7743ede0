package friends

import (
	"slices"
	"strings"

	"coffer/vault/protocol"
)

// Membership returns the current membership, which the caller must not modify.
func (v *Vault) Membership() *protocol.Membership {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.membership()
}

// Memberships returns the recent history of the member list, oldest first, for use with [New]. It has at most
// [protocol.MaxItems] entries.
func (v *Vault) Memberships() []protocol.SignedMembership {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.state.Memberships[max(0, len(v.state.Memberships)-protocol.MaxItems):])
}

// Admits reports whether an owner key may have an account.
func (v *Vault) Admits(key protocol.PublicKey) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	_, ok := v.roots[key]
	return ok
}

// Name returns the name of the person who owns key, or "" if the key neither belongs to a member nor has redeemed an
// invitation.
func (v *Vault) Name(key protocol.PublicKey) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.name(key)
}

// CanonicalName looks up name case-insensitively among the members and invitations, and returns it as it is spelled
// there. It returns "" for an unknown name.
func (v *Vault) CanonicalName(name string) string {
	v.mu.Lock()
	defer v.mu.Unlock()

	for _, f := range v.membership().Friends {
		if strings.EqualFold(f.Name, name) {
			return f.Name
		}
	}

	for _, i := range v.state.Invitations {
		if strings.EqualFold(i.Name, name) {
			return i.Name
		}
	}
	return ""
}

// Redeemers returns the keys that have redeemed an invitation. The boolean is false only if the invitation is unknown or
// revoked. Expiry does not affect it.
func (v *Vault) Redeemers(invitation protocol.PublicKey) (redeemers []protocol.PublicKey, open bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	redeemers, open = v.redeemers[invitation]
	return slices.Clone(redeemers), open
}

// NewestInvitations returns the invitations and removal requests signed by the given member, keeping only the newest
// one about each person.
func (v *Vault) NewestInvitations(by protocol.PublicKey) (all []protocol.Invitation) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, i := range v.newestInvitations(by) {
		all = append(all, *i)
	}
	return all
}

// Invitations returns all of a friend's invitations, including superseded ones.
func (v *Vault) Invitations(by protocol.PublicKey) (all []protocol.Invitation) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, i := range v.state.Invitations {
		if i.Signed.By == by && !i.IsRemoval() {
			all = append(all, i)
		}
	}
	return all
}

// InvitationsLeft returns how many more invitations a friend can make.
func (v *Vault) InvitationsLeft(by protocol.PublicKey) int {
	return maxInvitations - len(v.Invitations(by))
}

// Voters returns the members who have voted to admit the owner of key as a member.
func (v *Vault) Voters(key protocol.PublicKey) []protocol.Friend {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.voters(v.name(key), key)
}

// Inviters returns the members who invited the owner of key and may therefore vote to admit them. Only a member's
// latest invitation to that person counts, and this key alone must have redeemed it.
func (v *Vault) Inviters(key protocol.PublicKey) []protocol.Friend {
	v.mu.Lock()
	defer v.mu.Unlock()
	name := v.name(key)
	return v.friendsWithInvitation(func(i *protocol.Invitation) bool { return i.Name == name && v.soleRedeemer(i) == key })
}

// HasVote reports whether exactly one key has redeemed the invitation and the inviter has voted to make that key a
// member.
func (v *Vault) HasVote(invitation *protocol.Invitation) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.votedFor(invitation) != protocol.PublicKey{}
}

// Server returns the ID of the server registered to owner and the version number of the registration. Both are zero
// if owner has no server.
func (v *Vault) Server(owner protocol.PublicKey) (id protocol.ServerID, number uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if s := v.server(owner); s != nil {
		return s.ID(), s.Number
	}
	return id, 0
}

// LastAddress returns the address at which this machine last reached owner's server, or "".
func (v *Vault) LastAddress(owner protocol.PublicKey) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.state.Book.Working[owner]
}

// Member is a current friend together with their server.
type Member struct {
	protocol.Friend
	Server  protocol.ServerID
	Address string // where this friend's server was last reached; may be empty
}

// Members returns the friends whose servers are known to this machine. No server appears twice.
func (v *Vault) Members() []Member {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.members()
}

// Servers returns the number of friends and the IDs of the [Vault.Members], both as of the same moment.
func (v *Vault) Servers() (friends int, servers []protocol.ServerID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, member := range v.members() {
		servers = append(servers, member.Server)
	}
	return len(v.membership().Friends), servers
}

// ServerItems returns the IDs of the items that determine [Vault.Servers]: the current membership, and each friend's
// choice of a server.
func (v *Vault) ServerItems() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	ids := []string{membershipID(v.membership())}
	for _, friend := range v.membership().Friends {
		if choice := v.server(friend.Key); choice != nil {
			ids = append(ids, itemID(protocol.Item{Server: choice}))
		}
	}
	return ids
}

// members is [Vault.Members] for a caller that holds v.mu.
func (v *Vault) members() (all []Member) {
	for _, friend := range v.membership().Friends {
		server := v.server(friend.Key)
		if server == nil {
			continue
		}

		id := server.ID()
		if !slices.ContainsFunc(all, func(m Member) bool { return m.Server == id }) {
			all = append(all, Member{Friend: friend, Server: id, Address: v.state.Book.Working[friend.Key]})
		}
	}
	return all
}

// owners returns the keys of the users who have registered the given server as their own.
func (v *Vault) owners(id protocol.ServerID) (all []protocol.PublicKey) {
	for _, s := range v.state.Servers {
		if s.ID() == id {
			all = append(all, s.Signed.By)
		}
	}
	return all
}
