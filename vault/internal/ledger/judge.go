// Package ledger decides which guesses a server answers. It counts guesses in an append-only file. No other package
// uses the server's keys. Read judge.go first: it decides whether a guess counts, and which keys stay.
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
var Standard = Rules{Budget: protocol.Budget, Verify: verifyCommand}

// verifyCommand implements [Rules.Verify]. key is the owner's key for a part, and the card's key for a guess.
func verifyCommand(command any, key protocol.PublicKey) bool {
	switch command := command.(type) {
	case *protocol.Put:
		return command.Part.Verify(key)
	case *protocol.Guess:
		return command.Verify(key)
	}
	return false
}

// Judge returns the account after a command, and whether the command was accepted. Judge depends on no clock, no other
// server and no membership. It accepts no command twice. The command is a *[protocol.Put] or a *[protocol.Guess].
func (r Rules) Judge(id protocol.AccountID, account Account, command any) (_ Account, accepted bool) {
	switch command := command.(type) {
	case *protocol.Put:
		return r.judgePut(id, account, command)
	case *protocol.Guess:
		return r.judgeGuess(id, account, command)
	}
	return account, false
}

// judgePut accepts a part that the owner has signed, if its number is higher than the number of the stored part.
func (r Rules) judgePut(id protocol.AccountID, account Account, put *protocol.Put) (_ Account, accepted bool) {
	part := &put.Part
	if put.Owner.AccountID() != id || part.Kind >= protocol.Kinds {
		return account, false
	}
	if part.Number <= account.Numbers[part.Kind] {
		return account, false
	}
	if !r.Verify(put, put.Owner) {
		return account, false
	}

	if part.Kind == protocol.KindCard {
		card, err := part.Card()
		if err != nil {
			return account, false
		}
		account.Card = card.Key
	}
	account.Numbers[part.Kind] = part.Number

	// A new record does not clear the guesses, because laptops renew records by themselves.
	if part.Kind == protocol.KindCard || part.Kind == protocol.KindReset {
		account.Guesses = nil
	}
	return account, true
}

// judgeGuess counts a new guess that the present card has signed, unless the budget is spent.
func (r Rules) judgeGuess(id protocol.AccountID, account Account, guess *protocol.Guess) (_ Account, accepted bool) {
	hasCard := account.Numbers[protocol.KindCard] != 0
	if guess.Account != id || !hasCard {
		return account, false
	}

	// The guess must name the present card and reset. It may name another record, because other servers may have it.
	if !guess.At.SameBudget(account.Numbers.At()) {
		return account, false
	}
	if r.Spent(account) {
		return account, false
	}
	if account.isCounted(guess) {
		return account, false
	}
	if !r.Verify(guess, account.Card) {
		return account, false
	}

	account.Guesses = append(slices.Clip(account.Guesses), *guess)
	return account, true
}

// guessIndex returns the index of a counted guess, or -1. It ignores the signature, because the card can sign one guess
// in many ways.
func (a *Account) guessIndex(g *protocol.Guess) int {
	return slices.IndexFunc(a.Guesses, func(o protocol.Guess) bool { return o.At == g.At && o.Element == g.Element })
}

func (a *Account) isCounted(g *protocol.Guess) bool { return a.guessIndex(g) >= 0 }

// isCurrent reports whether a guess is for the present record. The server answers no other guess.
func (a *Account) isCurrent(g protocol.Guess) bool { return g.At == a.Numbers.At() }

// Spent reports whether all guesses are used up.
func (r Rules) Spent(account Account) bool { return len(account.Guesses) >= r.Budget }

// Keeps reports whether the server keeps a key that it made for the record with this number. named means that the
// present record of the account names the key.
//
// The server keeps keys for later records, because such a record may be signed already. It gives up keys for earlier
// records, and keys that the present record does not name. It keeps the present key until all guesses are used up. Even
// then, it keeps the key if all of these guesses were for other records, because the owner's new card may arrive after
// the new record.
func (r Rules) Keeps(account Account, number uint64, named bool) bool {
	current := account.Numbers[protocol.KindRecord]
	if number > current {
		return true
	}
	if number != current || !named {
		return false
	}

	usedUp := r.Spent(account) && slices.ContainsFunc(account.Guesses, account.isCurrent)
	return !usedUp
}
