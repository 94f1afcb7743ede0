// Package cluster administers a vault that one organization operates.
//
// A cluster is an ordinary vault whose membership has one operator key per server instead of one friend. The keys live
// in a directory on an administrator's machine and never reach a server, so a server's disk has no vote. Replacing a
// server needs its own operator key, and changing the membership needs a majority of the keys.
//
// Every change is saved before it is sent, so an interrupted call can be repeated with the same arguments.
package cluster

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/internal/human"
	"coffer/vault/internal/friends"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// Server is a running server that is to join a cluster.
type Server struct {
	Name    string
	Pairing protocol.Credential // as printed by "coffer-vault up"
}

// Create forms a new cluster of three to seven servers, and stores its operator keys in dir.
func Create(ctx context.Context, dir string, servers []Server) error {
	if len(servers) < 3 || len(servers) > ppss.MaxNodes {
		return fmt.Errorf("a cluster needs 3 to %d servers, not %d", ppss.MaxNodes, len(servers))
	}
	c, err := open(dir)
	if err != nil {
		return err
	}
	defer c.unlock()

	joining, err := c.probe(ctx, servers)
	if err != nil {
		return err
	}
	if c.vault == nil {
		first := protocol.Membership{Number: 1}
		rand.Read(first.Vault[:])
		if first.Friends, err = c.withNewKeys(nil, joining); err != nil {
			return err
		}
		if c.vault, err = friends.New(protocol.SignedMembership{Membership: first}); err != nil {
			return err
		}
	}

	// An existing cluster is accepted only if an interrupted call has left it.
	if len(c.unlisted(joining)) > 0 || len(c.outgoing(joining)) > 0 {
		return fmt.Errorf("%s already holds a cluster with other servers", dir)
	}
	return c.pairAll(ctx, joining)
}

// Add adds servers to the cluster administered from dir. Their names must not be in use. An existing password does
// not use the new servers until its owner's device renews it. Until then, recovery with that password requires as
// many servers as before.
func Add(ctx context.Context, dir string, servers []Server) error {
	c, err := connect(ctx, dir)
	if err != nil {
		return err
	}
	defer c.unlock()

	joining, err := c.probe(ctx, servers)
	if err != nil {
		return err
	}
	if len(c.outgoing(joining)) > 0 {
		return errors.New("another server already has one of these names")
	}
	if err := c.changeMembership(c.unlisted(joining)); err != nil {
		return err
	}
	return c.pairAll(ctx, joining)
}

// ReplaceOptions are the options of [Replace].
type ReplaceOptions struct {
	// Abandon is the number of passwords that the operator agrees to give up. It is nil if they have confirmed nothing.
	Abandon *uint64

	// NewKeys also replaces the operator keys of these servers, for example after a key was lost or exposed.
	NewKeys bool

	// InvitationsEnded, if not nil, is called with the sorted names of the people whose invitations end with the old
	// keys, if there are any. The call comes before the change is saved, because a repeated command cannot find them.
	InvitationsEnded func(names []string)
}

// StrandingError means that a replacement would leave passwords with too few servers.
type StrandingError struct{ Passwords uint64 }

func (e *StrandingError) Error() string {
	return fmt.Sprintf("this replacement would strand at least %s, whose shares would be on too few working servers",
		human.Count(int(e.Passwords), "password"))
}

// ErrCoverageUnknown means that a replacement may strand passwords, because no server can say how many.
var ErrCoverageUnknown = errors.New("no server reported how many passwords this replacement would strand")

// Replace swaps in the given servers for the cluster's servers of the same names. The old servers stop answering
// password guesses at once, so some passwords may stop working. In that case Replace fails with a [StrandingError], or
// with [ErrCoverageUnknown] if it cannot tell. Set o.Abandon to accept the loss.
//
// To undo a replacement, swap the old server back in while it still has its keys.
func Replace(ctx context.Context, dir string, servers []Server, o ReplaceOptions) error {
	c, err := connect(ctx, dir)
	if err != nil {
		return err
	}
	defer c.unlock()

	joining, err := c.probe(ctx, servers)
	if err != nil {
		return err
	}
	if unknown := c.unlisted(joining); len(unknown) > 0 {
		return fmt.Errorf("the cluster has no server named %q", unknown[0].name)
	}
	if err := c.checkStranding(ctx, joining, o.Abandon); err != nil {
		return err
	}
	if o.NewKeys {
		before := c.guests()
		if err := c.changeMembership(joining); err != nil {
			return err
		}
		if ended := c.namesNotAdmitted(before); len(ended) > 0 && o.InvitationsEnded != nil {
			o.InvitationsEnded(ended)
		}
	}
	return c.pairAll(ctx, joining)
}

