package node

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"coffer/internal/sleep"
	"coffer/raftstore"
	"coffer/vault/internal/ledger"
	"coffer/vault/protocol"
)

// handleGuess counts a password guess and returns this server's evaluation, if the ledger releases it. A repeated
// guess is not counted again.
func (n *Node) handleGuess(r *http.Request, g *protocol.Guess) (*protocol.Evaluation, error) {
	if !n.isMember() {
		return nil, &protocol.Refusal{Reason: protocol.Unavailable}
	}

	// Release the slot before waiting for other servers, whose own guesses may be waiting for this one. A friend who
	// blocks the log could also fill all slots with guesses and keep votes out.
	freeSlot(r)
	others := &peers{node: n, request: r}
	if n.ledger.Accepts(g) {
		if err := n.countGuess(r.Context(), others, g); err != nil {
			return nil, err
		}
	}
	return n.ledger.Answer(r.Context(), g, others)
}

// handleCount counts a guess that another server has forwarded, and returns the account's list. It evaluates nothing,
// so the sender needs no authentication beyond the card's signature.
func (n *Node) handleCount(_ *http.Request, g *protocol.Guess) (*protocol.Counted, error) {
	if !n.isMember() {
		return nil, &protocol.Refusal{Reason: protocol.Unavailable}
	}
	if err := n.ledger.Count(g); err != nil {
		return nil, err
	}

	list, err := n.ledger.List(g.Account)
	if err != nil {
		return nil, err
	}
	if list.Scope != g.Scope {
		return nil, &protocol.Refusal{Reason: protocol.Stale}
	}
	return list, nil
}

// isMember reports whether a current friend has chosen this server.
func (n *Node) isMember() bool {
	_, members := n.members()
	return slices.Contains(members, n.id)
}

// members returns the number of friends and the servers that they have chosen.
func (n *Node) members() (friends int, servers []protocol.ServerID) {
	vault := n.vault.Load()
	if vault == nil {
		return 0, nil
	}
	return vault.Servers()
}

// countGuess counts g in this server's ledger, unless the budget is used up first. It refuses if no quorum can be
// read, because the guess would then cost a try without getting an answer.
func (n *Node) countGuess(ctx context.Context, others *peers, g *protocol.Guess) error {
	// A server that lacks only the card or the reset receives them with the log entry.
	hasRecord := func(r ledger.Report) bool { return r.Scope[protocol.KindRecord] == g.Scope[protocol.KindRecord] }
	quorum := ledger.Quorum{Record: n.ledger.Placement(g.Account)}
	quorum.Friends, quorum.Members = n.members()
	enough := func(reports []ledger.Report) bool { return quorum.Agrees(reports, hasRecord) }

	// The reading may show that the guess is outdated or that the budget is used up, which the ledger then reports.
	reports := others.read(ctx, quorum.Members, g.Account, enough)
	if !enough(reports) && n.ledger.Accepts(g) {
		return &protocol.Refusal{Reason: protocol.Unavailable}
	}

	// A hostile member can block the log, so the guess counts even if it has not been ordered.
	n.order(ctx, g)
	if err := ctx.Err(); err != nil {
		return err
	}
	return n.ledger.Count(g)
}

// orderTimeout is how long a guess waits for the log.
const orderTimeout = 3 * time.Second

// order submits g to the Raft log, and waits up to orderTimeout until the ledger has counted it or no longer accepts
// it. The limit does not depend on the log. But if more guesses compete than the budget allows and the servers keep
// different ones, they answer none of them.
func (n *Node) order(ctx context.Context, g *protocol.Guess) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(n.config.OrderTimeout, orderTimeout))
	defer cancel()
	go func() {
		for sleep.For(ctx, pollEvery) {
			if !n.ledger.Accepts(g) {
				cancel()
			}
		}
	}()

	// Without the lock, hundreds of concurrent guesses could each add an entry although only one try is left.
	unlock, ok := n.lockAccount(ctx, g.Account)
	if !ok {
		return
	}
	defer unlock()

	for n.ledger.Accepts(g) {
		if log := n.log.Load(); log != nil && n.submit(ctx, log, g) == nil {
			return
		}

		// Retry, since a new log may start in the meantime.
		if !sleep.For(ctx, pollEvery) {
			return
		}
	}
}

// submit adds g to the log, and waits until this server has applied it. The entry begins with the account's card,
// reset and earlier guesses, for servers that have missed them.
func (n *Node) submit(ctx context.Context, log *raftstore.Log, g *protocol.Guess) error {
	entry, err := n.ledger.Parts(g.Account, protocol.KindCard, protocol.KindReset)
	if err != nil {
		return err
	}
	entry.Guesses = append(slices.Clip(entry.Guesses), *g)
	return log.Propose(ctx, protocol.Encode(entry))
}

// lockAccount waits until no other guess at the account is being ordered, and reports whether that happened before ctx
// was done. If so, the caller must call unlock.
func (n *Node) lockAccount(ctx context.Context, account protocol.AccountID) (unlock func(), ok bool) {
	released := make(chan struct{})
	for {
		other, taken := n.accountLocks.LoadOrStore(account, released)
		if !taken {
			return func() {
				n.accountLocks.Delete(account)
				close(released)
			}, true
		}

		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, false
		}
	}
}
