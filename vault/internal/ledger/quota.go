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

// Daily limits per account.
const (
	// A part adds less than 3 kB to the ledger, including the guesses that it permits.
	maxChanges = 25
	// Keys do not grow the ledger. Their limit is separate so that sabotaged renewals do not use up the quota for
	// changes.
	maxNewKeys = 100
)

// errDailyLimit means that the account has exhausted today's quota of changes or new keys.
var errDailyLimit = &protocol.DailyLimit

// advance clears the counts on a new day.
func (q *quota) advance(now time.Time) {
	if today := uint16(now.Unix() / (24 * 60 * 60)); q.day != today {
		*q = quota{day: today}
	}
}

// changesLeft returns how many more updates the account's quota allows today.
func (q *quota) changesLeft(now time.Time) int {
	q.advance(now)
	return maxChanges - int(q.changes)
}

// takeChange charges one account update to the daily quota.
func (q *quota) takeChange(now time.Time) {
	if q.changesLeft(now) > 0 {
		q.changes++
	}
}

// takeKey charges a new key to the daily quota and reports whether it was within the limit.
func (q *quota) takeKey(now time.Time) bool {
	q.advance(now)
	if q.keys == maxNewKeys {
		return false
	}
	q.keys++
	return true
}

// evaluationKey is the cache key for one evaluation of an element.
type evaluationKey struct {
	account protocol.AccountID
	record  uint64
	element protocol.Element
}

// evaluationCache caches evaluations, so that an attacker cannot keep the HSM from serving the owner by repeating one
// guess.
type evaluationCache struct {
	mu  sync.Mutex
	all map[evaluationKey]protocol.Element
}

func (c *evaluationCache) get(e evaluationKey) (result protocol.Element, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	result, ok = c.all[e]
	return result, ok
}

func (c *evaluationCache) forget(e evaluationKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.all, e)
}

// set stores a result, first emptying a full cache to bound its memory use.
func (c *evaluationCache) set(e evaluationKey, result protocol.Element) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.all == nil || len(c.all) >= 100_000 {
		c.all = make(map[evaluationKey]protocol.Element)
	}
	c.all[e] = result
}

// signatureCache remembers verified guesses and their signing keys, so that a guess verified before it entered the
// Raft log need not be verified again when it is applied.
type signatureCache [1 << 12]atomic.Pointer[signedGuess]

type signedGuess struct {
	guess protocol.Guess
	card  protocol.PublicKey
}

// verify is like DefaultRules.Verify, but skips recently verified guesses.
func (c *signatureCache) verify(command any, key protocol.PublicKey) bool {
	g, isGuess := command.(*protocol.Guess)
	if !isGuess {
		return DefaultRules.Verify(command, key)
	}

	// The first bytes of the signature choose a slot. Another guess may replace the entry, which only costs one more
	// verification.
	signed := signedGuess{guess: *g, card: key}
	slot := &c[int(binary.BigEndian.Uint16(g.Sig[:]))%len(c)]
	if known := slot.Load(); known != nil && *known == signed {
		return true
	}

	if !DefaultRules.Verify(g, key) {
		return false
	}
	slot.Store(&signed)
	return true
}
