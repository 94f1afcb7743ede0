package ledger

import (
	"slices"

	"coffer/vault/protocol"
)

// This file holds the rule that limits all servers together, and vault/PROTOCOL.md opens with its proof:
//
// A server releases its evaluation only after a quorum has counted the guess, and the union of a quorum's lists, read
// afterwards, contains that guess and at most ten different guesses in all.

// Report is what one server says about an account. It may be a lie.
type Report struct {
	Server  protocol.ServerID
	Scope   protocol.GuessScope // its record, card and reset
	Guesses []protocol.Guess    // that it has counted
}

// isAbout reports whether the list belongs to the record, card and reset of g. A list for another card or reset may
// have been cleared, and a server with a newer record must not keep the old one in use.
func (r Report) isAbout(g *protocol.Guess) bool { return r.Scope == g.Scope }

// confirms reports whether the server says that it has counted g.
func (r Report) confirms(g *protocol.Guess) bool {
	list := Account{Guesses: r.Guesses}
	return r.isAbout(g) && list.isCounted(g)
}

// Quorum defines the quorums for one record. A quorum consists of the servers of more than half of the friends, and
// includes as many of the record's servers as its threshold. Former servers do not count.
type Quorum struct {
	Friends int                 // in the current membership, including those whose servers are unknown
	Members []protocol.ServerID // their servers, each listed once
	Record  Placement
}

// Agrees reports whether each server of some quorum has sent a report that satisfies the condition.
func (q Quorum) Agrees(reports []Report, condition func(Report) bool) bool {
	members, holders := 0, 0
	for _, server := range q.Members {
		if !slices.ContainsFunc(reports, func(r Report) bool { return r.Server == server && condition(r) }) {
			continue
		}
		members++
		if q.Record.Has(server) {
			holders++
		}
	}
	return 2*members > q.Friends && holders >= q.Record.Threshold
}

// hasCounted reports whether a quorum has counted g.
func (q Quorum) hasCounted(g *protocol.Guess, reports []Report) bool {
	return q.Agrees(reports, func(r Report) bool { return r.confirms(g) })
}

// hasListed reports whether a quorum has sent the lists that g belongs in.
func (q Quorum) hasListed(g *protocol.Guess, reports []Report) bool {
	return q.Agrees(reports, func(r Report) bool { return r.isAbout(g) })
}

// Releases reports whether a server with this account may release its evaluation of g. first and second are two
// readings of the members' lists, and the second must have begun after the first had ended.
func (r Rules) Releases(account Account, g *protocol.Guess, q Quorum, first, second []Report) bool {
	countedHere := account.isCurrent(*g) && account.isCounted(g)
	return countedHere && q.hasCounted(g, first) && q.hasListed(g, second) && !r.exceeded(g.Account, account, second)
}

// exceeded reports whether the account and the reports together contain more different guesses than the budget. Only
// guesses that a ledger would accept count, so that a server without the card cannot lock the owner out.
func (r Rules) exceeded(id protocol.AccountID, account Account, reports []Report) bool {
	oneMore := Rules{Budget: r.Budget + 1, Verify: r.Verify}
	for _, report := range reports {
		for _, g := range report.Guesses {
			account, _ = oneMore.judgeGuess(id, account, &g)
		}
	}
	return oneMore.Spent(account)
}
