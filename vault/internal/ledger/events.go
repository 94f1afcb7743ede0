package ledger

import "coffer/vault/protocol"

// Event is a change to an account's guesses or key that a server's operator may want to audit.
type Event struct {
	Kind    EventKind
	Account protocol.AccountID
	Guesses int // counted after the change; for [Reset] and [CardReplaced], the number that was cleared
}

// EventKind says what has happened in an [Event].
type EventKind int

// The kinds of event.
const (
	GuessCounted EventKind = iota + 1
	Locked                 // follows the last guess of the budget, which may have been right
	KeyDestroyed           // because the account is locked
	Reset                  // the owner has cleared the guesses
	CardReplaced           // which also clears the guesses
)

// Observe makes the ledger call f for each later event, once the change is durable. Replaying the file causes no events,
// and the daily quota bounds their number. f must not use the ledger. Call Observe before any other method.
func (l *Ledger) Observe(f func(Event)) { l.observer = f }

// eventsOf returns the events for an accepted entry, which has changed an account from before to after.
func (r Rules) eventsOf(e *entry, before, after Account) []Event {
	id, _ := e.command()
	switch {
	case e.Guess != nil && r.Spent(after):
		return []Event{{GuessCounted, id, len(after.Guesses)}, {Locked, id, len(after.Guesses)}}
	case e.Guess != nil:
		return []Event{{GuessCounted, id, len(after.Guesses)}}
	case e.Put == nil:
		return nil
	case e.Put.Part.Kind == protocol.KindReset:
		return []Event{{Reset, id, len(before.Guesses)}}
	case e.Put.Part.Kind == protocol.KindCard && before.Numbers[protocol.KindCard] != 0:
		return []Event{{CardReplaced, id, len(before.Guesses)}}
	}
	return nil
}
