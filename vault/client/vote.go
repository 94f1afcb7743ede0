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

// ErrFriendCode means that the code does not match the key that redeemed the invitation, or that two keys redeemed
// it.
var ErrFriendCode = errors.New("this code does not match. If you typed it correctly, someone else used your invitation")

// OtherInviteeError is an [ErrFriendCode] for a code that belongs to someone who redeemed another of the user's
// invitations.
type OtherInviteeError struct {
	Name string // for whom this other invitation was made
}

func (e *OtherInviteeError) Error() string {
	return "this code belongs to whoever used your invitation for " + e.Name
}

func (e *OtherInviteeError) Unwrap() error { return ErrFriendCode }

// FriendCode returns the fingerprint of the user's key. The user reads it aloud to the vault's members, so that they vote
// to admit the right key. FriendCode works offline.
func (c *Client) FriendCode() (protocol.Code, error) {
	s, err := c.offlineSession()
	if err != nil {
		return "", err
	}
	return protocol.FriendCode(s.Vault.Membership().Vault, s.candidateKey()), nil
}

// candidateKey returns the key with which the user stands for election as a member. This is the user's newest key that
// the vault knows by name. In contrast, [session.friendKey] keeps returning an older key until the vote has passed.
func (s *session) candidateKey() protocol.PublicKey {
	owners := s.owners()
	newest := slices.IndexFunc(owners, func(key ed25519.PrivateKey) bool {
		return s.Vault.Name(protocol.Public(key)) != ""
	})

	// If the vault knows none of the keys, use the newest key.
	return protocol.Public(owners[max(newest, 0)])
}

// Confirm votes to make the named invitee a member, and returns the name as the vault spells it. code is the invitee's
// key fingerprint from [Client.FriendCode].
//
// The error is [ErrFriendCode] if the user's latest invitation to that person was redeemed by several keys, or by a key
// that does not match the code.
func (c *Client) Confirm(ctx context.Context, name string, code protocol.Code) (canonical string, err error) {
	err = c.do(ctx, func(s *session) error {
		if len(s.peers) == 0 {
			return s.quorumError(nil, 1, "Nothing has changed.")
		}

		invitation, err := s.newestInvitation(name)
		if err != nil {
			return err
		}
		canonical = invitation.Name

		vault := s.Vault.Membership().Vault
		redeemers, _ := s.Vault.Redeemers(invitation.Key)
		if len(redeemers) == 0 {
			return fmt.Errorf("nobody has used your latest invitation for %s. %[1]s must enter it first", invitation.Name)
		}
		if len(redeemers) > 1 {
			return ErrFriendCode
		}
		if protocol.FriendCode(vault, redeemers[0]) != code {
			return s.wrongCode(code)
		}

		s.addItem(protocol.Item{Vote: protocol.NewVote(s.friendKey(), vault, invitation.Key, redeemers[0])})
		return s.announce(ctx)
	})
	return canonical, err
}

// wrongCode returns the error for a code that does not match the expected invitee: an [OtherInviteeError] if it matches
// another of the user's invitees, and [ErrFriendCode] otherwise.
func (s *session) wrongCode(code protocol.Code) error {
	vault := s.Vault.Membership().Vault
	hasCode := func(redeemer protocol.PublicKey) bool { return protocol.FriendCode(vault, redeemer) == code }
	for _, invitation := range s.Vault.NewestInvitations(protocol.Public(s.friendKey())) {
		if redeemers, _ := s.Vault.Redeemers(invitation.Key); slices.ContainsFunc(redeemers, hasCode) {
			return &OtherInviteeError{Name: invitation.Name}
		}
	}
	return ErrFriendCode
}

// Inviters returns the names of the friends who have invited the named person to use the vault's servers. An
// invitation does not count if it was revoked, or if it expired before anyone used it. Inviters works offline.
func (c *Client) Inviters(name string) (names []string, err error) {
	known, err := c.load(c.Path)
	if err != nil {
		return nil, err
	}

	admits := func(invitation protocol.Invitation) bool {
		redeemers, open := known.Vault.Redeemers(invitation.Key)
		return invitation.Name == name && open && (len(redeemers) > 0 || c.now().Before(invitation.Expires()))
	}
	for _, f := range known.Vault.Membership().Friends {
		if slices.ContainsFunc(known.Vault.Invitations(f.Key), admits) {
			names = append(names, f.Name)
		}
	}
	return names, nil
}

// OldKeyIsMember reports whether the membership still lists one of the user's older keys instead of the newest. It works
// offline.
func (c *Client) OldKeyIsMember() (bool, error) {
	s, err := c.offlineSession()
	if err != nil {
		return false, err
	}
	return s.oldKeyIsMember(), nil
}

func (s *session) oldKeyIsMember() bool {
	membership := s.Vault.Membership()
	return membership.Has(protocol.Public(s.friendKey())) && !membership.Has(protocol.Public(s.owner()))
}

// newestInvitation returns the user's latest invitation to the named person. It fails if there is none or if the user
// has since asked to remove that person.
func (s *session) newestInvitation(name string) (*protocol.Invitation, error) {
	me := protocol.Public(s.friendKey())
	if !s.Vault.Membership().Has(me) {
		return nil, ErrNotMember
	}

	for _, invitation := range s.Vault.NewestInvitations(me) {
		if strings.EqualFold(invitation.Name, name) && !invitation.IsRemoval() {
			return &invitation, nil
		}
	}
	return nil, fmt.Errorf("you have not invited %q. Send an invitation first", name)
}

// hasPendingVote reports whether the user has voted to admit the named person and that person is not yet a member.
func (s *session) hasPendingVote(name string) bool {
	invitation, err := s.newestInvitation(name)
	if err != nil {
		return false
	}
	redeemers, _ := s.Vault.Redeemers(invitation.Key)
	return s.Vault.HasVote(invitation) && !slices.ContainsFunc(redeemers, s.Vault.Membership().Has)
}

// Candidacy is the state of a person who has a server, but whose key is not in the membership.
type Candidacy struct {
	Code     protocol.Code // to read out to the inviters
	Voters   []string      // the friends who have voted for the key
	Inviters []string      // the other friends whose invitations the key has used
}

// candidacy describes the user's progress toward being voted in as a member of the vault. It returns nil if the user
// has no server or is already a member.
func (s *session) candidacy() *Candidacy {
	v := s.Vault
	key := s.candidateKey()
	if server, _ := v.Server(key); server == (protocol.ServerID{}) || v.Membership().Has(key) {
		return nil
	}

	c := &Candidacy{Code: protocol.FriendCode(v.Membership().Vault, key)}
	voters := v.Voters(key)
	for _, f := range v.Inviters(key) {
		if slices.Contains(voters, f) {
			c.Voters = append(c.Voters, f.Name)
		} else {
			c.Inviters = append(c.Inviters, f.Name)
		}
	}
	return c
}
