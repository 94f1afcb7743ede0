package client

import (
	"context"
	"errors"
	"slices"

	"coffer/vault/protocol"
)

// accountState is everything this machine knows about an account. It is kept indefinitely and sent to any server that
// is behind, so that a new or restored server learns of all guesses and cannot revive an old password.
type accountState struct {
	_              struct{} `cbor:",toarray"`
	Owner          protocol.PublicKey
	Parts          [protocol.NumKinds]protocol.AccountPart // the newest ones
	Guesses        []protocol.Guess                        // signed by the current card since the last reset; at most ten
	PasswordHash   []byte                                  // a sealed [passwordHash]; nil if the password is unknown here
	RenewedAt      int64                                   // when this machine last renewed the record by itself, in Unix time
	CardReplacedAt int64                                   // when it last replaced the card by itself
	CardUnseen     bool                                    // the owner has not seen this card yet
	Blockers       []string                                // friends whose servers blocked the last renewal
	ConfirmedCard  uint64                                  // number of the newest card known to have reached a majority

	states  map[protocol.ServerID]protocol.State // of the servers that have answered
	lastErr error                                // the last error

	refusals  map[string]error // since this machine last sent parts or guesses, by name of the server's owner
	ticket    []byte           // nil until it is needed
	ticketErr error            // why the app's server has given no ticket
}

// numbers returns the version numbers of the account's components: password record, recovery card, guess-count reset
// and metadata.
func (a *accountState) numbers() (n protocol.Numbers) {
	for kind, part := range a.Parts {
		n[kind] = part.Number
	}
	return n
}

// number returns the version number of one component of the account, such as its metadata, or 0 if that component does
// not exist.
func (a *accountState) number(kind protocol.Kind) uint64 { return a.Parts[kind].Number }

// add merges account updates and password guesses into the local copy of the account. It ignores updates that are
// outdated or not signed by the owner. It keeps up to ten guesses, which must be signed with the current recovery
// card's key. Guesses from before the last reset are dropped.
func (a *accountState) add(parts []protocol.AccountPart, guesses []protocol.Guess) {
	for _, part := range parts {
		isNewer := part.Kind < protocol.NumKinds && part.Number > a.number(part.Kind)
		if isNewer && a.isAuthentic(&part) {
			a.Parts[part.Kind] = part
		}
	}

	// A new card or reset clears the guesses.
	scope := a.numbers().Scope()
	a.Guesses = slices.DeleteFunc(slices.Clone(a.Guesses), func(g protocol.Guess) bool { return !g.Scope.SameBudget(scope) })

	card, err := a.Parts[protocol.KindCard].Card()
	if err != nil {
		// Without a card, no guess can be verified.
		return
	}
	for _, g := range guesses {
		counts := !a.spent() && g.Account == a.Owner.AccountID() && g.Scope.SameBudget(scope)
		if counts && !containsGuess(a.Guesses, g) && g.Verify(card.Key) {
			a.Guesses = append(a.Guesses, g)
		}
	}
}

// isAuthentic reports whether an account update is valid and signed by the owner. It also accepts a signed password
// record whose format is too new to parse. Otherwise this machine would go on using an outdated record.
func (a *accountState) isAuthentic(p *protocol.AccountPart) bool {
	return p.Verify(a.Owner) || (p.SignedBy(a.Owner) && hasNewerFormat(p))
}

func hasNewerFormat(p *protocol.AccountPart) bool {
	_, err := p.Record()
	return p.Kind == protocol.KindRecord && errors.Is(err, protocol.ErrRecordVersion)
}

// needsNewerProgram reports whether the account's password record is in a format that only a newer version of coffer
// can read.
func (a *accountState) needsNewerProgram() bool { return hasNewerFormat(&a.Parts[protocol.KindRecord]) }

// containsGuess reports whether all contains g. It ignores signatures, because one guess can have many valid ones.
func containsGuess(all []protocol.Guess, g protocol.Guess) bool {
	return slices.ContainsFunc(all, func(o protocol.Guess) bool { return o.Scope == g.Scope && o.Element == g.Element })
}

// spent reports whether the account has used up its ten password guesses.
func (a *accountState) spent() bool { return len(a.Guesses) >= protocol.GuessBudget }

// record returns the account's record, which holds the password-protected backup key, or nil if there is no valid
// record.
func (a *accountState) record() *protocol.Record {
	if r, err := a.Parts[protocol.KindRecord].Record(); err == nil {
		return r
	}
	return nil
}

// isOn reports whether a server has reported the newest record.
func (a *accountState) isOn(server protocol.ServerID) bool {
	return a.states[server].Numbers[protocol.KindRecord] == a.number(protocol.KindRecord)
}

// latestGuess returns the last counted guess at the newest record, or nil.
func (a *accountState) latestGuess() *protocol.Guess {
	for _, g := range slices.Backward(a.Guesses) {
		if g.Scope == a.numbers().Scope() {
			return &g
		}
	}
	return nil
}

