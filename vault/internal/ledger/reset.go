package ledger

import "coffer/vault/protocol"

// AcceptsReset reports whether a member accepts a reset from an owner who is no longer admitted. version returns the
// [protocol.Version] of a member, or 0 if it is unknown.
//
// The account needs a record, and a quorum must run a version that accepts the reset. Clients sign guesses for the newest reset
// that any server has, so a reset that only a minority can store would leave every later guess without a quorum.
func (q Quorum) AcceptsReset(version func(protocol.ServerID) uint64) bool {
	var willing []Report
	for _, server := range q.Members {
		if version(server) >= protocol.ResetVersion {
			willing = append(willing, Report{Server: server})
		}
	}

	hasRecord := q.Record.Threshold > 0
	return hasRecord && q.Agrees(willing, func(Report) bool { return true })
}

// HasPart reports whether the account has the part with this kind and number, or a newer one.
func (l *Ledger) HasPart(id protocol.AccountID, kind protocol.Kind, number uint64) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return kind < protocol.NumKinds && number <= l.accountOrZero(id).Numbers[kind]
}
