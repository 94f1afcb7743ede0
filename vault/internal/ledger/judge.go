// Package ledger enforces a vault server's guess limit. It records account updates and guesses in an append-only
// file, evaluates a guess only after a quorum has durably counted it, and destroys an account's key when its guesses
// are exhausted. No other package uses the per-account keys.
//
// Start with judge.go, which decides whether a guess counts and which keys are kept, and release.go, which decides
// whether it is answered. See package [protocol] for terminology.
package ledger

import (
	"slices"

	"coffer/vault/protocol"
)

// Account is the part of an account's state that the rules depend on. Each backup key has one account.
type Account struct {
	Numbers protocol.Numbers   // of the parts; a number never gets smaller
	Card    protocol.PublicKey // verifies guesses
	Guesses []protocol.Guess   // counted since the last card or reset
}

// Rules are the parameters of [Rules.Judge]. Servers use [DefaultRules].
type Rules struct {
	Budget int // how many guesses an account accepts until its owner clears them
	// Verify reports whether a command is valid and signed by the key.
	Verify func(command any, key protocol.PublicKey) bool
}

// DefaultRules is the rule set used by all servers, which allows ten guesses.
var DefaultRules = Rules{Budget: protocol.GuessBudget, Verify: verifyCommand}

// verifyCommand checks a command's signature, implementing [Rules.Verify]. Pass the owner's key for a [protocol.Put],
// and the recovery card's key for a [protocol.Guess].
func verifyCommand(command any, key protocol.PublicKey) bool {
	switch command := command.(type) {
	case *protocol.Put:
		return command.Part.Verify(key)
	case *protocol.Guess:
		return command.Verify(key)
	}
	return false
}

// Judge applies a command, either a *[protocol.Put] or a *[protocol.Guess], and returns the resulting account and
// whether the command was accepted. It is independent of the clock, other servers and the membership, and never
// accepts the same command twice.
func (r Rules) Judge(id protocol.AccountID, account Account, command any) (_ Account, accepted bool) {
	switch command := command.(type) {
	case *protocol.Put:
		return r.judgePut(id, account, command)
	case *protocol.Guess:
		return r.judgeGuess(id, account, command)
	}
	return account, false
}

// judgePut applies an update to one part of an account, such as its card, and returns the resulting account. It
// rejects the update unless the owner signed it and its version number is higher than the stored one.
func (r Rules) judgePut(id protocol.AccountID, account Account, put *protocol.Put) (_ Account, accepted bool) {
	part := &put.Part
	if put.Owner.AccountID() != id || part.Kind >= protocol.NumKinds {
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

	// A new record does not clear the guesses, because clients renew records automatically.
	if part.Kind == protocol.KindCard || part.Kind == protocol.KindReset {
		account.Guesses = nil
	}
	return account, true
}

// judgeGuess counts a password guess against the account's limit and returns the updated account. It rejects
// duplicates, guesses over the limit and guesses not signed with the current recovery card's key.
func (r Rules) judgeGuess(id protocol.AccountID, account Account, guess *protocol.Guess) (_ Account, accepted bool) {
	hasCard := account.Numbers[protocol.KindCard] != 0
	if guess.Account != id || !hasCard {
		return account, false
	}

	// The guess must match the current card and reset, but may be for a different record, which other servers may
	// have.
	if !guess.Scope.SameBudget(account.Numbers.Scope()) {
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

// guessIndex returns the index of g in a.Guesses, or -1. Signatures are not compared, because the same guess can have
// many valid signatures.
func (a *Account) guessIndex(g *protocol.Guess) int {
	return slices.IndexFunc(a.Guesses, func(o protocol.Guess) bool { return o.Scope == g.Scope && o.Element == g.Element })
}

func (a *Account) isCounted(g *protocol.Guess) bool { return a.guessIndex(g) >= 0 }

// isCurrent reports whether the password guess g refers to the account's current password record, recovery card and
// guess-count reset. The server answers only such guesses.
func (a *Account) isCurrent(g protocol.Guess) bool { return g.Scope == a.Numbers.Scope() }

// Spent reports whether all guesses are used up.
func (r Rules) Spent(account Account) bool { return len(account.Guesses) >= r.Budget }

// KeepsKey reports whether the server still needs one of an account's keys. number is the version of the password record
// that the key was made for. inRecord says whether the current record uses the key.
//
// A key for a future record is kept, because the owner may already have signed that record. The current key is kept
// until the password guesses run out. Other keys are discarded.
//
// The current key also survives if every guess was for another record. This happens when the guesses run out while
// the owner is replacing the record.
func (r Rules) KeepsKey(account Account, number uint64, inRecord bool) bool {
	current := account.Numbers[protocol.KindRecord]
	if number > current {
		return true
	}
	if number != current || !inRecord {
		return false
	}

	usedUp := r.Spent(account) && slices.ContainsFunc(account.Guesses, account.isCurrent)
	return !usedUp
}
