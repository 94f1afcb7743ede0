package friends

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"time"

	"coffer/vault/protocol"
)

// Limits, so that a hostile friend cannot fill the disks of the others.
const (
	maxVotes       = 8   // of one friend, for memberships that are not in force
	maxInvitations = 30  // of one friend
	maxRemovals    = 100 // of one friend
	maxInvitedKeys = 3   // that one invitation admits: its redeemer's key, and two that replace it
	maxFriendKeys  = 10  // that replace the key of one friend

	// MaxAccounts is the number of accounts that one friend can admit, including their own. An invitation's key can
	// itself have an account.
	MaxAccounts = 1 + maxFriendKeys + maxInvitations*(1+maxInvitedKeys)
)

// Vault is what one machine knows about a vault. It is safe for concurrent use.
type Vault struct {
	mu    sync.Mutex
	state vaultState

	// The following maps are derived from facts. Every admitted key descends through a chain of admissions from one
	// root, which is the key of a friend or of an open invitation.
	roots           map[protocol.PublicKey]protocol.PublicKey   // of each root and each admitted key
	redeemers       map[protocol.PublicKey][]protocol.PublicKey // for each open invitation: the keys that have used it
	admissionCounts map[protocol.PublicKey]int                  // for each root: how many admissions come from it
}

// vaultState is the persistent form of the verified items and the address book.
type vaultState struct {
	_           struct{}                    `cbor:",toarray"`
	Memberships []protocol.SignedMembership // that were in force; the last one is the current membership
	Proposed    []protocol.SignedMembership // with too few votes
	Invitations []protocol.Invitation
	Admissions  []protocol.Admission
	Servers     []protocol.ServerChoice
	Votes       []protocol.Vote
	Book        addressBook
}

var errMembership = errors.New("the list of friends is not valid")

// New returns a Vault with the given history of member lists, whose last entry is current. The earlier entries are
// kept so that other machines can catch up. New verifies no signatures, so the lists must come from a trusted source,
// such as an invitation, a pairing or a signed password record.
func New(memberships ...protocol.SignedMembership) (*Vault, error) {
	v := &Vault{state: vaultState{Memberships: memberships}}
	return v, v.checkAndRebuild()
}

// checkAndRebuild validates the current membership and recomputes the derived maps.
func (v *Vault) checkAndRebuild() error {
	if len(v.state.Memberships) == 0 || !v.membership().Valid() {
		return errMembership
	}
	v.rebuild()
	return nil
}

// MarshalBinary encodes the vault's verified gossip items and its address book for storage.
func (v *Vault) MarshalBinary() ([]byte, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return protocol.Encode(&v.state), nil
}

// UnmarshalBinary loads this machine's own saved state, without verifying signatures.
func (v *Vault) UnmarshalBinary(b []byte) error {
	if err := protocol.DecodeStored(b, &v.state); err != nil {
		return err
	}
	return v.checkAndRebuild()
}

// membership returns the current membership. The pointer changes only when a new one is adopted.
func (v *Vault) membership() *protocol.Membership {
	return &v.state.Memberships[len(v.state.Memberships)-1].Membership
}

// rebuild recomputes the lookup maps and drops stored items that are no longer valid, for example after a member was
// removed. It processes members, invitations, authorized keys, and finally servers and votes. Each step depends on the
// one before.
func (v *Vault) rebuild() {
	current := v.membership()
	state := &v.state
	v.roots = make(map[protocol.PublicKey]protocol.PublicKey)
	v.redeemers = make(map[protocol.PublicKey][]protocol.PublicKey)
	v.admissionCounts = make(map[protocol.PublicKey]int)
	for _, friend := range current.Friends {
		v.roots[friend.Key] = friend.Key
	}

	byFormerFriend := func(i protocol.Invitation) bool { return !current.Has(i.Signed.By) }
	state.Invitations = slices.DeleteFunc(state.Invitations, byFormerFriend)
	for _, invitation := range state.Invitations {
		v.openInvitation(&invitation)
	}

	admissions := state.Admissions
	state.Admissions = nil
	for _, admission := range admissions {
		if v.mayAdmit(&admission) {
			v.admit(&admission)
		}
	}

	chosenByStranger := func(s protocol.ServerChoice) bool { return !v.mayChooseServer(s.Signed.By) }
	state.Servers = slices.DeleteFunc(state.Servers, chosenByStranger)
	state.Votes = slices.DeleteFunc(state.Votes, func(vote protocol.Vote) bool { return !v.mayVote(&vote) })
}

