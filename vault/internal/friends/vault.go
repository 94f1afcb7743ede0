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
	maxInvitedKeys = 3   // that one invitation admits: its user's key, and two that replace it
	maxFriendKeys  = 10  // that replace the key of one friend

	// MaxAccounts is how many accounts one friend can admit, including his own. The key of an invitation can have an
	// account, too.
	MaxAccounts = 1 + maxFriendKeys + maxInvitations*(1+maxInvitedKeys)
)

// Vault is what one machine knows about a vault. It is safe for concurrent use.
type Vault struct {
	mu    sync.Mutex
	facts stored

	// These follow from s.
	roots map[protocol.PublicKey]protocol.PublicKey   // for each open invitation and admitted key: the invitation or friend that it comes from
	users map[protocol.PublicKey][]protocol.PublicKey // for each invitation: the keys that have used it
	keys  map[protocol.PublicKey]int                  // for each root: how many admissions come from it
}

type stored struct {
	_           struct{}                    `cbor:",toarray"`
	Memberships []protocol.SignedMembership // that were in force; the last one is the present membership
	Proposed    []protocol.SignedMembership // with too few votes
	Invitations []protocol.Invitation
	Admissions  []protocol.Admission
	Servers     []protocol.Server
	Votes       []protocol.Vote
	Book        addressBook
}

var errMembership = errors.New("the list of friends is not valid")

// New begins with memberships that the caller trusts, because an invitation, a pairing or a record proves them. The
// last one is the present membership. Machines that have missed the others may need them.
func New(memberships ...protocol.SignedMembership) (*Vault, error) {
	v := &Vault{facts: stored{Memberships: memberships}}
	return v, v.check()
}

func (v *Vault) check() error {
	if len(v.facts.Memberships) == 0 || !v.membership().Valid() {
		return errMembership
	}
	v.rebuild()
	return nil
}

// MarshalBinary returns all facts and addresses.
func (v *Vault) MarshalBinary() ([]byte, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return protocol.Encode(&v.facts), nil
}

// UnmarshalBinary reads what this machine has stored. It verifies no signatures.
func (v *Vault) UnmarshalBinary(b []byte) error {
	if err := protocol.DecodeOwn(b, &v.facts); err != nil {
		return err
	}
	return v.check()
}

// membership returns the present membership. The pointer changes only when another membership is in force.
func (v *Vault) membership() *protocol.Membership {
	return &v.facts.Memberships[len(v.facts.Memberships)-1].Membership
}

// rebuild drops the facts that do not count any more, after a new membership or a removal.
func (v *Vault) rebuild() {
	present := v.membership()
	v.roots, v.users, v.keys = make(map[protocol.PublicKey]protocol.PublicKey), make(map[protocol.PublicKey][]protocol.PublicKey), make(map[protocol.PublicKey]int)
	for _, f := range present.Friends {
		v.roots[f.Key] = f.Key
	}
	v.facts.Invitations = slices.DeleteFunc(v.facts.Invitations, func(i protocol.Invitation) bool { return !present.Has(i.Signed.By) })
	for _, i := range v.facts.Invitations {
		v.open(&i)
	}
	admissions := v.facts.Admissions
	v.facts.Admissions = nil
	for _, a := range admissions {
		if v.mayAdmit(&a) {
			v.admit(&a)
		}
	}
	v.facts.Servers = slices.DeleteFunc(v.facts.Servers, func(s protocol.Server) bool { return !v.mayChoose(s.Signed.By) })
	v.facts.Votes = slices.DeleteFunc(v.facts.Votes, func(vote protocol.Vote) bool { return !v.mayVote(&vote) })
}

// Add verifies items, and keeps those that are new and count. It reports whether there were any.
//
// An admission does not say when it was signed. So Add accepts one for an invitation that has ended only if late is
// set: the items come from a friend or a server, who may have accepted it in time.
func (v *Vault) Add(now time.Time, late bool, items ...protocol.Item) (changed bool) {
	for _, item := range items {
		if v.addItem(item, now, late) {
			changed = true
		}
	}
	return changed
}

