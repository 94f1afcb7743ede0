package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"coffer/vault/internal/friends"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// Find starts a recovery by locating and verifying the account that belongs to a recovery card. It needs no password.
//
// One reachable server is sufficient, but Find queries every server on the card and uses the newest record.
// Otherwise, a hostile server could present an old record from a time when it was the vault's only server.
func Find(ctx context.Context, card Card) (*Recovery, error) {
	// The owner's signature on the record also covers the membership in it.
	return find(ctx, card, nil, func(r *protocol.Record) (*protocol.Group, error) {
		return &protocol.Group{Membership: r.Membership}, nil
	})
}

// FindInApp is like [Find], but for an app's user. The ticket callback obtains the app's permission to reset the guess
// count after a correct password.
//
// The pinned callback returns the servers that the app trusts for a vault. Password guesses go only to that group or
// its signed successors. This matters because the app's server supplies part of the recovery card, and could point it
// at a forged member list.
func FindInApp(
	ctx context.Context, card Card, ticket TicketFunc, pinned func(protocol.VaultID) (*protocol.Group, error),
) (*Recovery, error) {
	return find(ctx, card, ticket, func(r *protocol.Record) (*protocol.Group, error) { return pinned(r.Membership.Vault) })
}

func find(
	ctx context.Context, card Card, ticket TicketFunc, trust func(*protocol.Record) (*protocol.Group, error),
) (*Recovery, error) {
	r := &Recovery{Card: card, cardKey: protocol.CardKey(card.Code)}
	account, addresses, err := r.findAccount(ctx, ticket != nil)
	if err != nil {
		return nil, err
	}

	group, err := trust(account.record())
	if err != nil {
		return nil, err
	}
	vault, err := vaultOf(group)
	if err != nil {
		return nil, err
	}

	// The address book is limited, so the pinned addresses come first. Otherwise, a card could displace them.
	vault.AddAddresses(slices.Concat(group.Addresses, addresses)...)

	r.session = &session{
		Ticket:   ticket,
		Vault:    vault,
		Accounts: []*accountState{account},
		account:  account,
	}
	if err := r.refresh(ctx); err != nil {
		return nil, err
	}
	return r, nil
}

// findAccount asks the servers on the card for the account, falling back to the other servers that they know of, and
// then to those on the local network. It also returns all the addresses it has learned.
func (r *Recovery) findAccount(ctx context.Context, inApp bool) (*accountState, []string, error) {
	addresses := strings.Split(r.Card.Address, ",")
	var found lookupResults

	onCard := r.startLookups(ctx, addresses)
	for _, l := range onCard {
		err := found.add(l)
		if errors.Is(err, protocol.ErrRecordVersion) {
			return nil, nil, err
		}

		// A new server may lack the account, but it knows the other servers.
		if errors.Is(err, ErrUnknownCard) {
			addresses = appendOtherServers(ctx, addresses, l.peer)
		}
	}

	// Ask the other servers one after the other, until one has the account.
	for _, address := range addresses[len(onCard):] {
		if found.account != nil {
			break
		}
		err := found.add(r.startLookup(ctx, address))
		if errors.Is(err, protocol.ErrRecordVersion) {
			return nil, nil, err
		}
	}

	// The broadcast comes last, because whoever has the card can imitate a vault. A server that does not know the card may
	// be a neighbour's, so its denial does not count.
	if found.account == nil && !inApp && slices.ContainsFunc(addresses, friends.InHomeNetwork) {
		var nearby lookupResults
		for _, l := range r.startLookups(ctx, friends.Discover(ctx)) {
			switch err := nearby.add(l); {
			case errors.Is(err, protocol.ErrRecordVersion):
				return nil, nil, err
			case err == nil:
				addresses = append(addresses, l.peer.Address)
			}
		}
		found.account = nearby.account
	}

	switch {
	case found.account != nil:
		return found.account, addresses, nil
	case inApp && found.denials > 0 && 2*found.denials < len(addresses):
		// Servers do not replicate an app's accounts, so one that is new or missed the sign-up proves nothing.
		return nil, nil, fmt.Errorf("%w, except for a minority that does not know the card", ErrOffline)
	case found.denials > 0:
		return nil, nil, ErrUnknownCard
	default:
		return nil, nil, fmt.Errorf("%w at %s (%w)", ErrOffline, r.Card.Address, found.errs)
	}
}