// guests returns the names of the invited people by the key that each is admitted with. For an invitation that is still
// unused, that is its own key.
func (c *cluster) guests() map[protocol.PublicKey]string {
	names := make(map[protocol.PublicKey]string)
	for _, operator := range c.vault.Membership().Friends {
		for _, invitation := range c.vault.Invitations(operator.Key) {
			redeemers, open := c.vault.Redeemers(invitation.Key)
			if open && len(redeemers) == 0 && time.Now().Before(invitation.Expires()) {
				names[invitation.Key] = invitation.Name
			}
			for _, key := range redeemers {
				names[key] = invitation.Name
			}
		}
	}
	return names
}

// namesNotAdmitted returns the sorted names of those guests whom the cluster no longer admits.
func (c *cluster) namesNotAdmitted(guests map[protocol.PublicKey]string) (names []string) {
	for key, name := range guests {
		if !c.vault.Admits(key) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// checkStranding returns an error if swapping in the new servers would break too many passwords. The limit is *abandon,
// or zero if the pointer is nil. Unreachable servers count as lost, because they may never return.
func (c *cluster) checkStranding(ctx context.Context, joining []candidate, abandon *uint64) error {
	without := c.outgoing(joining)
	if len(without) == 0 {
		return nil
	}
	for _, member := range c.vault.Members() {
		if c.peers[member.Server] == nil {
			without = append(without, member.Server)
		}
	}

	stranded, counted := c.vault.NewlyStranded(ctx, c.peers, without...)
	switch {
	case !counted && abandon == nil:
		return ErrCoverageUnknown
	case stranded > 0 && (abandon == nil || stranded > *abandon):
		return &StrandingError{Passwords: stranded}
	}
	return nil
}

// candidate is a server that has proved that it knows its pairing code.
type candidate struct {
	name string
	code protocol.Code
	peer *friends.Peer
}

// probe verifies the names and pairing codes of all servers before anything is changed.
func (c *cluster) probe(ctx context.Context, servers []Server) (all []candidate, err error) {
	for _, server := range servers {
		if err := protocol.CheckName(server.Name); err != nil {
			return nil, err
		}
		peer := &friends.Peer{Address: server.Pairing.Address}
		if err := peer.Identify(ctx); err != nil {
			return nil, fmt.Errorf("connecting to %s: %w", server.Name, err)
		}
		paired, err := peer.Pair(ctx, server.Pairing.Code, &protocol.PairRequest{})
		if err != nil {
			return nil, fmt.Errorf("pairing with %s: %w", server.Name, err)
		}

		isOurs := c.vault != nil && paired.Vault == c.vault.Membership().Vault
		if paired.Vault != (protocol.VaultID{}) && !isOurs {
			return nil, fmt.Errorf("%s belongs to another vault", server.Name)
		}
		repeated := func(o candidate) bool { return o.name == server.Name || o.peer.ID == peer.ID }
		hasOtherName := func(m friends.Member) bool { return m.Server == peer.ID && m.Name != server.Name }
		if slices.ContainsFunc(all, repeated) || (isOurs && slices.ContainsFunc(c.vault.Members(), hasOtherName)) {
			return nil, fmt.Errorf("%s: each server needs exactly one name of its own", server.Name)
		}
		all = append(all, candidate{name: server.Name, code: server.Pairing.Code, peer: peer})
	}
	return all, nil
}

// unlisted returns the candidates whose names are not in the membership.
func (c *cluster) unlisted(joining []candidate) []candidate {
	return slices.DeleteFunc(slices.Clone(joining), func(o candidate) bool {
		return c.vault.Membership().KeyOf(o.name) != protocol.PublicKey{}
	})
}

// outgoing returns the current servers that the candidates would replace.
func (c *cluster) outgoing(joining []candidate) (all []protocol.ServerID) {
	for _, member := range c.vault.Members() {
		replaces := func(o candidate) bool { return o.name == member.Name && o.peer.ID != member.Server }
		if slices.ContainsFunc(joining, replaces) {
			all = append(all, member.Server)
		}
	}
	return all
}

// withNewKeys generates an operator key for each joining server, and returns a copy of the member list with those
// servers' entries added or replaced. The result is sorted by name.
func (c *cluster) withNewKeys(members []protocol.Friend, joining []candidate) ([]protocol.Friend, error) {
	members = slices.Clone(members)
	for _, o := range joining {
		key, err := c.newKey(o.name)
		if err != nil {
			return nil, err
		}
		members = slices.DeleteFunc(members, func(f protocol.Friend) bool { return f.Name == o.name })
		members = append(members, protocol.Friend{Name: o.name, Key: key})
	}
	slices.SortFunc(members, func(a, b protocol.Friend) int { return strings.Compare(a.Name, b.Name) })
	return members, nil
}

// changeMembership generates an operator key for each joining server, then signs and adopts a member list with those
// keys.
func (c *cluster) changeMembership(joining []candidate) (err error) {
	if len(joining) == 0 {
		return nil
	}
	current := c.vault.Membership()
	if len(current.Friends)+len(c.unlisted(joining)) > ppss.MaxNodes {
		return fmt.Errorf("a cluster can have at most %d servers", ppss.MaxNodes)
	}
	voters := c.currentKeys()
	if len(voters) < current.Threshold() {
		return fmt.Errorf("this change needs %d operator keys, and %s has %d", current.Threshold(), c.dir, len(voters))
	}

	next := protocol.SignedMembership{Membership: protocol.Membership{Vault: current.Vault, Number: current.Number + 1}}
	if next.Membership.Friends, err = c.withNewKeys(current.Friends, joining); err != nil {
		return err
	}
	for _, key := range voters {
		next.Votes = append(next.Votes, next.Membership.Vote(key))
	}
	return c.add(protocol.Item{Membership: &next})
}

// currentKeys returns the current members' private operator keys, skipping any that are missing from the
// administration directory.
func (c *cluster) currentKeys() (all []ed25519.PrivateKey) {
	for _, member := range c.vault.Membership().Friends {
		if key := c.keys[member.Key]; key != nil {
			all = append(all, key)
		}
	}
	return all
}

func (c *cluster) add(item protocol.Item) error {
	if !c.vault.Add(time.Now(), friends.AcceptExpired, item) {
		return errors.New("the change is not valid for the current membership")
	}
	return nil
}

// pairAll pairs with each joining server, registering it under its operator key from the member list. It then announces
// the change to all servers.
func (c *cluster) pairAll(ctx context.Context, joining []candidate) error {
	for _, o := range joining {
		if c.keys[c.vault.Membership().KeyOf(o.name)] == nil {
			return fmt.Errorf("%s is missing the operator key for %s: %w", c.dir, o.name, ErrNoOperatorKey)
		}
		c.vault.AddAddresses(o.peer.Address)
	}
	if err := c.save(); err != nil {
		return err
	}
	for _, o := range joining {
		if err := c.pair(ctx, o); err != nil {
			return fmt.Errorf("pairing with %s: %w", o.name, err)
		}
	}

	// This reaches the outgoing servers, too. If it fails, they learn of the change from the gossip.
	c.vault.Push(ctx, c.peers, nil, nil)

	c.peers = c.vault.Pull(ctx, friends.Caller{})
	if err := c.save(); err != nil {
		return err
	}
	updated := c.vault.Push(ctx, c.peers, nil, nil)
	if needed := max(len(joining), len(c.peers)); updated < needed {
		return fmt.Errorf("the change is saved, but has reached only %d of %d servers; repeat the command", updated, needed)
	}
	return nil
}

// ErrNoOperatorKey means that the directory lacks the operator key of a server that is to be replaced.
var ErrNoOperatorKey = errors.New("only this key, or a majority of the others, can replace the server")

func (c *cluster) pair(ctx context.Context, o candidate) error {
	membership := c.vault.Membership()
	operator := membership.KeyOf(o.name)
	request := &protocol.PairRequest{Memberships: c.vault.Memberships(), Owner: operator, Addresses: c.vault.Addresses()}
	paired, err := o.peer.Pair(ctx, o.code, request)
	if err != nil {
		return err
	}

	old, oldNumber := c.vault.Server(operator)
	if old == o.peer.ID {
		return nil
	}
	number := protocol.NextNumber(time.Now(), oldNumber)
	choice := protocol.NewServerChoice(c.keys[operator], membership.Vault, number, paired.Confirmation)
	if err := c.add(protocol.Item{Server: choice}); err != nil {
		return err
	}
	return c.save()
}

// Invite returns an invitation with which the named person can use the cluster, without becoming a member.
func Invite(ctx context.Context, dir, name string) (*protocol.Credential, error) {
	if err := protocol.CheckName(name); err != nil {
		return nil, err
	}
	c, err := connect(ctx, dir)
	if err != nil {
		return nil, err
	}
	defer c.unlock()

	keys := slices.DeleteFunc(c.currentKeys(), func(key ed25519.PrivateKey) bool {
		return c.vault.InvitationsLeft(protocol.Public(key)) <= 0
	})
	if len(keys) == 0 {
		return nil, fmt.Errorf("%s has no operator key with invitations left", dir)
	}

	code := protocol.NewCode()
	membership := c.vault.Membership()
	number := protocol.NextNumber(time.Now(), 0)
	invitation := protocol.NewInvitation(keys[0], membership, name, number, protocol.NewInvitationKeys(code))
	if err := c.add(protocol.Item{Invitation: invitation}); err != nil {
		return nil, err
	}
	if updated := c.vault.Push(ctx, c.peers, nil, nil); updated < membership.Threshold() {
		return nil, fmt.Errorf("the invitation has reached only %d of %d servers", updated, len(membership.Friends))
	}

	var addresses []string
	for _, member := range c.vault.Members() {
		if peer := c.peers[member.Server]; peer != nil {
			addresses = append(addresses, peer.Address)
		}
	}
	return &protocol.Credential{Address: strings.Join(addresses, ","), Code: code}, c.save()
}

// Status describes a cluster.
type Status struct {
	Membership uint64         `json:"membership"` // increases with each added server or new operator key
	Threshold  int            `json:"threshold"`  // how many servers a new password needs
	Servers    []ServerStatus `json:"servers"`

	// These lower bounds are explained in [protocol.Coverage]. They are valid only if Counted is set.
	Counted  bool   `json:"counted"`
	Former   uint64 `json:"on_former_servers"`
	NoSpare  uint64 `json:"without_spare"`
	Stranded uint64 `json:"stranded"`

	// Group is the text that an app pins; see [protocol.Group]. It is empty unless a majority of the servers answer,
	// because the membership might be out of date.
	Group string `json:"group"`
}

// ServerStatus is what a server reports about itself.
type ServerStatus struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	Problem string `json:"problem"` // empty if there is none
}

// Inspect queries the state of all servers. It needs only the file "cluster" in dir, and no operator keys.
func Inspect(ctx context.Context, dir string) (*Status, error) {
	c, err := connect(ctx, dir)
	if err != nil {
		return nil, err
	}
	defer c.unlock()

	membership := c.vault.Membership()
	status := &Status{Membership: membership.Number, Threshold: membership.Threshold()}
	group := protocol.Group{Membership: *membership}
	online := 0
	for _, member := range membership.Friends {
		id, _ := c.vault.Server(member.Key)
		address := c.vault.LastAddress(member.Key)
		status.Servers = append(status.Servers, ServerStatus{member.Name, address, problemOf(c.peers[id])})
		if address != "" {
			group.Addresses = append(group.Addresses, address)
		}
		if c.peers[id] != nil {
			online++
		}
	}
	if online >= status.Threshold {
		status.Group = group.String()
	}

	coverage, responses := c.vault.Coverage(ctx, c.peers)
	status.Counted = responses > 0
	status.Former = coverage.Former
	status.NoSpare = coverage.NoSpare
	status.Stranded = coverage.Stranded
	return status, c.save()
}

func problemOf(peer *friends.Peer) string {
	switch {
	case peer == nil:
		return "is offline"
	case peer.Status.Full:
		return "has a full disk"
	case time.Since(time.Unix(peer.Status.Time, 0)).Abs() > time.Hour:
		return "has the wrong time"
	case peer.Status.NoInbound:
		return "cannot be reached by the other servers"
	case peer.Status.Leaderless:
		return "has no Raft leader, so guesses are slow or fail"
	}
	return ""
}

// connect opens an existing cluster, and exchanges gossip with its servers.
func connect(ctx context.Context, dir string) (*cluster, error) {
	if _, err := os.Stat(filepath.Join(dir, stateFile)); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("there is no cluster in %s", dir)
	}
	c, err := open(dir)
	if err != nil {
		return nil, err
	}
	c.peers = c.vault.Pull(ctx, friends.Caller{})
	c.vault.Push(ctx, c.peers, nil, nil)
	return c, nil
}