// addItem takes the lock for one item only, so that a stranger's false items do not delay other requests.
func (v *Vault) addItem(item protocol.Item, now time.Time, late bool) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case item.Membership != nil:
		return v.addMembership(item.Membership)
	case item.Invitation != nil:
		return v.addInvitation(item.Invitation)
	case item.Admission != nil:
		return v.addAdmission(item.Admission, now, late)
	case item.Server != nil:
		return v.addServer(item.Server)
	case item.Vote != nil:
		return v.addVote(item.Vote)
	}
	return false
}

func signedBy(s *protocol.SignedMembership) func(protocol.PublicKey) bool {
	return func(key protocol.PublicKey) bool {
		return slices.ContainsFunc(s.Votes, func(vote protocol.Signed) bool { return vote.By == key })
	}
}

// addMembership adds the votes of present friends to those that this machine has for the same membership.
func (v *Vault) addMembership(s *protocol.SignedMembership) bool {
	present := v.membership()
	if s.Membership.Vault != present.Vault || !inRange(&s.Membership, present) || !s.Membership.Valid() {
		return false
	}
	sum := protocol.SignedMembership{Membership: s.Membership}
	at := slices.IndexFunc(v.facts.Proposed, func(o protocol.SignedMembership) bool {
		return o.Membership.Number == s.Membership.Number && slices.Equal(o.Membership.Friends, s.Membership.Friends)
	})
	if at >= 0 {
		sum.Votes = slices.Clone(v.facts.Proposed[at].Votes)
	}
	before := len(sum.Votes)
	for _, vote := range s.Votes {
		if !present.Has(vote.By) || signedBy(&sum)(vote.By) {
			continue
		}
		if !s.Membership.Verify(vote) {
			return false
		}
		sum.Votes = append(sum.Votes, vote)
	}
	if len(sum.Votes) == before {
		return false
	}
	if replaces(&sum.Membership, present, signedBy(&sum)) {
		proposed := v.facts.Proposed
		v.facts.Memberships, v.facts.Proposed = append(slices.Clip(v.facts.Memberships), sum), nil
		v.rebuild()
		for _, p := range proposed {
			v.addMembership(&p)
		}
		return true
	}
	if at >= 0 {
		v.facts.Proposed = slices.Delete(v.facts.Proposed, at, at+1)
	}
	// Keep the highest votes of each friend. So nobody can displace the votes of another friend.
	all, kept := append(v.facts.Proposed, sum), make(map[protocol.PublicKey]int)
	slices.SortStableFunc(all, func(a, b protocol.SignedMembership) int { return cmp.Compare(b.Membership.Number, a.Membership.Number) })
	v.facts.Proposed = slices.DeleteFunc(all, func(p protocol.SignedMembership) bool {
		drop := true
		for _, vote := range p.Votes {
			kept[vote.By]++
			drop = drop && kept[vote.By] > maxVotes
		}
		return drop
	})
	return true
}

