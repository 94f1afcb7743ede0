package client

import (
	"context"
	"errors"
	"slices"

	"coffer/vault/protocol"
)

// accountState is all that a machine has learnt about an account. It keeps this for ever, and sends it to each server
// that lacks it. So a new or restored server knows all guesses, and brings no old password back.
type accountState struct {
	_        struct{} `cbor:",toarray"`
	Owner    protocol.PublicKey
	Parts    [protocol.Kinds]protocol.Part // the newest ones
	Guesses  []protocol.Guess              // signed by the present card, in the present reset; at most ten
	Password []byte                        // a sealed [stretched]; nil: this machine does not know the password
	Renewed  int64                         // when this machine last renewed the record by itself, in Unix time
	Replaced int64                         // when it last replaced the card by itself
	Unseen   bool                          // the owner has not seen this card yet
	Blockers []string                      // the people whose servers have spoiled the last renewal
	HeldCard uint64                        // number of the newest card that enough servers have had

	states map[protocol.ServerID]protocol.State // of the servers that have answered
	cause  error                                // the last error

	refusals  map[string]error // since this machine last sent parts or guesses, by name of the server's owner
	ticket    []byte           // nil until it is needed
	ticketErr error            // why the app's server has given no ticket
}

func (b *accountState) numbers() (n protocol.Numbers) {
	for kind, p := range b.Parts {
		n[kind] = p.Number
	}
	return n
}

// add keeps the parts and guesses that are new, and that the owner or the card has signed.
func (b *accountState) add(parts []protocol.Part, guesses []protocol.Guess) {
	for _, p := range parts {
		if p.Kind < protocol.Kinds && p.Number > b.Parts[p.Kind].Number && b.genuine(&p) {
			b.Parts[p.Kind] = p
		}
	}
	at := b.numbers().At()
	b.Guesses = slices.DeleteFunc(slices.Clone(b.Guesses), func(g protocol.Guess) bool { return !g.At.SameBudget(at) })
	card, err := b.Parts[protocol.KindCard].Card()
	for _, g := range guesses {
		if err == nil && !b.spent() && g.Account == b.Owner.AccountID() && g.At.SameBudget(at) && !contains(b.Guesses, g) && g.Verify(card.Key) {
			b.Guesses = append(b.Guesses, g)
		}
	}
}

// genuine reports whether a part comes from the owner. That includes a record of a newer version, so that this machine
// never falls back to an older record.
func (b *accountState) genuine(p *protocol.Part) bool {
	return p.Verify(b.Owner) || (p.SignedBy(b.Owner) && isNewerRecord(p))
}

func isNewerRecord(p *protocol.Part) bool {
	_, err := p.Record()
	return p.Kind == protocol.KindRecord && errors.Is(err, protocol.ErrRecordVersion)
}

// tooNew reports whether a newer version of coffer has made the record.
func (b *accountState) tooNew() bool { return isNewerRecord(&b.Parts[protocol.KindRecord]) }

func contains(all []protocol.Guess, g protocol.Guess) bool {
	return slices.ContainsFunc(all, func(o protocol.Guess) bool { return o.At == g.At && o.Element == g.Element })
}

// spent reports whether the card has signed ten guesses.
func (b *accountState) spent() bool { return len(b.Guesses) >= protocol.Budget }

// record returns the record of the account, or nil.
func (b *accountState) record() *protocol.Record {
	if r, err := b.Parts[protocol.KindRecord].Record(); err == nil {
		return r
	}
	return nil
}

// lacking returns what a server lacks.
func (b *accountState) lacking(state protocol.State) *protocol.Puts {
	p := &protocol.Puts{Owner: b.Owner}
	for kind, part := range b.Parts {
		if part.Number > state.Numbers[kind] {
			p.Parts = append(p.Parts, part)
		}
	}
	full := len(state.Guesses) >= protocol.Budget && state.Numbers.At().SameBudget(b.numbers().At())
	for _, g := range b.Guesses {
		if !full && !contains(state.Guesses, g) {
			p.Guesses = append(p.Guesses, g)
		}
	}
	return p
}

