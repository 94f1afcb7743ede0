package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"coffer/vault/internal/friends"
	"coffer/vault/protocol"
)

// TicketFunc asks the server of an app for the ticket of an owner key; see [protocol.NewTicket]. A client calls it at
// most once in each operation, and only if it has something to send.
type TicketFunc func(ctx context.Context, vault protocol.VaultID, owner protocol.PublicKey) ([]byte, error)

// Group returns the membership and the members' server addresses, for use with [Client.JoinGroup].
func (c *Client) Group(ctx context.Context) (*protocol.Group, error) {
	var group *protocol.Group
	err := c.do(ctx, func(s *session) error {
		// The local membership may be stale, so a majority of the servers must confirm it.
		membership := s.Vault.Membership()
		if servers := s.servers(); len(servers) < membership.Threshold() {
			return s.quorumError(servers, membership.Threshold(), "Nothing has changed.")
		}
		group = &protocol.Group{Membership: *membership, Addresses: s.addresses()}
		return nil
	})
	return group, err
}

// JoinGroup joins a vault without contacting any server. text is an encoded [protocol.Group], whose member list becomes
// the root of trust. Later lists must descend from it through signed changes. The error is [ErrOtherVault] if this
// machine already uses a different vault.
func (c *Client) JoinGroup(text string) error {
	group, err := protocol.ParseGroup(text)
	if err != nil {
		return err
	}
	pinned, err := vaultOf(group)
	if err != nil {
		return err
	}

	return c.locked(func(s *session) error {
		if s.Vault != nil && s.Vault.Membership().Vault != group.Membership.Vault {
			return ErrOtherVault
		}

		// Anyone can forge a membership with the same vault ID. If our history does not include the pinned
		// membership, restart from it and keep only what can be verified.
		isPinned := func(m protocol.SignedMembership) bool {
			return m.Membership.Number == group.Membership.Number &&
				slices.Equal(m.Membership.Friends, group.Membership.Friends)
		}
		if s.Vault != nil && !slices.ContainsFunc(s.Vault.Memberships(), isPinned) {
			pinned.Add(s.now(), friends.AcceptExpired, s.Vault.Items()...)
			pinned.AddAddresses(slices.Concat(group.Addresses, s.Vault.Addresses())...)
			s.Vault = pinned
		}
		return s.switchVault(pinned)
	})
}

func vaultOf(group *protocol.Group) (*friends.Vault, error) {
	vault, err := friends.New(protocol.SignedMembership{Membership: group.Membership})
	if err != nil {
		return nil, err
	}
	vault.AddAddresses(group.Addresses...)
	return vault, nil
}

// VaultID returns the ID of this machine's vault. It works offline.
func (c *Client) VaultID() (protocol.VaultID, error) {
	s, err := c.offlineSession()
	if err != nil {
		return protocol.VaultID{}, err
	}
	return s.Vault.Membership().Vault, nil
}

// admitted reports whether the servers should accept writes from this user. They do if the vault has authorized the
// user's key, or if an app vouches for the user.
func (s *session) admitted() bool { return s.Ticket != nil || s.Vault.Admits(s.account.Owner) }

// ticket returns the app-signed ticket that authorizes writes to the account, or nil if this client is not part of an
// app. It asks the app's server only once and caches the result, even an error.
func (s *session) ticket(ctx context.Context) ([]byte, error) {
	account := s.account
	askedBefore := account.ticket != nil || account.ticketErr != nil
	if s.Ticket == nil || askedBefore {
		return account.ticket, account.ticketErr
	}

	ticket, err := s.Ticket(ctx, s.Vault.Membership().Vault, account.Owner)
	if err != nil {
		account.ticketErr = fmt.Errorf("getting a ticket from the app's server: %w", err)
		return nil, account.ticketErr
	}
	account.ticket = ticket
	return ticket, nil
}

// ErrTicket means that a server does not know the key of the app, or that the ticket is for another owner or vault.
var ErrTicket = errors.New("the server rejected the app's ticket")

// RefusedError means that so many servers rejected a change that the rest cannot form a majority.
type RefusedError struct {
	Reasons []error // each wraps a [protocol.Refusal] or [ErrTicket], prefixed with the server's owner
	Effect  string  // a sentence: what has changed, or whether a try was counted
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("the servers rejected the change (%s). %s", joinReasons(e.Reasons), e.Effect)
}

func (e *RefusedError) Unwrap() []error { return e.Reasons }

func joinReasons(reasons []error) string {
	var texts []string
	for _, reason := range reasons {
		texts = append(texts, reason.Error())
	}
	return strings.Join(texts, "; ")
}

// recordRefusal remembers why a server rejected a request, for use in later error messages. It ignores other errors,
// such as network failures.
func (s *session) recordRefusal(by server, err error) {
	if refusalReason(err) == notRefused {
		return
	}
	if refusalReason(err) == protocol.NotAdmitted && s.Ticket != nil {
		err = ErrTicket
	}
	s.account.refusals[by.Name] = err
}

// withRefusals adds the servers' reasons for rejecting a request to the quorum error e, and returns e. If the
// rejections make a majority impossible, it returns a [RefusedError] error instead, because waiting would not help.
func (s *session) withRefusals(e *QuorumError) error {
	for _, name := range slices.Sorted(maps.Keys(s.account.refusals)) {
		e.Refusals = append(e.Refusals, fmt.Errorf("%s: %w", name, s.account.refusals[name]))
	}

	membership := s.Vault.Membership()
	if len(membership.Friends)-len(e.Refusals) < membership.Threshold() {
		return &RefusedError{Reasons: e.Refusals, Effect: e.Effect}
	}
	return e
}