func (v *Vault) addInvitation(i *protocol.Invitation) bool {
	count := 0
	for _, o := range v.facts.Invitations {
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
	present := v.membership()
	if count >= limit || i.Membership.Vault != present.Vault || !present.Has(i.Signed.By) || !i.Verify() {
		return false
	}
	v.facts.Invitations = append(v.facts.Invitations, *i)
	if v.open(i); i.IsRemoval() {
		v.rebuild()
	}
	return true
}

// open lets an invitation admit keys, unless its friend has removed the name since.
func (v *Vault) open(i *protocol.Invitation) {
	_, taken := v.roots[i.Key]
	if !taken && !i.IsRemoval() && !slices.ContainsFunc(v.facts.Invitations, func(o protocol.Invitation) bool {
		return o.IsRemoval() && o.Signed.By == i.Signed.By && o.Name == i.Name && o.Number > i.Number
	}) {
		v.roots[i.Key], v.users[i.Key] = i.Key, nil
	}
}

func (v *Vault) addAdmission(a *protocol.Admission, now time.Time, late bool) bool {
	_, line := v.users[a.Signed.By]
	inTime := func(i protocol.Invitation) bool { return i.Key == a.Signed.By && now.Before(i.Expires()) }
	if !v.mayAdmit(a) || line && !late && !slices.ContainsFunc(v.facts.Invitations, inTime) || !a.Verify(v.membership().Vault) {
		return false
	}
	v.admit(a)
	return true
}

// mayAdmit reports whether an admission is new, and within the limits. An invitation admits a second key only so that
// all machines learn that a thief has used it, whichever key they saw first.
func (v *Vault) mayAdmit(a *protocol.Admission) bool {
	root, known := v.roots[a.Signed.By]
	limit := maxInvitedKeys
	if v.membership().Has(root) {
		limit = maxFriendKeys
	}
	if !known || v.keys[root] >= limit || a.Owner == (protocol.PublicKey{}) {
		return false
	}
	if users, line := v.users[a.Signed.By]; line {
		return len(users) < 2 && !slices.Contains(users, a.Owner)
	}
	_, admitted := v.roots[a.Owner]
	return !admitted
}

func (v *Vault) admit(a *protocol.Admission) {
	root := v.roots[a.Signed.By]
	v.facts.Admissions = append(v.facts.Admissions, *a)
	v.keys[root]++
	if users, line := v.users[a.Signed.By]; line {
		v.users[a.Signed.By] = append(users, a.Owner)
	}
	if _, admitted := v.roots[a.Owner]; !admitted {
		v.roots[a.Owner] = root
	}
}

func (v *Vault) addVote(vote *protocol.Vote) bool {
	if v.hasVote(vote.Signed.By, vote.InvitationKey, vote.Friend) || !v.mayVote(vote) || !vote.Verify(v.membership().Vault) {
		return false
	}
	v.facts.Votes = append(v.facts.Votes, *vote)
	return true
}

func (v *Vault) hasVote(by, line, user protocol.PublicKey) bool {
	return slices.ContainsFunc(v.facts.Votes, func(vote protocol.Vote) bool {
		return vote.Signed.By == by && vote.InvitationKey == line && vote.Friend == user
	})
}

// mayVote reports whether a vote is for a user of one of its signer's invitations. So an invitation has two votes at
// most.
func (v *Vault) mayVote(vote *protocol.Vote) bool {
	ownInvitation := func(i protocol.Invitation) bool { return i.Key == vote.InvitationKey && i.Signed.By == vote.Signed.By }
	return slices.Contains(v.users[vote.InvitationKey], vote.Friend) && slices.ContainsFunc(v.facts.Invitations, ownInvitation)
}

// mayChoose reports whether a key may choose a server: it is in the membership, or has used an invitation.
func (v *Vault) mayChoose(key protocol.PublicKey) bool { return v.name(key) != "" }

// name returns the name of a key in the membership, or in the newest invitation that it has used. It is "" for other
// keys.
func (v *Vault) name(key protocol.PublicKey) (name string) {
	if i := v.membership().Index(key); i >= 0 {
		return v.membership().Friends[i].Name
	}
	var newest uint64
	for _, i := range v.facts.Invitations {
		if i.Number >= newest && slices.Contains(v.users[i.Key], key) {
			name, newest = i.Name, i.Number
		}
	}
	return name
}

func (v *Vault) addServer(s *protocol.Server) bool {
	old := v.server(s.Signed.By)
	if old != nil && cmp.Or(cmp.Compare(s.Number, old.Number), slices.Compare(s.Confirmation.Info, old.Confirmation.Info)) <= 0 {
		return false // all machines choose the same one of two servers with one number
	}
	if !v.mayChoose(s.Signed.By) || !s.Verify(v.membership().Vault) {
		return false
	}
	if old != nil {
		*old = *s
	} else {
		v.facts.Servers = append(v.facts.Servers, *s)
	}
	return true
}

func (v *Vault) server(owner protocol.PublicKey) *protocol.Server {
	if i := slices.IndexFunc(v.facts.Servers, func(s protocol.Server) bool { return s.Signed.By == owner }); i >= 0 {
		return &v.facts.Servers[i]
	}
	return nil
}

// Items returns all facts, in an order in which [Vault.Add] accepts them.
func (v *Vault) Items() (all []protocol.Item) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, s := range slices.Concat(v.facts.Memberships, v.facts.Proposed) {
		all = append(all, protocol.Item{Membership: &s})
	}
	for _, i := range v.facts.Invitations {
		all = append(all, protocol.Item{Invitation: &i})
	}
	for _, a := range v.facts.Admissions {
		all = append(all, protocol.Item{Admission: &a})
	}
	for _, s := range v.facts.Servers {
		all = append(all, protocol.Item{Server: &s})
	}
	for _, vote := range v.facts.Votes {
		all = append(all, protocol.Item{Vote: &vote})
	}
	return all
}
