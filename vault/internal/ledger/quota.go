package ledger

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"coffer/vault/protocol"
)

// quota limits how fast an account changes, so that no owner can fill the disk. A restart clears it.
type quota struct {
	day     uint16 // of the last change
	changes uint8  // accepted parts on this day
	keys    uint8  // new keys on this day
}

// The limits of one account in one day.
const (
	// With the guesses that it permits, a part adds less than 3 kB to the ledger.
	maxChanges = 25
	// Keys add nothing to the ledger. They have their own limit, so that spoiled renewals use up no changes.
	maxNewKeys = 100
)

// errDailyLimit means that the account has used up its changes or its new keys of this day.
var errDailyLimit = &protocol.Refusal{Reason: protocol.Busy, Seconds: 24 * 60 * 60}

// advance clears the counts on a new day.
func (q *quota) advance(now time.Time) {
	if today := uint16(now.Unix() / (24 * 60 * 60)); q.day != today {
		*q = quota{day: today}
	}
}

// changesLeft returns how many parts the account may still accept today.
func (q *quota) changesLeft(now time.Time) int {
	q.advance(now)
	return maxChanges - int(q.changes)
}

// takeChange counts an accepted part.
func (q *quota) takeChange(now time.Time) {
	if q.changesLeft(now) > 0 {
		q.changes++
	}
}

// takeKey counts a new key, and reports whether it is within the limit.
func (q *quota) takeKey(now time.Time) bool {
	q.advance(now)
	if q.keys == maxNewKeys {
		return false
	}
	q.keys++
	return true
}

// evaluation names the result of one use of a key.
type evaluation struct {
	account protocol.AccountID
	record  uint64
	element protocol.Element
}

// evaluationCache remembers evaluations. Otherwise, a thief who repeats one guess could keep the HSM from answering the
// owner.
type evaluationCache struct {
	mu  sync.Mutex
	all map[evaluation]protocol.Element
}

func (c *evaluationCache) get(e evaluation) (result protocol.Element, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	result, ok = c.all[e]
	return result, ok
}

func (c *evaluationCache) forget(e evaluation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.all, e)
}

// set stores a result. A full cache begins again empty, so that its memory is limited.
func (c *evaluationCache) set(e evaluation, result protocol.Element) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.all == nil || len(c.all) >= 100_000 {
		c.all = make(map[evaluation]protocol.Element)
	}
	c.all[e] = result
}

// signatureCache remembers guesses with the key that has signed them. A server verifies a guess before it adds it to
// the log, and need not do so again when the log returns it.
type signatureCache [1 << 12]atomic.Pointer[signedGuess]

type signedGuess struct {
	guess protocol.Guess
	card  protocol.PublicKey
}

// verify is like Standard.Verify, but does not verify a guess again that it has recently found valid.
func (v *signatureCache) verify(command any, key protocol.PublicKey) bool {
	g, isGuess := command.(*protocol.Guess)
	if !isGuess {
		return Standard.Verify(command, key)
	}

	// The first bytes of the signature choose a slot. Another guess may replace the entry, which only costs one more
	// verification.
	signed := signedGuess{guess: *g, card: key}
	slot := &v[int(binary.BigEndian.Uint16(g.Sig[:]))%len(v)]
	if known := slot.Load(); known != nil && *known == signed {
		return true
	}

	if !Standard.Verify(g, key) {
		return false
	}
	slot.Store(&signed)
	return true
}
