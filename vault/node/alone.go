package node

import (
	"context"
	"maps"
	"sync"
	"time"

	"coffer/vault/protocol"
)

// aloneEvery is how often a server counts a guess without the log, for each account, card and reset.
//
// After a short outage, each of n servers has at most one guess that the others lack. These n evaluations test only one
// password, because n < 2t. So the limit stays ten, unless the servers are apart for hours.
const aloneEvery = time.Hour

// alone remembers when this server has counted guesses without the log.
type alone struct {
	started time.Time // the server has forgotten what it did before

	mu        sync.Mutex
	counted   map[budgetID]time.Time                    // only of the last hour
	proposals map[protocol.AccountID]context.CancelFunc // ends the last proposal for each account
}

// budgetID names the guesses that share one budget.
type budgetID struct {
	account protocol.AccountID
	card    uint64
	reset   uint64
}

// countAlone counts a guess that the log has not ordered, or refuses it with [protocol.Slow]. entry is the entry of the
// log for this guess.
func (n *Node) countAlone(g *protocol.Guess, entry []byte) error {
	n.alone.mu.Lock()
	defer n.alone.mu.Unlock()

	// The log or a repeated request may have counted the guess meanwhile.
	if !n.ledger.Accepts(g) {
		return nil
	}

	// Without kinds, Parts returns only the counted guesses.
	before, err := n.ledger.Parts(g.Account)
	if err != nil {
		return err
	}

	now := n.config.Now()
	budget := budgetID{g.Account, g.At[protocol.KindCard], g.At[protocol.KindReset]}
	if wait := n.alone.timeToWait(budget, len(before.Guesses) > 0, now); wait > 0 {
		return &protocol.Refusal{Reason: protocol.Slow, Seconds: uint32(wait/time.Second) + 1}
	}

	n.alone.counted[budget] = now
	if err := n.apply([][]byte{entry}); err != nil {
		return err
	}
	return n.proposeCountedAlone(g.Account)
}

// proposeCountedAlone tells the other servers about a guess that this server has counted alone. In the background, it
// proposes all counted guesses of the account, until the log has them or stops. The next log gets them from
// [Node.proposeCounted]. The caller holds n.alone.mu.
func (n *Node) proposeCountedAlone(account protocol.AccountID) error {
	log := n.log.Load()
	if log == nil {
		return nil
	}
	counted, err := n.ledger.Parts(account, protocol.KindCard, protocol.KindReset)
	if err != nil {
		return err
	}

	// Replace the last proposal for the account, because a blocked log would collect thousands.
	if cancel := n.alone.proposals[account]; cancel != nil {
		cancel()
	}
	ctx, cancel := context.WithCancel(context.Background())
	n.alone.proposals[account] = cancel
	go log.Propose(ctx, protocol.Encode(counted))
	return nil
}

// timeToWait returns how long the server must wait before it counts a guess of this budget alone. guessed means that
// the budget has guesses already. The caller holds the lock.
func (a *alone) timeToWait(budget budgetID, guessed bool, now time.Time) time.Duration {
	// These times have readings of the monotonic clock, so setting the date gives no guess.
	left := func(since time.Time) time.Duration { return max(0, aloneEvery-now.Sub(since)) }
	maps.DeleteFunc(a.counted, func(_ budgetID, at time.Time) bool { return left(at) == 0 })

	if at, ok := a.counted[budget]; ok {
		return left(at)
	}

	// The server may have counted a guess alone just before its start. So a restart gives a thief no guess.
	if guessed {
		return left(a.started)
	}
	return 0
}