// AcceptExpired makes [Vault.Add] accept the admissions of expired invitations.
const AcceptExpired = true

// Add verifies membership updates, stores those that are new and valid, and reports whether it stored any.
//
// It rejects the redemption of an expired invitation unless acceptExpired is set. Set it for items relayed by a member
// or a server. They may have received the redemption in time, and it has no timestamp to prove that.
func (v *Vault) Add(now time.Time, acceptExpired bool, items ...protocol.Item) (changed bool) {
	for _, item := range items {
		if v.addItem(item, now, acceptExpired) {
			changed = true
		}
	}
	return changed
}

// addItem verifies and stores one gossip item, and reports whether it was new and valid. The lock is taken per item
// rather than per batch, so that verifying a batch of forged items does not block other requests.
func (v *Vault) addItem(item protocol.Item, now time.Time, acceptExpired bool) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case item.Membership != nil:
		return v.addMembership(item.Membership)
	case item.Invitation != nil:
		return v.addInvitation(item.Invitation)
	case item.Admission != nil:
		return v.addAdmission(item.Admission, now, acceptExpired)
	case item.Server != nil:
		return v.addServer(item.Server)
	case item.Vote != nil:
		return v.addVote(item.Vote)
	}
	return false
}

// signedBy returns a predicate that reports whether a given key is among the signers of s. The signatures are not
// verified.
func signedBy(s *protocol.SignedMembership) func(protocol.PublicKey) bool {
	return func(key protocol.PublicKey) bool {
		return slices.ContainsFunc(s.Votes, func(vote protocol.Signed) bool { return vote.By == key })
	}
}

// addMembership records the votes for a proposed member list, and adopts the list once a majority of the current
// members have signed it. It reports whether any vote was new.
func (v *Vault) addMembership(signed *protocol.SignedMembership) bool {
	current := v.membership()
	next := &signed.Membership
	if next.Vault != current.Vault || !numberInRange(next, current) || !next.Valid() {
		return false
	}

	merged := protocol.SignedMembership{Membership: *next}
	at := slices.IndexFunc(v.state.Proposed, func(o protocol.SignedMembership) bool {
		return o.Membership.Number == next.Number && slices.Equal(o.Membership.Friends, next.Friends)
	})
	if at >= 0 {
		merged.Votes = slices.Clone(v.state.Proposed[at].Votes)
	}

	known := len(merged.Votes)
	for _, vote := range signed.Votes {
		if !current.Has(vote.By) || signedBy(&merged)(vote.By) {
			continue
		}
		if !next.Verify(vote) {
			return false
		}
		merged.Votes = append(merged.Votes, vote)
	}
	if len(merged.Votes) == known {
		return false
	}

	if replaces(next, current, signedBy(&merged)) {
		v.adopt(merged)
		return true
	}
	if at >= 0 {
		v.state.Proposed = slices.Delete(v.state.Proposed, at, at+1)
	}
	v.state.Proposed = limitProposals(append(v.state.Proposed, merged))
	return true
}

// adopt makes next the current membership and recounts the votes for the remaining proposals.
func (v *Vault) adopt(next protocol.SignedMembership) {
	proposals := v.state.Proposed
	v.state.Proposed = nil
	v.state.Memberships = append(slices.Clip(v.state.Memberships), next)
	v.rebuild()

	for _, proposed := range proposals {
		v.addMembership(&proposed)
	}
}

// limitProposals bounds the number of pending member-list proposals. For each signer, it keeps those with the highest
// version numbers, up to maxVotes. The limit is per signer so that no one can evict another's votes.
func limitProposals(all []protocol.SignedMembership) []protocol.SignedMembership {
	slices.SortStableFunc(all, func(a, b protocol.SignedMembership) int {
		return cmp.Compare(b.Membership.Number, a.Membership.Number)
	})

	votes := make(map[protocol.PublicKey]int)
	return slices.DeleteFunc(all, func(proposed protocol.SignedMembership) bool {
		keep := false
		for _, vote := range proposed.Votes {
			votes[vote.By]++
			if votes[vote.By] <= maxVotes {
				keep = true
			}
		}
		return !keep
	})
}

