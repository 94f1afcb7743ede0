package node

import (
	"cmp"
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
	forward := func(ctx context.Context, to route) (*protocol.Counted, error) {
		return p.node.forwardTo(ctx, to, g)
	}
	return p.collect(ctx, servers, forward, enough)
}

// read is like [peers.Forward], but gives the servers no guess to count.
func (p *peers) read(
	ctx context.Context, servers []protocol.ServerID, account protocol.AccountID, enough func([]ledger.Report) bool,
) []ledger.Report {
	read := func(ctx context.Context, from route) (*protocol.Counted, error) {
		return p.node.readFrom(ctx, from, account)
	}
	return p.collect(ctx, servers, read, enough)
}

// route is a way to reach a member.
type route struct {
	server   protocol.ServerID
	fallback string // the address to use; "": the stored one
}

// collect asks all servers concurrently. It returns their reports once these are enough, or all servers have answered
// or failed, or ctx is done.
//
// A stored address may be a malicious friend's relay that passes gossip, but drops or delays these requests. If the
// stored addresses yield too little or are slow, collect therefore asks the servers at their other addresses as well.
func (p *peers) collect(
	ctx context.Context, servers []protocol.ServerID,
	ask func(context.Context, route) (*protocol.Counted, error), enough func([]ledger.Report) bool,
) (reports []ledger.Report) {
	// Drop the requests that are still waiting for a slot when this returns.
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	results := make(chan listResult)
	running := 0
	start := func(to route) {
		running++
		go p.askFor(ctx, to, servers, ask, results)
	}
	fallBack := sync.OnceFunc(func() {
		for _, to := range p.node.fallbacks(servers) {
			start(to)
		}
	})

	for _, server := range servers {
		start(route{server: server})
	}
	slow := time.After(friends.FallbackDelay)
	for running > 0 {
		select {
		case result := <-results:
			running--
			if result.err == nil {
				reports = append(reports, ledger.Report{Server: result.server, Scope: result.list.Scope, Guesses: result.list.Guesses})
			}
			if enough(reports) {
				p.node.keepRoute(result.route)
				return reports
			}
			if running == 0 {
				fallBack()
			}
		case <-slow:
			fallBack()
		case <-ctx.Done():
			return reports
		}
	}
	return reports
}

// listResult is the outcome of one request for a member's list.
type listResult struct {
	route
	list *protocol.Counted
	err  error
}

// askFor waits for a slot, calls ask and delivers the result, unless ctx is done first.
func (p *peers) askFor(
	ctx context.Context, to route, members []protocol.ServerID,
	ask func(context.Context, route) (*protocol.Counted, error), results chan<- listResult,
) {
	// Anybody can resend a counted guess, and a flood of them must not build a queue for a server's connections.
	slots := p.node.clients.get(to.server, members).slots.of(p.request)
	if !acquire(ctx, slots) {
		return
	}
	defer func() { <-slots }()

	// Canceling the request to a slower server would close its connection.
	askCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), friends.Timeout)
	defer cancel()
	list, err := ask(askCtx, to)

	select {
	case results <- listResult{to, list, err}:
	case <-ctx.Done():
	}
}

// fallbacks returns the routes to other servers that do not use their stored addresses.
func (n *Node) fallbacks(servers []protocol.ServerID) (all []route) {
	for _, server := range servers {
		if server == n.id {
			continue
		}
		for _, address := range n.vault.Load().Fallbacks(server) {
			all = append(all, route{server, address})
		}
	}
	return all
}

// keepRoute stores the address of a fallback that has completed a quorum, so that later readings and the log use it.
func (n *Node) keepRoute(to route) {
	if to.fallback != "" {
		n.vault.Load().SetWorking(to.server, to.fallback)
	}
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
func (n *Node) forwardTo(ctx context.Context, to route, g *protocol.Guess) (*protocol.Counted, error) {
	if to.server == n.id {
		return n.ledger.List(g.Account)
	}

	list := new(protocol.Counted)
	if err := n.call(ctx, to, protocol.PathCount, g, list); err != nil {
		// The server may have newer parts, or a full disk. If it runs 1.0.0-rc.3, it counts only what clients and the
		// log give it.
		return n.readFrom(ctx, to, g.Account)
	}
	return list, n.ledger.Merge(g.Account, list.Guesses)
}

// readFrom returns a member's list. Like [Node.forwardTo], it counts the guesses in it, and it also stores any newer
// parts.
func (n *Node) readFrom(ctx context.Context, from route, account protocol.AccountID) (*protocol.Counted, error) {
	if from.server == n.id {
		return n.ledger.List(account)
	}

	var contents protocol.ReadResponse
	if err := n.call(ctx, from, protocol.PathRead, &protocol.ReadRequest{Account: account}, &contents); err != nil {
		return nil, err
	}
	if contents.Owner.AccountID() != account {
		return nil, errors.New("the server has returned another account")
	}

	list := &protocol.Counted{Scope: contents.State.Numbers.Scope(), Guesses: contents.State.Guesses}
	return list, n.applyBatches(&protocol.PutBatch{Owner: contents.Owner, Parts: contents.Parts, Guesses: list.Guesses})
}

// call sends one request to another member.
func (n *Node) call(ctx context.Context, to route, path string, request, response any) error {
	_, members := n.members()
	address := cmp.Or(to.fallback, n.addressOf(to.server))
	return protocol.Call(ctx, n.clients.get(to.server, members).Client, address, path, request, response)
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