// missingFrom returns a request that brings a server's copy of the account up to date, given the state that the server
// reported. Password guesses are omitted if the server has already reached the limit of ten.
func (a *accountState) missingFrom(state protocol.State) *protocol.PutBatch {
	puts := &protocol.PutBatch{Owner: a.Owner}
	for kind, part := range a.Parts {
		if part.Number > state.Numbers[kind] {
			puts.Parts = append(puts.Parts, part)
		}
	}

	// A server that has counted ten guesses for this card and reset would refuse further guesses.
	countsNoMore := len(state.Guesses) >= protocol.GuessBudget && state.Numbers.Scope().SameBudget(a.numbers().Scope())
	if countsNoMore {
		return puts
	}
	for _, g := range a.Guesses {
		if !containsGuess(state.Guesses, g) {
			puts.Guesses = append(puts.Guesses, g)
		}
	}
	return puts
}

func isEmpty(puts *protocol.PutBatch) bool { return len(puts.Parts) == 0 && len(puts.Guesses) == 0 }

// sync synchronizes the account with all servers. It merges their copies and sends each server what it is missing. An
// unreachable server is not an error, but is left out of s.account.states.
func (s *session) sync(ctx context.Context) error {
	account := s.account
	read := func(from server) (*protocol.ReadResponse, error) {
		contents := new(protocol.ReadResponse)
		err := from.Call(ctx, protocol.PathRead, &protocol.ReadRequest{Account: account.Owner.AccountID()}, contents)
		return contents, err
	}

	account.states = make(map[protocol.ServerID]protocol.State)
	for a := range callAll(s.servers(), read) {
		// A server that does not know the account is treated as having an empty state, so it receives all parts.
		if a.err != nil && refusalReason(a.err) != protocol.Unknown {
			account.lastErr = a.err
			continue
		}
		account.add(a.value.Parts, a.value.State.Guesses)
		account.states[a.ID] = a.value.State
	}

	if account.needsNewerProgram() {
		return protocol.ErrRecordVersion
	}
	return s.send(ctx)
}

// send saves the given account updates locally and then brings each reachable server up to date. Responses and failed
// requests are recorded in s.account rather than returned. Use [session.commit] to require a quorum.
func (s *session) send(ctx context.Context, parts ...protocol.AccountPart) error {
	defer s.updateConfirmedCard()

	account := s.account
	account.add(parts, nil)
	if len(parts) > 0 {
		if err := s.save(); err != nil {
			return err
		}
	}

	outdated, requests := s.pendingPuts()
	account.refusals = make(map[string]error)
	if len(outdated) == 0 {
		return nil
	}

	ticket, err := s.ticket(ctx)
	if err != nil {
		// No server accepts writes without a ticket, but if there are no new parts, we can continue with the servers
		// that are already up to date. The owner needs a majority of them, or could be handed a card that no server
		// knows. A recovery checks its own quorum.
		isRecovery := s.Keys == nil
		enough := isRecovery || len(s.upToDate()) >= s.Vault.Membership().Threshold()
		if len(parts) > 0 || !enough {
			return err
		}
		account.lastErr = err
		return nil
	}
	for _, request := range requests {
		request.Ticket = ticket
	}

	put := func(to server) (*protocol.State, error) {
		state := new(protocol.State)
		err := to.Call(ctx, protocol.PathPut, requests[to.ID], state)
		return state, err
	}
	for a := range callAll(outdated, put) {
		if a.err != nil {
			account.lastErr = a.err
			s.recordRefusal(a.server, a.err)
			continue
		}
		account.states[a.ID] = *a.value
	}
	return nil
}

// pendingPuts returns the reachable servers that are out of date, and the request that would update each.
func (s *session) pendingPuts() (outdated []server, requests map[protocol.ServerID]*protocol.PutBatch) {
	requests = make(map[protocol.ServerID]*protocol.PutBatch)
	for _, to := range s.servers() {
		state, answered := s.account.states[to.ID]
		if !answered {
			continue
		}

		// Guesses need the owner's signature, so a recovery without the backup key sends only parts.
		request := s.account.missingFrom(state)
		if s.Keys == nil {
			request.Guesses = nil
		}
		if len(request.Guesses) > 0 {
			request.Sign(s.owner())
		}

		if !isEmpty(request) {
			outdated = append(outdated, to)
			requests[to.ID] = request
		}
	}
	return outdated, requests
}

// updateConfirmedCard records that the newest recovery card is known to work, once a majority of the servers have
// stored it.
func (s *session) updateConfirmedCard() {
	number := s.account.number(protocol.KindCard)
	holders := 0
	for _, state := range s.account.states {
		if state.Numbers[protocol.KindCard] == number {
			holders++
		}
	}

	if holders >= s.Vault.Membership().Threshold() {
		s.account.ConfirmedCard = number
	}
}

// upToDate returns the servers that report having a complete copy of the account, with all of its parts and password
// guesses.
func (s *session) upToDate() []server {
	return slices.DeleteFunc(s.servers(), func(o server) bool {
		state, answered := s.account.states[o.ID]
		return !answered || !isEmpty(s.account.missingFrom(state))
	})
}

// working returns the servers that can help to recover the backup key from the given password record. Each must have a
// share in the record, an up-to-date copy of it, and the matching server key.
func (s *session) working(record *protocol.Record) []server {
	return slices.DeleteFunc(s.servers(), func(o server) bool {
		return !record.HasShare(o.ID) || !s.account.isOn(o.ID) || !s.account.states[o.ID].HasKey
	})
}
