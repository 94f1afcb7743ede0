package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/vault/internal/friends"
	"coffer/vault/protocol"
)

// This file keeps an outage from using up the owner's tries. A guess costs a try as soon as one server has counted it,
// even if too few servers answer it, so a recovery signs none while it can tell that this would happen.

// noTryCounted is the [QuorumError.Effect] of a recovery that has signed no guess.
const noTryCounted = "No try was counted."

var (
	errDiskFull  = errors.New("the server's disk is full")
	errUnreached = errors.New("the other servers cannot reach it")
)

// obstacle returns why, by its own report, a server cannot count the guesses that the others forward, or nil.
func (o server) obstacle() error {
	switch {
	case o.Status.Full:
		return errDiskFull
	case o.Status.NoInbound:
		return errUnreached
	}
	return nil
}

// counting returns the servers that can be part of any other server's quorum. They need the record, but no key for it.
func (s *session) counting() []server {
	return slices.DeleteFunc(s.servers(), func(o server) bool { return !s.account.isOn(o.ID) || o.obstacle() != nil })
}

// dependable returns the working servers that can also be part of the others' quorums.
func (s *session) dependable(record *protocol.Record) []server {
	return slices.DeleteFunc(s.working(record), func(o server) bool { return o.obstacle() != nil })
}

// canAnswer reports whether, going by the servers' own reports, enough of them would release their evaluations of a
// guess. A server that this machine has not reached is taken to be down.
func (s *session) canAnswer(record *protocol.Record) bool {
	answering := slices.DeleteFunc(s.working(record), func(o server) bool { return o.Status.Full || !s.hasQuorum(o, record) })
	return len(answering) >= record.Membership.Threshold()
}

// hasQuorum reports whether a working server can have a quorum count a guess. Even a server that the others cannot
// reach is part of its own quorum.
func (s *session) hasQuorum(o server, record *protocol.Record) bool {
	if o.Status.Version < protocol.QuorumVersion {
		return true
	}

	members, holders := 1, 1
	for _, other := range s.counting() {
		if other.ID == o.ID {
			continue
		}
		members++
		if record.HasShare(other.ID) {
			holders++
		}
	}
	return members >= s.Vault.Membership().Threshold() && holders >= record.Membership.Threshold()
}

// checkReports returns an error if the servers' own reports show that too few of them would answer a guess.
func (r *Recovery) checkReports(record *protocol.Record) error {
	s := r.session
	if s.canAnswer(record) {
		return nil
	}

	threshold := record.Membership.Threshold()
	enoughIfAllReturn := len(s.working(record))+r.countOffline(record) >= threshold
	switch {
	case len(s.Vault.Members()) == 0:
		// Nothing is known about the servers, so the key may still exist.
	case s.account.spent():
		return ErrSpent
	case !enoughIfAllReturn:
		return ErrKeyLost
	}

	// After the vault has grown, the record's servers can be enough and still lack the majority that must count a guess.
	have, needed := s.dependable(record), threshold
	if len(have) >= needed {
		have, needed = s.counting(), s.Vault.Membership().Threshold()
	}

	tooFew := s.quorumError(have, needed, noTryCounted)
	tooFew.SomeUnusable = len(s.account.states) > len(have)
	for _, o := range s.servers() {
		if err := o.obstacle(); err != nil {
			tooFew.Refusals = append(tooFew.Refusals, fmt.Errorf("%s: %w", o.Name, err))
		}
	}
	return tooFew
}

// countOffline returns how many current servers hold a share in the record but did not respond when the account was
// last read.
func (r *Recovery) countOffline(record *protocol.Record) int {
	offline := 0
	for _, member := range r.session.Vault.Members() {
		_, answered := r.session.account.states[member.Server]
		if record.HasShare(member.Server) && !answered {
			offline++
		}
	}
	return offline
}

// checkDailyLimit returns [ErrDailyLimit] if guesses are counted, and too many servers accept no more changes today for a
// reset to clear them. Each success needs a reset, so a script with the right password would otherwise use up first the
// day's changes and then the tries. A server at its limit also refuses a part that it already has, which makes asking free.
func (r *Recovery) checkDailyLimit(ctx context.Context) error {
	s := r.session
	if len(s.account.Guesses) == 0 {
		return nil
	}

	// Without a ticket, the servers refuse for another reason, which must not keep the owner from their key.
	ticket, _ := s.ticket(ctx)
	request := &protocol.PutBatch{Owner: s.account.Owner, Parts: []protocol.AccountPart{s.account.Parts[protocol.KindCard]}, Ticket: ticket}
	put := func(to server) (*protocol.State, error) {
		state := new(protocol.State)
		err := to.Call(ctx, protocol.PathPut, request, state)
		return state, err
	}

	membership := s.Vault.Membership()
	accepted, limited := 0, 0
	for a := range callAll(s.servers(), put) {
		if a.err == nil {
			accepted++
		}
		if refusal, refused := errors.AsType[*protocol.Refusal](a.err); refused && *refusal == protocol.DailyLimit {
			limited++
		}

		switch {
		case accepted >= membership.Threshold():
			return nil
		case len(membership.Friends)-limited < membership.Threshold():
			return ErrDailyLimit
		}
	}
	return nil
}

// probe resends the latest guess that the servers have counted, if any, and returns an error unless enough of them
// answer it. Resending is free, and finds the failures that reports miss: a server takes minutes to notice that nobody
// reaches it, and does not report a failing HSM at all. A script that retries during an outage thus loses one try, not ten.
func (r *Recovery) probe(ctx context.Context, record *protocol.Record) error {
	counted := r.session.account.latestGuess()
	if counted == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, 6*friends.Timeout)
	defer cancel()

	outcome := newTally()
	for a := range r.sendGuess(ctx, record, counted) {
		if a.err != nil {
			r.addFailure(outcome, a.Name, a.err)
			continue
		}

		outcome.evaluated = append(outcome.evaluated, a.server)
		if len(outcome.evaluated) >= record.Membership.Threshold() {
			return nil
		}
	}
	return r.explainFailure(record, outcome)
}
