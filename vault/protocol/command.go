package protocol

import (
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"time"
)

// Budget is how many guesses a box accepts until its owner clears them.
const Budget = 10

// Put sends servers a new part of a box. Anyone may send it, because the owner has signed the part.
type Put struct {
	_     struct{} `cbor:",toarray"`
	Owner PublicKey
	Part  Part
}

// Puts are parts and guesses of one box, sent together. A server judges each of them separately, the parts first. Each
// entry of the log is a Puts, too.
type Puts struct {
	_       struct{} `cbor:",toarray"`
	Owner   PublicKey
	Parts   []Part
	Guesses []Guess
	// Sig is the owner's signature of the guesses. Only entries of the log need none. Otherwise, a thief of the card
	// could avoid the log, and give each server other guesses.
	Sig Signature
}

// Sign signs the guesses.
func (p *Puts) Sign(owner ed25519.PrivateKey) { p.Sig = sign(owner, message("guesses", p.Guesses)).Sig }

// Verify reports whether the owner has signed the guesses, or there are none.
func (p *Puts) Verify() bool {
	return len(p.Guesses) == 0 || p.Owner.verify(message("guesses", p.Guesses), p.Sig)
}

// Numbers are the numbers of a box's parts, by [Kind]. 0 means that there is no such part.
type Numbers [Kinds]uint64

// At contains the numbers of record, card and round that a guess was made for.
type At [3]uint64

// At returns the numbers that a guess must name to get an answer.
func (n Numbers) At() At { return At(n[:3]) }

// Counts reports whether a guess that names a counts for a box at b: card and round are the same.
func (a At) Counts(b At) bool { return a[KindCard] == b[KindCard] && a[KindRound] == b[KindRound] }

// Guess asks the servers of a box to count and evaluate one blinded password.
type Guess struct {
	_       struct{} `cbor:",toarray"`
	Box     BoxID
	At      At
	Element Element
	Sig     Signature // by the card's key
}

// NewGuess signs a guess.
func NewGuess(card ed25519.PrivateKey, box BoxID, at At, e Element) *Guess {
	g := &Guess{Box: box, At: at, Element: e}
	g.Sig = Signature(ed25519.Sign(card, g.signed()))
	return g
}

func (g *Guess) signed() []byte {
	m := append([]byte("coffer vault guess\n"), g.Box[:]...)
	for _, n := range g.At {
		m = binary.BigEndian.AppendUint64(m, n)
	}
	return append(m, g.Element[:]...)
}

// Verify reports whether the element is valid and the card's key signed the guess.
func (g *Guess) Verify(card PublicKey) bool {
	return g.Element.Valid() && card.verify(g.signed(), g.Sig)
}

// KeyRequest asks a server to make a key for one record and to evaluate one element with it.
type KeyRequest struct {
	_       struct{} `cbor:",toarray"`
	Owner   PublicKey
	Server  ServerID // so that no server can get its answer from another one
	Number  uint64   // number of the record that will contain the public key
	Element Element
	Sig     Signature
}

// NewKeyRequest signs a key request.
func NewKeyRequest(owner ed25519.PrivateKey, server ServerID, number uint64, e Element) *KeyRequest {
	r := &KeyRequest{Owner: Public(owner), Server: server, Number: number, Element: e}
	r.Sig = Signature(ed25519.Sign(owner, r.signed()))
	return r
}

func (r *KeyRequest) signed() []byte {
	m := append([]byte("coffer vault key\n"), r.Server[:]...)
	return append(binary.BigEndian.AppendUint64(m, r.Number), r.Element[:]...)
}

// Verify reports whether the element is valid and the owner signed the request.
func (r *KeyRequest) Verify() bool { return r.Element.Valid() && r.Owner.verify(r.signed(), r.Sig) }

// KeyAnswer answers a [KeyRequest].
type KeyAnswer struct {
	_         struct{} `cbor:",toarray"`
	Public    Element  // of the new key
	Evaluated Element
}

// Read asks for a box, by its id or by the key of its card. The other field is zero.
type Read struct {
	_    struct{} `cbor:",toarray"`
	Box  BoxID
	Card PublicKey
}

// State is a server's view of a box.
type State struct {
	_       struct{} `cbor:",toarray"`
	Numbers Numbers
	Guesses []Guess // counted since the last card or round
	Key     bool    // the server still has the key that the record names
}

// Contents answers a [Read].
type Contents struct {
	_     struct{} `cbor:",toarray"`
	Owner PublicKey
	Parts []Part
	State State
}

// Evaluation answers a [Guess].
type Evaluation struct {
	_         struct{} `cbor:",toarray"`
	Evaluated Element
}

// Reason says why a server refuses a request.
type Reason uint8

// The reasons.
const (
	Malformed   Reason = iota + 1 // not a valid message, or a wrong signature
	Unknown                       // the server does not know the box
	Stale                         // the guess names old numbers: read the box and make a new guess; for a key request, a newer record exists
	Spent                         // ten guesses are counted, and the key is destroyed
	NoKey                         // the server has lost the key that the record names
	Invite                        // no friend has admitted the owner
	Early                         // the record's number is more than a day ahead of the server's clock
	Unavailable                   // the servers have not ordered the guess in time: send the same bytes again
	Busy                          // too many requests: send it again after Seconds
	Full                          // the server's disk is full: it only answers reads
)

// Refusal is the answer to a request that a server does not carry out. It is an error.
type Refusal struct {
	_       struct{} `cbor:",toarray"`
	Reason  Reason
	Seconds uint32 // how long to wait before the next request
}

func (r *Refusal) Error() string {
	reason := map[Reason]string{
		Malformed:   "the request is not valid",
		Unknown:     "the server does not know the box",
		Stale:       "the server has a newer box",
		Spent:       "all tries are used up",
		NoKey:       "the server has lost its key",
		Invite:      "you need a new line from a friend",
		Early:       "this machine's clock is more than a day ahead of the server's",
		Unavailable: "the servers do not agree in time",
		Full:        "the server's disk is full",
		Busy:        fmt.Sprintf("the server is busy for %v", r.After()),
	}[r.Reason]
	if reason == "" {
		reason = fmt.Sprintf("the server refuses for reason %d", r.Reason)
	}
	return reason
}

// After returns how long to wait before the next try.
func (r *Refusal) After() time.Duration { return time.Duration(r.Seconds) * time.Second }
