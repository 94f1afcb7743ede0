package node

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"coffer/internal/sleep"
	"coffer/raftstore"
	"coffer/vault/internal/ledger"
	"coffer/vault/protocol"
)

// A server that was offline has missed the guesses of that day's log. If it counted new ones instead, an attacker could
// give each pair of three servers five different guesses. Every new guess is therefore preceded in the log by the
// earlier guesses of its account. An account that nobody tries adds nothing to the log.

// submit adds an account's earlier guesses to the log, followed by the new guess g, which may be nil. It waits until
// this server has applied them, and returns the guesses of its last entry.
func (n *Node) submit(
	ctx context.Context, log *dailyLog, account protocol.AccountID, g *protocol.Guess,
) ([]protocol.Guess, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(log.ctx, cancel)()

	// Once the log has a leader, a majority has left the members' previous log, which can order no further guess.
	for !log.Status().HasLeader {
		if !sleep.For(ctx, pollEvery) {
			return nil, ctx.Err()
		}
	}
	if err := n.submitReports(ctx, log, account); err != nil {
		return nil, err
	}

	// The card and the reset are for servers that have missed them.
	own, err := n.ledger.Parts(account, protocol.KindCard, protocol.KindReset)
	if err != nil {
		return nil, err
	}
	if g != nil {
		own.Guesses = append(slices.Clip(own.Guesses), *g)
	}
	return own.Guesses, log.Propose(ctx, protocol.Encode(own))
}

// submitReports adds what a quorum of the other servers knows about an account to the log, unless this server knows
// it too. Reports need no verification here, because each ledger verifies the entries.
func (n *Node) submitReports(ctx context.Context, log *dailyLog, account protocol.AccountID) error {
	reports, err := n.readQuorum(ctx, log, account)
	if err != nil {
		return err
	}

	for _, report := range reports {
		if n.ledger.Covers(report) {
			continue
		}
		if err := log.Propose(ctx, protocol.Encode(report)); err != nil {
			return err
		}
	}
	return nil
}

// readQuorum asks each other member once, and returns their reports if they form a quorum with this server; see
// [isQuorum].
func (n *Node) readQuorum(ctx context.Context, log *dailyLog, account protocol.AccountID) ([]*protocol.PutBatch, error) {
	type result struct {
		server protocol.ServerID
		report *protocol.PutBatch
		err    error
	}
	results := make(chan result, len(log.clients))
	for id, client := range log.clients {
		go func() {
			// Canceling the request to a slower server would close its connection.
			report, err := readReport(context.WithoutCancel(ctx), client, n.addressOf(id), account)
			results <- result{id, report, err}
		}()
	}

	var reports []*protocol.PutBatch
	responded := []protocol.ServerID{n.id}
	hasQuorum := func() bool { return isQuorum(responded, log.members, n.ledger.Placement(account)) }
	var late <-chan time.Time
	for range log.clients {
		if late == nil && hasQuorum() {
			late = time.After(stragglerWait)
		}
		select {
		case a := <-results:
			if a.err == nil {
				responded = append(responded, a.server)
				reports = append(reports, a.report)
			}
		case <-late:
			return reports, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}

	if !hasQuorum() {
		sleep.For(ctx, quorumRetryDelay)
		return nil, errors.New("too few servers are online")
	}
	return reports, nil
}

const (
	// stragglerWait is how long a quorum waits for the other members. One of them may know guesses that the quorum
	// does not, because it alone has applied the last entries of a log, or because another was restored from an old disk.
	stragglerWait = time.Second

	// quorumRetryDelay is the pause between two attempts to reach a quorum.
	quorumRetryDelay = 500 * time.Millisecond
)

// isQuorum reports whether the members that have answered know every guess that has tested a password. They must be a
// majority, and must leave out fewer of the record's servers than the threshold. Former servers cannot be asked, so
// all remaining ones are enough, too: they are then too few to test another password.
func isQuorum(responded, members []protocol.ServerID, record ledger.Placement) bool {
	absent, absentMembers := 0, 0
	for _, holder := range record.Servers {
		if holder == (protocol.ServerID{}) || slices.Contains(responded, holder) {
			continue
		}
		absent++
		if slices.Contains(members, holder) {
			absentMembers++
		}
	}
	return 2*len(responded) > len(members) && (absent < record.Threshold || absentMembers == 0)
}

// readReport returns a log entry with the card, the reset and the guesses that the server at address claims to have
// for an account. The entry is empty if the server does not know the account.
func readReport(
	ctx context.Context, client *http.Client, address string, account protocol.AccountID,
) (*protocol.PutBatch, error) {
	var contents protocol.ReadResponse
	err := protocol.Call(ctx, client, address, protocol.PathRead, &protocol.ReadRequest{Account: account}, &contents)
	if refusal, ok := errors.AsType[*protocol.Refusal](err); ok && refusal.Reason == protocol.Unknown {
		return new(protocol.PutBatch), nil
	}
	if err != nil {
		return nil, err
	}

	report := &protocol.PutBatch{Owner: contents.Owner, Guesses: contents.State.Guesses}
	for _, part := range contents.Parts {
		if part.Kind == protocol.KindCard || part.Kind == protocol.KindReset {
			report.Parts = append(report.Parts, part)
		}
	}
	if report.Owner.AccountID() != account || len(protocol.Encode(report)) > raftstore.MaxCommand {
		return nil, errors.New("the server's report is invalid")
	}
	return report, nil
}

// maxPeerConnections limits the connections over which a server reads accounts from another one.
const maxPeerConnections = 4

// newClients returns a client for each member other than this server. They keep their connections, because a handshake
// costs far more than reading an account.
func (n *Node) newClients(members []protocol.ServerID) map[protocol.ServerID]*http.Client {
	clients := make(map[protocol.ServerID]*http.Client)
	for _, id := range members {
		if id == n.id {
			continue
		}
		clients[id] = &http.Client{Timeout: orderTimeout, Transport: &http.Transport{
			TLSClientConfig:     protocol.ServerTLS(&id),
			TLSHandshakeTimeout: orderTimeout,
			MaxConnsPerHost:     maxPeerConnections,
			MaxIdleConnsPerHost: maxPeerConnections,
			IdleConnTimeout:     time.Minute,
		}}
	}
	return clients
}