// addInvitation stores an invitation or removal request and reports whether it did. The item must be new, signed by a
// current member and within that member's quota.
func (v *Vault) addInvitation(i *protocol.Invitation) bool {
	count := 0
	for _, o := range v.state.Invitations {
		if o.Signed == i.Signed {
			return false
		}
		if o.Signed.By == i.Signed.By && o.IsRemoval() == i.IsRemoval() {
			count++
		}
	}

	limit := maxInvitations
	if i.IsRemoval() {
		limit = maxRemovals
	}
	current := v.membership()
	if count >= limit || i.Membership.Vault != current.Vault || !current.Has(i.Signed.By) || !i.Verify() {
		return false
	}

	v.state.Invitations = append(v.state.Invitations, *i)
	v.openInvitation(i)

	// A removal revokes the friend's earlier invitations for the name and the admissions derived from them.
	if i.IsRemoval() {
		v.rebuild()
	}
	return true
}

// openInvitation allows an invitation to authorize keys for the vault, unless the inviter has revoked it with a removal
// request. It does not check whether the invitation has expired or been used.
func (v *Vault) openInvitation(i *protocol.Invitation) {
	_, keyIsTaken := v.roots[i.Key]
	if keyIsTaken || i.IsRemoval() {
		return
	}

	removesLater := func(o protocol.Invitation) bool {
		return o.IsRemoval() && o.Signed.By == i.Signed.By && o.Name == i.Name && o.Number > i.Number
	}
	if slices.ContainsFunc(v.state.Invitations, removesLater) {
		return
	}
	v.roots[i.Key] = i.Key
	v.redeemers[i.Key] = nil
}

// addAdmission stores a signed permission to have an account, if it is new and valid. It reports whether it did. See
// [Vault.Add] for acceptExpired.
func (v *Vault) addAdmission(a *protocol.Admission, now time.Time, acceptExpired bool) bool {
	if !v.mayAdmit(a) {
		return false
	}

	_, byInvitation := v.redeemers[a.Signed.By]
	inTime := func(i protocol.Invitation) bool { return i.Key == a.Signed.By && now.Before(i.Expires()) }
	if byInvitation && !acceptExpired && !slices.ContainsFunc(v.state.Invitations, inTime) {
		return false
	}
	if !a.Verify(v.membership().Vault) {
		return false
	}

	v.admit(a)
	return true
}

// mayAdmit reports whether a permission to have an account is acceptable. It must be new, issued by a known key and
// within quota. The signature is not verified.
//
// An invitation may be redeemed twice, so that theft can be detected. Every machine then sees both the invitee's key
// and the attacker's, whichever came first.
func (v *Vault) mayAdmit(a *protocol.Admission) bool {
	root, known := v.roots[a.Signed.By]
	limit := maxInvitedKeys
	if v.membership().Has(root) {
		limit = maxFriendKeys
	}
	if !known || v.admissionCounts[root] >= limit || a.Owner == (protocol.PublicKey{}) {
		return false
	}

	// The signer is an invitation, or else an older key of the same person.
	if redeemers, byInvitation := v.redeemers[a.Signed.By]; byInvitation {
		return len(redeemers) < 2 && !slices.Contains(redeemers, a.Owner)
	}
	_, admitted := v.roots[a.Owner]
	return !admitted
}

// admit allows a.Owner to have an account. The caller must have checked [Vault.mayAdmit].
//
// Keys can authorize further keys, forming a chain that starts at a member or an invitation. The whole chain shares one
// quota. A key that is authorized twice stays in its first chain.
func (v *Vault) admit(a *protocol.Admission) {
	root := v.roots[a.Signed.By]
	v.state.Admissions = append(v.state.Admissions, *a)
	v.admissionCounts[root]++

	if redeemers, byInvitation := v.redeemers[a.Signed.By]; byInvitation {
		v.redeemers[a.Signed.By] = append(redeemers, a.Owner)
	}
	if _, admitted := v.roots[a.Owner]; !admitted {
		v.roots[a.Owner] = root
	}
}

