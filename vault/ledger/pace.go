package ledger

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"coffer/vault/protocol"
)

// pace limits how fast a box changes, so that no owner can fill the disk. A restart resets it.
type pace struct {
	day     uint16 // of the last change
	changes uint8  // accepted puts and new keys on this day
}

const maxChanges = 100 // in one day

// errChanges means that the box has used up its changes of this day.
var errChanges = &protocol.Refusal{Reason: protocol.Busy, Seconds: 24 * 60 * 60}

// left returns how often the box may still change today.
func (p *pace) left(now time.Time) int {
	if today := uint16(now.Unix() / (24 * 60 * 60)); p.day != today {
		p.day, p.changes = today, 0
	}
	return maxChanges - int(p.changes)
}

// take counts a change, and reports whether it is within the limit.
func (p *pace) take(now time.Time) bool {
	if p.left(now) == 0 {
		return false
	}
	p.changes++
	return true
}

// evaluation names the result of one use of a key.
type evaluation struct {
	box     protocol.BoxID
	record  uint64
	element protocol.Element
}

// memory remembers evaluations. Otherwise, a thief who repeats one guess could keep the HSM from answering the owner.
type memory struct {
	mu  sync.Mutex
	all map[evaluation]protocol.Element
}

func (m *memory) get(e evaluation) (result protocol.Element, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	result, ok = m.all[e]
	return result, ok
}

func (m *memory) forget(e evaluation) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.all, e)
}

func (m *memory) set(e evaluation, result protocol.Element) {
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
