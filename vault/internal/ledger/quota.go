package ledger

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"coffer/vault/protocol"
)

// quota limits how fast an account changes, so that no owner can fill the disk. A restart resets it.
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

// errChanges means that the account has used up its changes or its new keys of this day.
var errChanges = &protocol.Refusal{Reason: protocol.Busy, Seconds: 24 * 60 * 60}

// advance clears the counts on a new day.
func (p *quota) advance(now time.Time) {
	if today := uint16(now.Unix() / (24 * 60 * 60)); p.day != today {
		*p = quota{day: today}
	}
}

// left returns how many parts the account may still accept today.
func (p *quota) left(now time.Time) int {
	p.advance(now)
	return maxChanges - int(p.changes)
}

// take counts an accepted part.
func (p *quota) take(now time.Time) {
	if p.left(now) > 0 {
		p.changes++
	}
}

// takeKey counts a new key, and reports whether it is within the limit.
func (p *quota) takeKey(now time.Time) bool {
	p.advance(now)
	if p.keys == maxNewKeys {
		return false
	}
	p.keys++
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

func (m *evaluationCache) get(e evaluation) (result protocol.Element, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	result, ok = m.all[e]
	return result, ok
}

func (m *evaluationCache) forget(e evaluation) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.all, e)
}

func (m *evaluationCache) set(e evaluation, result protocol.Element) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.all == nil || len(m.all) >= 100_000 {
		m.all = make(map[evaluation]protocol.Element)
	}
	m.all[e] = result
}

// verified remembers guesses with the key that has signed them. A server verifies a guess before it adds it to the log,
// and need not do so again when the log returns it.
type verified [1 << 12]atomic.Pointer[signedGuess]

type signedGuess struct {
	guess protocol.Guess
	card  protocol.PublicKey
}

// verify gives the same results as Standard.Verify.
func (v *verified) verify(command any, key protocol.PublicKey) bool {
	g, ok := command.(*protocol.Guess)
	if !ok {
		return Standard.Verify(command, key)
	}
	slot, signed := &v[int(binary.BigEndian.Uint16(g.Sig[:]))%len(v)], signedGuess{*g, key}
	if old := slot.Load(); old != nil && *old == signed {
		return true
	}
	if ok = Standard.Verify(g, key); ok {
		slot.Store(&signed)
	}
	return ok
}
