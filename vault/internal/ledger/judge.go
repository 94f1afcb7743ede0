// Package ledger decides which guesses a server answers. It counts guesses in an append-only file. No other package
// uses the server's keys. Read judge.go first: it contains all rules.
package ledger

import (
	"slices"

	"coffer/vault/protocol"
)

// Account is the state that the rules depend on. An account is what the servers store for one backup key.
type Account struct {
	Numbers protocol.Numbers   // of the parts; a number never gets smaller
	Card    protocol.PublicKey // verifies guesses
	Guesses []protocol.Guess   // counted since the last card or reset
}

// Rules are the parameters of [Rules.Judge]. Servers use [Standard].
type Rules struct {
	Budget int // how many guesses an account accepts until its owner clears them
	// Verify reports whether a command is valid and signed by the key.
	Verify func(command any, key protocol.PublicKey) bool
}

// Standard are the rules of every server: ten guesses.
var Standard = Rules{Budget: protocol.Budget, Verify: func(command any, key protocol.PublicKey) bool {
	switch c := command.(type) {
	case *protocol.Put:
		return c.Part.Verify(key)
	case *protocol.Guess:
		return c.Verify(key)
	}
	return false
}}

// Judge returns the account after a command, and whether the command was accepted. Judge depends on no clock, no other
// server and no membership. It accepts no command twice. The command is a *[protocol.Put] or a *[protocol.Guess].
func (r Rules) Judge(id protocol.AccountID, b Account, command any) (_ Account, accepted bool) {
	switch c := command.(type) {
	case *protocol.Put:
		p := &c.Part
		if c.Owner.AccountID() != id || p.Kind >= protocol.Kinds || p.Number <= b.Numbers[p.Kind] {
			return b, false
		}
		if !r.Verify(c, c.Owner) {
			return b, false
		}
		if p.Kind == protocol.KindCard {
			card, err := p.Card()
			if err != nil {
				return b, false
			}
			b.Card = card.Key
		}
		b.Numbers[p.Kind] = p.Number
		if p.Kind == protocol.KindCard || p.Kind == protocol.KindReset { // not a record: laptops renew records by themselves
			b.Guesses = nil
		}
		return b, true

	case *protocol.Guess:
		// A guess for another record counts, too, because other servers may have that record.
		if c.Account != id || b.Numbers[protocol.KindCard] == 0 || !c.At.SameBudget(b.Numbers.At()) {
			return b, false
		}
		if r.Spent(b) || b.guessIndex(c) >= 0 {
			return b, false
		}
		if !r.Verify(c, b.Card) {
			return b, false
		}
		b.Guesses = append(slices.Clip(b.Guesses), *c)
		return b, true
	}
	return b, false
}

// guessIndex returns the index of a counted guess, or -1. It ignores the signature, because the card can sign one guess
// in many ways.
func (b *Account) guessIndex(g *protocol.Guess) int {
	return slices.IndexFunc(b.Guesses, func(o protocol.Guess) bool { return o.At == g.At && o.Element == g.Element })
}

// isCurrent reports whether a guess is for the present record. The server answers no other guess.
func (b *Account) isCurrent(g protocol.Guess) bool { return g.At == b.Numbers.At() }

// Spent reports whether all guesses are used up.
func (r Rules) Spent(b Account) bool { return len(b.Guesses) >= r.Budget }

// Keeps reports whether the server keeps a key that it made for the record with this number. named means that the
// record of the account names the key.
//
// The server keeps keys for later records, because such a record may be signed already. After the last guess, it writes
// down its answers, and destroys the present key. But it keeps a key that has answered none of these guesses, because
// the owner's new card may arrive after the new record.
func (r Rules) Keeps(b Account, number uint64, named bool) bool {
	current := b.Numbers[protocol.KindRecord]
	return number > current || number == current && named && !(r.Spent(b) && slices.ContainsFunc(b.Guesses, b.isCurrent))
}
