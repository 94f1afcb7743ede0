package ledger

import (
	"context"
	"hash/maphash"

	"coffer/vault/protocol"
)

// Read returns an account by its id or by its card.
func (l *Ledger) Read(ctx context.Context, r *protocol.ReadRequest) (_ *protocol.ReadResponse, err error) {
	id := r.Account
	if r.Card != (protocol.PublicKey{}) {
		id, err = l.accountOfCard(r.Card)
		if err != nil {
			return nil, err
		}
	}

	stored, err := l.Parts(id, protocol.KindRecord, protocol.KindCard, protocol.KindReset, protocol.KindMetadata)
	if err != nil {
		return nil, err
	}
	state, err := l.State(ctx, id)
	if err != nil {
		return nil, err
	}
	return &protocol.ReadResponse{Owner: stored.Owner, Parts: stored.Parts, State: *state}, nil
}

// replaceCard updates the index used by [Ledger.accountOfCard] when an account gets a new recovery card. It takes the
// public key and ledger file offset of the old card, followed by those of the new card.
func (l *Ledger) replaceCard(old protocol.PublicKey, oldAt int64, card protocol.PublicKey, at int64) {
	// Remove the old card, unless its hash leads to another account.
	if hash := maphash.Comparable(l.seed, old); l.cards[hash] == oldAt {
		delete(l.cards, hash)
	}
	hash := maphash.Comparable(l.seed, card)

	// On a conflict the older account wins, so that an attacker with the card cannot shadow it with another account.
	if _, taken := l.cards[hash]; !taken {
		l.cards[hash] = at
	}
}

// accountOfCard returns the account that has this card, or refuses with [protocol.Unknown].
func (l *Ledger) accountOfCard(cardKey protocol.PublicKey) (none protocol.AccountID, _ error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	at, indexed := l.cards[maphash.Comparable(l.seed, cardKey)]
	if !indexed {
		return none, &protocol.Refusal{Reason: protocol.Unknown}
	}
	e, err := l.entryAt(at)
	if err != nil {
		return none, err
	}

	// Another key may have the same hash.
	card, err := e.Put.Part.Card()
	if err != nil || card.Key != cardKey {
		return none, &protocol.Refusal{Reason: protocol.Unknown}
	}
	return e.Put.Owner.AccountID(), nil
}

// State returns an account's version numbers and counted guesses, and whether this server still has the key for the
// account's current record. It may test that key in the HSM; see [Ledger.hasKey].
func (l *Ledger) State(ctx context.Context, id protocol.AccountID) (*protocol.State, error) {
	v, err := l.view(id)
	if err != nil {
		return nil, err
	}
	return &protocol.State{Numbers: v.Numbers, Guesses: v.Guesses, HasKey: l.hasKey(ctx, id, v)}, nil
}

// List returns the guesses that this server has counted for an account.
func (l *Ledger) List(id protocol.AccountID) (*protocol.Counted, error) {
	account, err := l.account(id)
	if err != nil {
		return nil, err
	}
	return &protocol.Counted{Scope: account.Numbers.Scope(), Guesses: account.Guesses}, nil
}

// Parts returns the requested parts of an account (record, card, reset or metadata), skipping any that do not exist,
// along with all counted guesses. The result's Owner field is set only if at least one part is returned.
func (l *Ledger) Parts(id protocol.AccountID, kinds ...protocol.Kind) (*protocol.PutBatch, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	a := l.accounts[id]
	if a == nil {
		return nil, &protocol.Refusal{Reason: protocol.Unknown}
	}

	p := &protocol.PutBatch{Guesses: a.Guesses}
	for _, kind := range kinds {
		if a.Numbers[kind] == 0 {
			continue
		}
		e, err := l.entryAt(a.partOffsets[kind])
		if err != nil {
			return nil, err
		}
		p.Owner = e.Put.Owner
		p.Parts = append(p.Parts, e.Put.Part)
	}
	return p, l.file.err
}

// HasAccount reports whether the account exists in this server's ledger.
func (l *Ledger) HasAccount(id protocol.AccountID) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.accounts[id] != nil
}

// Accounts returns the number of accounts.
func (l *Ledger) Accounts() int {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return len(l.accounts)
}
