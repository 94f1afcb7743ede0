package protocol

import (
	"fmt"
	"time"
)

// KeyResponse answers a [KeyRequest].
type KeyResponse struct {
	_         struct{} `cbor:",toarray"`
	Public    Element  // of the new key
	Evaluated Element
}

// ReadRequest asks for an account, by its id or by the key of its card. The other field is zero.
type ReadRequest struct {
	_       struct{} `cbor:",toarray"`
	Account AccountID
	Card    PublicKey
}

// State is a server's view of an account.
type State struct {
	_       struct{} `cbor:",toarray"`
	Numbers Numbers
	Guesses []Guess // counted since the last card or reset
	HasKey  bool    // the server still has its key for the record
}

// Counted is a server's list of guesses for an account, with which it answers a forwarded [Guess].
type Counted struct {
	_       struct{}   `cbor:",toarray"`
	Scope   GuessScope // its record, card and reset
	Guesses []Guess    // counted since the last card or reset
}

// ReadResponse answers a [ReadRequest].
type ReadResponse struct {
	_     struct{} `cbor:",toarray"`
	Owner PublicKey
	Parts []AccountPart
	State State
}

// Evaluation answers a [Guess].
type Evaluation struct {
	_         struct{} `cbor:",toarray"`
	Evaluated Element
}

// Reason says why a server refuses a request.
type Reason uint8

// Reasons for a refusal.
const (
	Malformed   Reason = iota + 1 // not a valid message, or a wrong signature
	Unknown                       // the server does not know the account
	Stale                         // the request has outdated version numbers: read the account again
	Spent                         // ten guesses are counted, and the key is destroyed
	NoKey                         // the server has lost its key for the record
	NotAdmitted                   // no friend has admitted the owner
	ClockAhead                    // the record's number is more than a day ahead of the server's clock
	Unavailable                   // the server has not reached a quorum: send the same bytes again
	Busy                          // too many requests: send it again after Seconds
	Full                          // the server has no room: on its disk, in its HSM, or for another user of an app
	_                             // reserved: 11 had a meaning in 1.0.0-rc.3
)

// Refusal is the error with which a server rejects a request.
type Refusal struct {
	_       struct{} `cbor:",toarray"`
	Reason  Reason
	Seconds uint32 // how long to wait before the next request
}

var reasonTexts = map[Reason]string{
	Malformed:   "the request is not valid",
	Unknown:     "the server does not know the account",
	Stale:       "the server has a newer account",
	Spent:       "all tries are used up",
	NoKey:       "the server has lost its key",
	NotAdmitted: "you need a new invitation from a friend",
	ClockAhead:  "this computer's clock is more than a day ahead of the server's",
	Unavailable: "the server cannot reach enough of the others",
	Full:        "the server is full (its disk, its key store or its quota of users)",
}

// DailyLimit is the refusal for an account that has used up today's quota of changes or new keys.
var DailyLimit = Refusal{Reason: Busy, Seconds: 24 * 60 * 60}

func (r *Refusal) Error() string {
	if *r == DailyLimit {
		return "the server accepts no more changes to your password until midnight UTC"
	}
	if r.Reason == Busy {
		return fmt.Sprintf("the server is busy for %v", r.RetryAfter())
	}
	if text, known := reasonTexts[r.Reason]; known {
		return text
	}
	return fmt.Sprintf("the server refused for reason %d", r.Reason)
}

// RetryAfter returns how long to wait before the next try.
func (r *Refusal) RetryAfter() time.Duration { return time.Duration(r.Seconds) * time.Second }