// sync reads the account from all servers, and sends each server what it lacks.
func (s *session) sync(ctx context.Context) error {
	b := s.account
	b.states = make(map[protocol.ServerID]protocol.State)
	for a := range askAll(s.servers(), func(to server) (*protocol.Contents, error) {
		c := new(protocol.Contents)
		return c, to.Call(ctx, protocol.PathRead, &protocol.Read{Account: b.Owner.AccountID()}, c)
	}) {
		if a.err != nil && reason(a.err) != protocol.Unknown {
			b.cause = a.err
			continue
		}
		b.add(a.value.Parts, a.value.State.Guesses)
		b.states[a.ID] = a.value.State
	}
	if b.tooNew() {
		return protocol.ErrRecordVersion
	}
	return s.send(ctx)
}

// send adds parts to the account, saves it, and sends each server what it lacks, in one request. Only the owner can
// send guesses.
func (s *session) send(ctx context.Context, parts ...protocol.Part) error {
	defer s.updateHeldCard()

	b := s.account
	b.add(parts, nil)
	if len(parts) > 0 {
		if err := s.save(); err != nil {
			return err
		}
	}
	var to []server
	puts := make(map[protocol.ServerID]*protocol.Puts)
	for _, o := range s.servers() {
		state, answers := b.states[o.ID]
		p := b.lacking(state)
		if s.Keys == nil {
			p.Guesses = nil
		} else if len(p.Guesses) > 0 {
			p.Sign(s.owner())
		}
		if answers && len(p.Parts)+len(p.Guesses) > 0 {
			to, puts[o.ID] = append(to, o), p
		}
	}
	b.refusals = make(map[string]error)
	if len(to) == 0 {
		return nil
	}

	ticket, err := s.ticket(ctx)

	// The operation continues with the servers that lack nothing. The owner needs enough of them, or he could get a
	// card that no server knows. A recovery counts its servers itself.
	enough := s.Keys == nil || len(s.upToDate()) >= s.Vault.Membership().Threshold()
	if err != nil && len(parts) == 0 && enough {
		b.cause = err
		return nil
	}
	if err != nil {
		return err
	}
	for _, p := range puts {
		p.Ticket = ticket
	}

	for a := range askAll(to, func(to server) (*protocol.State, error) {
		state := new(protocol.State)
		return state, to.Call(ctx, protocol.PathPut, puts[to.ID], state)
	}) {
		if a.err != nil {
			b.cause = a.err
			s.recordRefusal(a.server, a.err)
		} else {
			b.states[a.ID] = *a.value
		}
	}
	return nil
}

// updateHeldCard records the newest card as held, if enough servers say that they have it.
func (s *session) updateHeldCard() {
	number := s.account.numbers()[protocol.KindCard]
	holders := 0
	for _, state := range s.account.states {
		if state.Numbers[protocol.KindCard] == number {
			holders++
		}
	}
	if holders >= s.Vault.Membership().Threshold() {
		s.account.HeldCard = number
	}
}

// upToDate returns the servers that say that they have all parts and guesses.
func (s *session) upToDate() []server {
	return slices.DeleteFunc(s.servers(), func(o server) bool {
		state, answers := s.account.states[o.ID]
		p := s.account.lacking(state)
		return !answers || len(p.Parts)+len(p.Guesses) > 0
	})
}

// working returns the servers that say that they can return their part of the key.
func (s *session) working(r *protocol.Record) []server {
	return slices.DeleteFunc(s.servers(), func(o server) bool {
		state := s.account.states[o.ID]
		return r.ShareIndex(o.ID) < 0 || !state.Key || state.Numbers[protocol.KindRecord] != s.account.Parts[protocol.KindRecord].Number
	})
}