// addVote stores a vote for an invitee if it is new and valid, and reports whether it did.
func (v *Vault) addVote(vote *protocol.Vote) bool {
	isKnown := v.hasVote(vote.Signed.By, vote.InvitationKey, vote.Redeemer)
	if isKnown || !v.mayVote(vote) || !vote.Verify(v.membership().Vault) {
		return false
	}
	v.state.Votes = append(v.state.Votes, *vote)
	return true
}

func (v *Vault) hasVote(by, invitationKey, redeemer protocol.PublicKey) bool {
	return slices.ContainsFunc(v.state.Votes, func(vote protocol.Vote) bool {
		return vote.Signed.By == by && vote.InvitationKey == invitationKey && vote.Redeemer == redeemer
	})
}

// mayVote reports whether a vote is allowed. The voter must have issued the invitation, and the candidate's key must
// have redeemed it. At most two keys can redeem an invitation, so this rule also bounds the number of stored votes.
func (v *Vault) mayVote(vote *protocol.Vote) bool {
	isOwn := func(i protocol.Invitation) bool { return i.Key == vote.InvitationKey && i.Signed.By == vote.Signed.By }
	return slices.Contains(v.redeemers[vote.InvitationKey], vote.Redeemer) && slices.ContainsFunc(v.state.Invitations, isOwn)
}

// mayChooseServer reports whether the owner of key may register a server, which is true of members and of anyone who
// has redeemed an invitation.
func (v *Vault) mayChooseServer(key protocol.PublicKey) bool { return v.name(key) != "" }

// name returns the name of the person who owns key, taken from the membership or else from the newest invitation that
// the key redeemed. It returns "" if neither has the key.
func (v *Vault) name(key protocol.PublicKey) (name string) {
	if i := v.membership().Index(key); i >= 0 {
		return v.membership().Friends[i].Name
	}

	var newest uint64
	for _, i := range v.state.Invitations {
		if i.Number >= newest && slices.Contains(v.redeemers[i.Key], key) {
			name = i.Name
			newest = i.Number
		}
	}
	return name
}

// addServer stores a user's server registration and reports whether it did. The registration must be valid and newer
// than the user's previous one.
func (v *Vault) addServer(s *protocol.ServerChoice) bool {
	old := v.server(s.Signed.By)
	if old != nil && !supersedes(s, old) {
		return false
	}
	if !v.mayChooseServer(s.Signed.By) || !s.Verify(v.membership().Vault) {
		return false
	}

	if old != nil {
		*old = *s
	} else {
		v.state.Servers = append(v.state.Servers, *s)
	}
	return true
}

// supersedes reports whether the first of a user's two server registrations replaces the second. The higher version
// number wins, and ties are broken by the server's public key so that all machines agree.
func supersedes(next, old *protocol.ServerChoice) bool {
	if next.Number != old.Number {
		return next.Number > old.Number
	}
	return slices.Compare(next.Confirmation.PublicKeyInfo, old.Confirmation.PublicKeyInfo) > 0
}

// server returns the server that an owner key has chosen, or nil.
func (v *Vault) server(owner protocol.PublicKey) *protocol.ServerChoice {
	i := slices.IndexFunc(v.state.Servers, func(s protocol.ServerChoice) bool { return s.Signed.By == owner })
	if i < 0 {
		return nil
	}
	return &v.state.Servers[i]
}

// Items returns all stored gossip items in dependency order, so that another machine can pass them straight to
// [Vault.Add].
func (v *Vault) Items() (all []protocol.Item) {
	v.mu.Lock()
	defer v.mu.Unlock()

	for _, s := range slices.Concat(v.state.Memberships, v.state.Proposed) {
		all = append(all, protocol.Item{Membership: &s})
	}
	for _, i := range v.state.Invitations {
		all = append(all, protocol.Item{Invitation: &i})
	}
	for _, a := range v.state.Admissions {
		all = append(all, protocol.Item{Admission: &a})
	}
	for _, s := range v.state.Servers {
		all = append(all, protocol.Item{Server: &s})
	}
	for _, vote := range v.state.Votes {
		all = append(all, protocol.Item{Vote: &vote})
	}
	return all
}
