package node

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"coffer/vault/internal/friends"
	"coffer/vault/internal/ledger"
	"coffer/vault/protocol"
)

// peers asks the members for their lists on behalf of one client's request. It implements [ledger.Peers].
type peers struct {
	node    *Node
	request *http.Request
}

// Members implements [ledger.Peers].
func (p *peers) Members() (int, []protocol.ServerID) { return p.node.members() }

// Forward implements [ledger.Peers].
func (p *peers) Forward(
	ctx context.Context, servers []protocol.ServerID, g *protocol.Guess, enough func([]ledger.Report) bool,
) []ledger.Report {
	forward := func(ctx context.Context, to protocol.ServerID) (*protocol.Counted, error) {
		return p.node.forwardTo(ctx, to, g)
	}
	return p.collect(ctx, servers, forward, enough)
}

// read is like [peers.Forward], but gives the servers no guess to count.
func (p *peers) read(
	ctx context.Context, servers []protocol.ServerID, account protocol.AccountID, enough func([]ledger.Report) bool,
) []ledger.Report {
	read := func(ctx context.Context, from protocol.ServerID) (*protocol.Counted, error) {
		return p.node.readFrom(ctx, from, account)
	}
	return p.collect(ctx, servers, read, enough)
}

// collect asks all servers concurrently. It returns their reports once these are enough, or all servers have answered
// or failed, or ctx is done.
func (p *peers) collect(
	ctx context.Context, servers []protocol.ServerID,
	ask func(context.Context, protocol.ServerID) (*protocol.Counted, error), enough func([]ledger.Report) bool,
) (reports []ledger.Report) {
	// Drop the requests that are still waiting for a slot when this returns.
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	results := make(chan *ledger.Report, len(servers))
	for _, server := range servers {
		// Anybody can resend a counted guess, and a flood of them must not build a queue for a server's connections.
		slots := p.node.clients.get(server, servers).slots.of(p.request)
		go func() {
			if !acquire(ctx, slots) {
				return
			}
			defer func() { <-slots }()

			// Canceling the request to a slower server would close its connection.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), friends.Timeout)
			defer cancel()
			list, err := ask(ctx, server)
			if err != nil {
				results <- nil
				return
			}
			results <- &ledger.Report{Server: server, Scope: list.Scope, Guesses: list.Guesses}
		}()
	}

	for range servers {
		select {
		case report := <-results:
			if report != nil {
				reports = append(reports, *report)
			}
			if enough(reports) {
				return reports
			}
		case <-ctx.Done():
			return reports
		}
	}
	return reports
}

// acquire takes a slot of a semaphore. It returns false if none is free, and ctx is done before one becomes free.
func acquire(ctx context.Context, slots chan<- struct{}) bool {
	select {
	case slots <- struct{}{}:
		return true
	default:
	}

	select {
	case slots <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// forwardTo asks a member to count g, and returns its list. This server counts the guesses in that list as well, so
// that a spent account loses its keys everywhere.
func (n *Node) forwardTo(ctx context.Context, server protocol.ServerID, g *protocol.Guess) (*protocol.Counted, error) {
	if server == n.id {
		return n.ledger.List(g.Account)
	}

	list := new(protocol.Counted)
	if err := n.call(ctx, server, protocol.PathCount, g, list); err != nil {
		// The server may have newer parts, or a full disk. If it runs 1.0.0-rc.3, it counts only what clients and the
		// log give it.
		return n.readFrom(ctx, server, g.Account)
	}
	return list, n.ledger.Merge(g.Account, list.Guesses)
}

// readFrom returns a member's list. Like [Node.forwardTo], it counts the guesses in it, and it also stores any newer
// parts.
func (n *Node) readFrom(ctx context.Context, server protocol.ServerID, account protocol.AccountID) (*protocol.Counted, error) {
	if server == n.id {
		return n.ledger.List(account)
	}

	var contents protocol.ReadResponse
	if err := n.call(ctx, server, protocol.PathRead, &protocol.ReadRequest{Account: account}, &contents); err != nil {
		return nil, err
	}
	if contents.Owner.AccountID() != account {
		return nil, errors.New("the server has returned another account")
	}

	list := &protocol.Counted{Scope: contents.State.Numbers.Scope(), Guesses: contents.State.Guesses}
	return list, n.applyBatches(&protocol.PutBatch{Owner: contents.Owner, Parts: contents.Parts, Guesses: list.Guesses})
}

// call sends one request to another member.
func (n *Node) call(ctx context.Context, server protocol.ServerID, path string, request, response any) error {
	_, members := n.members()
	return protocol.Call(ctx, n.clients.get(server, members).Client, n.addressOf(server), path, request, response)
}

// maxPeerConnections limits the connections over which a server reads lists from another one.
const maxPeerConnections = 4

// peerClients keeps the connections to the other members, because a handshake costs far more than reading a list.
type peerClients struct {
	mu  sync.Mutex
	all map[protocol.ServerID]*peerClient
}

// peerClient sends requests to one member.
type peerClient struct {
	*http.Client
	slots *networkSlots // for requests on behalf of clients; each member has its own, so that a slow one delays no other
}

// get returns the client for a server. Before it adds one, it drops the clients of servers that are no longer members.
func (c *peerClients) get(server protocol.ServerID, members []protocol.ServerID) *peerClient {
	c.mu.Lock()
	defer c.mu.Unlock()
	if client := c.all[server]; client != nil {
		return client
	}

	for id, client := range c.all {
		if !slices.Contains(members, id) {
			client.CloseIdleConnections()
			delete(c.all, id)
		}
	}
	client := &http.Client{
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext:         (&net.Dialer{Timeout: friends.Timeout}).DialContext,
			TLSClientConfig:     protocol.ServerTLS(&server),
			TLSHandshakeTimeout: friends.Timeout,
			MaxConnsPerHost:     maxPeerConnections,
			MaxIdleConnsPerHost: maxPeerConnections,
			IdleConnTimeout:     time.Minute,
		},
	}
	c.all[server] = &peerClient{Client: client, slots: newNetworkSlots()}
	return c.all[server]
}

// closeIdle closes all connections that are not in use.
func (c *peerClients) closeIdle() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, client := range c.all {
		client.CloseIdleConnections()
	}
}
