package client

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"strings"

	"coffer/vault/protocol"
)

// ErrFriendCode means that the user of the invitation has another code, or that the invitation has two users.
var ErrFriendCode = errors.New("this code does not fit. If you typed it correctly, somebody else has used your line")

// OtherCode is an [ErrFriendCode] for a code that belongs to the user of another invitation of this friend.
type OtherCode struct {
	Name string // for whom this other invitation was made
}

func (e *OtherCode) Error() string {
	return "this is the code of the person who has used your line for " + e.Name
}

func (e *OtherCode) Unwrap() error { return ErrFriendCode }

// Code returns the code that this person reads out to the friends. It asks no server.
func (c *Client) Code() (protocol.Code, error) {
	s, err := c.offlineSession()
	if err != nil {
		return "", err
	}
	return protocol.FriendCode(s.Vault.Membership().Vault, s.candidateKey()), nil
}

// candidateKey returns the newest key of this person that is in the membership, or has used an invitation. After a new
// backup key, it differs from [session.friendKey] until the friends have voted for it.
func (s *session) candidateKey() protocol.PublicKey {
	owners := s.owners()
	newest := slices.IndexFunc(owners, func(key ed25519.PrivateKey) bool {
		return s.Vault.Name(protocol.Public(key)) != ""
	})

	// If the vault knows none of the keys, use the newest key.
	return protocol.Public(owners[max(newest, 0)])
}

// Confirm votes to make a person a friend. code must be the [Client.Code] of the only user of this friend's newest
// invitation for name. Otherwise, the error is [ErrFriendCode]. Confirm returns the name as the friends write it.
func (c *Client) Confirm(ctx context.Context, name string, code protocol.Code) (spelling string, err error) {
	err = c.do(ctx, func(s *session) error {
		if len(s.peers) == 0 {
			return s.unreachable(nil, 1, "Nothing has changed.")
		}

		invitation, err := s.newestInvitation(name)
		if err != nil {
			return err
		}
		spelling = invitation.Name

		vault := s.Vault.Membership().Vault
		users, _ := s.Vault.Users(invitation.Key)
		if len(users) == 0 {
			return fmt.Errorf("nobody has used your newest line for %s. %[1]s must type it first", invitation.Name)
		}
		if len(users) > 1 {
			return ErrFriendCode
		}
		if protocol.FriendCode(vault, users[0]) != code {
			return s.wrongCode(code)
		}

		s.addItem(protocol.Item{Vote: protocol.NewVote(s.friendKey(), vault, invitation.Key, users[0])})
		return s.announce(ctx)
	})
	return spelling, err
}

// wrongCode returns the error for a code that does not belong to the user of the expected invitation. If it belongs to
// the user of another invitation of this friend, the error is an [OtherCode] with that name.
func (s *session) wrongCode(code protocol.Code) error {
	vault := s.Vault.Membership().Vault
	hasCode := func(user protocol.PublicKey) bool { return protocol.FriendCode(vault, user) == code }
	for _, invitation := range s.Vault.NewestInvitations(protocol.Public(s.friendKey())) {
		if users, _ := s.Vault.Users(invitation.Key); slices.ContainsFunc(users, hasCode) {
			return &OtherCode{Name: invitation.Name}
		}
	}
	return ErrFriendCode
}

// Inviters returns the friends whose invitations let the person with this name use the servers. An invitation counts
// unless it was taken back, or has expired unused. Inviters asks no server.
func (c *Client) Inviters(name string) (names []string, err error) {
	known, err := c.load(c.Path)
	if err != nil {
		return nil, err
	}

	admits := func(invitation protocol.Invitation) bool {
		users, open := known.Vault.Users(invitation.Key)
		return invitation.Name == name && open && (len(users) > 0 || c.now().Before(invitation.Expires()))
	}
	for _, f := range known.Vault.Membership().Friends {
		if slices.ContainsFunc(known.Vault.Invitations(f.Key), admits) {
			names = append(names, f.Name)
		}
	}
	return names, nil
}

// OldKeyVotes reports whether this person's vote in the vault still belongs to an older key: the membership has that
// key, and not the newest one. It asks no server.
func (c *Client) OldKeyVotes() (bool, error) {
	s, err := c.offlineSession()
	if err != nil {
		return false, err
	}
	return s.oldKeyVotes(), nil
}

func (s *session) oldKeyVotes() bool {
	membership := s.Vault.Membership()
	return membership.Has(protocol.Public(s.friendKey())) && !membership.Has(protocol.Public(s.owner()))
}

// newestInvitation returns this friend's newest invitation for a name, unless he has removed the name since.
func (s *session) newestInvitation(name string) (*protocol.Invitation, error) {
	me := protocol.Public(s.friendKey())
	if !s.Vault.Membership().Has(me) {
		return nil, ErrNoVote
	}

	for _, invitation := range s.Vault.NewestInvitations(me) {
		if strings.EqualFold(invitation.Name, name) && !invitation.IsRemoval() {
			return &invitation, nil
		}
	}
	return nil, fmt.Errorf("you have not invited %q. Send a line first", name)
}

// hasOpenVote reports whether this friend has voted for a person of this name who is not in the membership yet.
func (s *session) hasOpenVote(name string) bool {
	invitation, err := s.newestInvitation(name)
	if err != nil {
		return false
	}
	users, _ := s.Vault.Users(invitation.Key)
	return s.Vault.HasVote(invitation) && !slices.ContainsFunc(users, s.Vault.Membership().Has)
}

// Candidacy is the state of a person who has a server, but whose key is not in the membership.
type Candidacy struct {
	Code     protocol.Code // to read out to the inviters
	Backers  []string      // the friends who have voted for the key
	Inviters []string      // the other friends whose invitations the key has used
}

// candidacy describes how far this person is from becoming a friend. It returns nil if he has no server, or if his key
// is in the membership already.
func (s *session) candidacy() *Candidacy {
	v := s.Vault
	key := s.candidateKey()
	if server, _ := v.Server(key); server == (protocol.ServerID{}) || v.Membership().Has(key) {
		return nil
	}

	c := &Candidacy{Code: protocol.FriendCode(v.Membership().Vault, key)}
	backers := v.Backers(key)
	for _, f := range v.Inviters(key) {
		if slices.Contains(backers, f) {
			c.Backers = append(c.Backers, f.Name)
		} else {
			c.Inviters = append(c.Inviters, f.Name)
		}
	}
	return c
}