// lookupResults combines the results of lookups.
type lookupResults struct {
	account *accountState // with the newest parts that any server has; nil if no server has it
	errs    error         // of all failed lookups
	denials int           // how many of them failed with [ErrUnknownCard]
}

// add waits for one server's account lookup, merges the account or the failure into r, and returns the lookup's
// error.
func (r *lookupResults) add(l lookup) error {
	account, err := l.result()
	if errors.Is(err, ErrUnknownCard) {
		r.denials++
	}
	if err != nil {
		r.errs = errors.Join(r.errs, err)
		return err
	}

	if r.account == nil {
		r.account = account
	}
	r.account.add(account.Parts[:], nil)
	return nil
}

// appendOtherServers asks peer for the addresses of the vault's other servers and appends any that are not yet in the
// list. If peer does not respond, the list is returned unchanged.
func appendOtherServers(ctx context.Context, addresses []string, peer *friends.Peer) []string {
	_ = peer.ReadGossip(ctx, func(page *protocol.GossipResponse) bool {
		named := page.Addresses[:min(len(page.Addresses), ppss.MaxNodes)]
		for _, address := range named {
			// The first address is the server's own.
			if address != named[0] && !slices.Contains(addresses, address) {
				addresses = append(addresses, address)
			}
		}
		return false
	})
	return addresses
}

// lookup is a [Recovery.readAccount] call running in the background.
type lookup struct {
	peer   *friends.Peer                 // use it only after result has returned
	result func() (*accountState, error) // waits for the call
}

// startLookups asks the servers at all addresses in parallel, because each unresponsive one takes seconds.
func (r *Recovery) startLookups(ctx context.Context, addresses []string) (all []lookup) {
	for _, address := range addresses {
		all = append(all, r.startLookup(ctx, address))
	}
	return all
}

// startLookup asks the server at address for the account in the background.
func (r *Recovery) startLookup(ctx context.Context, address string) lookup {
	peer := &friends.Peer{Address: address}
	result := sync.OnceValues(func() (*accountState, error) { return r.readAccount(ctx, peer) })
	go func() { _, _ = result() }()
	return lookup{peer: peer, result: result}
}

// readAccount fetches the recovery card's account from an untrusted server and verifies it. It returns [ErrUnknownCard]
// if the server has no such account.
func (r *Recovery) readAccount(ctx context.Context, peer *friends.Peer) (*accountState, error) {
	var contents protocol.ReadResponse
	err := peer.Call(ctx, protocol.PathRead, &protocol.ReadRequest{Card: protocol.Public(r.cardKey)}, &contents)
	if err != nil && refusalReason(err) != protocol.Unknown {
		return nil, err
	}

	// The server is not trusted. add keeps only parts that the owner has signed, and the checks below make sure that
	// the card belongs to this owner.
	account := &accountState{Owner: contents.Owner}
	account.add(contents.Parts, nil)
	if r.isCardOf(account) && account.needsNewerProgram() {
		return nil, protocol.ErrRecordVersion
	}
	if !r.canRecover(account) {
		return nil, ErrUnknownCard
	}
	return account, nil
}

// refresh finds the servers again, and reads the account from all of them. The error is [ErrOldCard] if the card was
// replaced, or the account was deleted.
func (r *Recovery) refresh(ctx context.Context) error {
	r.session.pull(ctx)
	if err := r.session.sync(ctx); err != nil {
		return err
	}
	if !r.canRecover(r.session.account) {
		return ErrOldCard
	}
	return nil
}

// canRecover reports whether the account has a password record and the card used for this recovery is still the
// account's current card.
func (r *Recovery) canRecover(account *accountState) bool {
	return r.isCardOf(account) && account.record() != nil
}

// isCardOf reports whether this recovery uses the account's current recovery card. It only compares keys, because
// [accountState.add] has already verified the signatures.
func (r *Recovery) isCardOf(account *accountState) bool {
	card, err := account.Parts[protocol.KindCard].Card()
	return err == nil && card.Key == protocol.Public(r.cardKey)
}
