package friends

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"math"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/internal/env"
	"coffer/vault/protocol"
)

// Timeout applies to connecting and to requests that do not wait for Raft. It allows for satellite links, which need
// three seconds. It is a variable for tests.
var Timeout = 5 * time.Second

const (
	// headStart is how long the last working addresses are tried before any others.
	headStart = 300 * time.Millisecond
	// retryLimit is how long each exchange spends trying the advertised address of a server that is already known at
	// another one.
	retryLimit = time.Second
	// FallbackDelay is how long a request waits at a server's stored address before it is sent to the others as well.
	FallbackDelay = 2 * time.Second
	// maxPages is enough for all items that the limits permit.
	maxPages = 400
)

// Caller is the machine that contacts servers.
type Caller struct {
	// Set by a client:
	Keys []protocol.PublicKey // its owner keys; it also contacts their servers

	// Set by a server:
	Certificate *tls.Certificate
	Self        protocol.ServerID
	Port        uint16
}

// Peer is a server at an address. If ID is zero, the first request accepts any server, and sets ID.
type Peer struct {
	ID      protocol.ServerID
	Address string
	Status  protocol.Status

	fallbacks   []string         // other addresses that may lead to the server; set by [Vault.Pull]
	certificate *tls.Certificate // of the caller, if it is a server
	port        uint16           // at which this caller listens
	knownItems  map[string]bool  // the [itemID] of each item that it has, and the [membershipID] of each membership
	wasFull     bool             // one of its pages of gossip may not have been on its disk
}

// Call sends one request over a new connection. Account reads and gossip requests time out after [Timeout]. Other
// requests get three times as long, so that the client does not give up while the server is still waiting for Raft.
//
// p.Address may be a malicious friend's relay that drops or delays the requests that matter. If the request fails there
// or takes [FallbackDelay], a peer from [Vault.Pull] therefore repeats it at the server's other addresses, and uses the
// first conclusive answer. If there is none, the error is that of p.Address.
func (p *Peer) Call(ctx context.Context, path string, request, response any) error {
	send := p.send
	if len(p.fallbacks) > 0 {
		send = p.sendWithFallbacks
	}

	answer, err := send(ctx, path, protocol.Encode(request))
	if err != nil {
		return err
	}
	return protocol.Decode(answer, response)
}

// sendWithFallbacks is [Peer.send] for a peer with fallbacks. Repeating a request is harmless, because all are idempotent.
func (p *Peer) sendWithFallbacks(ctx context.Context, path string, request []byte) (_ []byte, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	type result struct {
		address string
		answer  []byte
		err     error
	}
	results := make(chan result, 1+len(p.fallbacks))
	running := 0
	start := func(addresses ...string) {
		for _, address := range addresses {
			running++
			at := &Peer{ID: p.ID, Address: address, certificate: p.certificate}
			go func() {
				answer, err := at.send(ctx, path, request)
				results <- result{address, answer, err}
			}()
		}
	}
	fallBack := sync.OnceFunc(func() { start(p.fallbacks...) })

	start(p.Address)
	slow := time.After(FallbackDelay)
	for running > 0 {
		select {
		case r := <-results:
			running--
			if isConclusive(r.err) {
				return r.answer, r.err
			}
			if r.address == p.Address {
				err = r.err
				fallBack()
			}
		case <-slow:
			fallBack()
		}
	}
	return nil, err
}

// isConclusive reports whether a request that has ended with err would end the same way on any route. A relay can provoke a
// server's genuine [protocol.Unavailable] or [protocol.Busy] by closing its half of the connection.
func isConclusive(err error) bool {
	refusal, refused := errors.AsType[*protocol.Refusal](err)
	if !refused {
		return err == nil
	}
	return *refusal == protocol.DailyLimit || (refusal.Reason != protocol.Unavailable && refusal.Reason != protocol.Busy)
}

// send sends an encoded request to p.Address, and returns the encoded answer.
func (p *Peer) send(ctx context.Context, path string, request []byte) ([]byte, error) {
	limit := 3 * Timeout
	if path == protocol.PathRead || path == protocol.PathGossip {
		limit = Timeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	conn, err := p.dial(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	// The HTTP client uses only the connection from dial, which has checked the key of the server.
	client := &http.Client{
		Transport: &http.Transport{
			DisableKeepAlives: true,
			DialTLSContext:    func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return protocol.Send(ctx, client, p.Address, path, request)
}

// dial opens a TLS connection and verifies that the server's key matches p.ID. If p.ID is zero, dial accepts any
// server and stores that server's ID in p.ID.
func (p *Peer) dial(ctx context.Context) (net.Conn, error) {
	host, err := protocol.HostPort(p.Address)
	if err != nil {
		return nil, err
	}

	isUnknown := p.ID == protocol.ServerID{}
	config := protocol.ServerTLS(&p.ID)
	if isUnknown {
		config = protocol.ServerTLS(nil)
	}
	if p.certificate != nil {
		config.Certificates = []tls.Certificate{*p.certificate}
	}

	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	conn, err := p.connect(ctx, host, config)
	if err != nil {
		return nil, err
	}

	if isUnknown {
		certificate := conn.(*tls.Conn).ConnectionState().PeerCertificates[0]
		p.ID = protocol.KeyHash(certificate.RawSubjectPublicKeyInfo)
	}
	return conn, nil
}

// Env is the network of a simulated client. See [env.As].
type Env interface {
	// DialServer returns a [tls.Conn] after its handshake.
	DialServer(ctx context.Context, host string, config *tls.Config) (net.Conn, error)
}

// connect opens a TLS connection to host. In simulation tests, clients use the simulated network, while servers still
// use the real one.
func (p *Peer) connect(ctx context.Context, host string, config *tls.Config) (net.Conn, error) {
	isClient := p.certificate == nil
	if e, simulated := env.As[Env](); simulated && isClient {
		return e.DialServer(ctx, host, config)
	}
	return (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", host)
}

// ReadGossip calls f with each page of the server's gossip, until f returns false. Nothing is verified.
func (p *Peer) ReadGossip(ctx context.Context, f func(*protocol.GossipResponse) bool) error {
	ctx, cancel := context.WithTimeout(ctx, 6*Timeout)
	defer cancel()

	for i := range uint32(maxPages) {
		request := &protocol.GossipRequest{Skip: i * protocol.MaxItems, Port: p.port}
		var page protocol.GossipResponse
		if err := p.Call(ctx, protocol.PathGossip, request, &page); err != nil {
			return err
		}

		p.Status = page.Status
		p.wasFull = p.wasFull || page.Status.Full
		wantsMore := f(&page)
		if !wantsMore || len(page.Items) < protocol.MaxItems {
			break
		}
	}
	return nil
}

// timedOut maps each address that timed out to the time of the failure.
var timedOut sync.Map

// timedOutRecently reports whether an address timed out within the last minute. If the recorded timeout is older than
// that, timedOutRecently forgets it.
func timedOutRecently(address string) bool {
	since, ok := timedOut.Load(address)
	if ok && time.Since(since.(time.Time)) > time.Minute {
		timedOut.Delete(address)
		return false
	}
	return ok
}

// Pull finds the vault's servers, merges their membership updates into v and returns the servers that responded. Once a
// majority has responded, it stops waiting for addresses that timed out in the last minute. A dead server therefore
// delays a command only once.
func (v *Vault) Pull(ctx context.Context, caller Caller) map[protocol.ServerID]*Peer {
	s := &serverSearch{
		vault:      v,
		caller:     caller,
		peers:      make(map[protocol.ServerID]*Peer),
		tried:      make(map[string]bool),
		running:    make(map[string]bool),
		results:    make(chan attempt),
		discovered: make(chan []string, 1),
	}
	ctx, cancel := context.WithCancel(ctx)
	s.run(ctx)

	// Nothing may change the vault after Pull has returned.
	cancel()
	for range len(s.running) {
		<-s.results
	}

	for id, peer := range s.peers {
		peer.fallbacks = v.fallbacks(id, caller.Certificate == nil)
	}
	return s.peers
}

// serverSearch is the state of one [Vault.Pull].
type serverSearch struct {
	vault  *Vault
	caller Caller
	peers  map[protocol.ServerID]*Peer // that have answered

	tried   map[string]bool // addresses
	running map[string]bool // addresses whose attempts have no result yet
	results chan attempt
	tryAll  bool // the search uses all known addresses, not only the best ones

	broadcastSent bool
	discovering   bool // the broadcast has no result yet
	discovered    chan []string
}

// attempt is the result of gossip with one address.
type attempt struct {
	peer       *Peer
	advertised []string // the addresses that the server advertised
	preferred  string   // the address to keep
	err        error
}

// run searches until all servers have responded or waiting is no longer worthwhile. It first tries each server's last
// working address. Once those attempts have finished or the headStart delay has passed, it tries all known addresses.
func (s *serverSearch) run(ctx context.Context) {
	best, _ := s.vault.candidateAddresses(s.caller.Keys)
	s.contact(ctx, best)
	headStartOver := time.After(headStart)

	var giveUp <-chan time.Time
	for {
		missing, majority := s.vault.countMissing(s.caller, s.peers)
		if missing == 0 {
			return
		}

		// Every response may bring new addresses, so a wide search checks for them each time.
		if s.tryAll || len(s.running) == 0 {
			s.widen(ctx)
		}

		// If only addresses that recently timed out remain, wait briefly instead of for the full timeout.
		switch {
		case s.worthWaiting(majority):
			giveUp = nil
		case len(s.running) == 0:
			return
		case giveUp == nil:
			giveUp = time.After(headStart)
		}

		select {
		case result := <-s.results:
			s.record(result)
		case addresses := <-s.discovered:
			s.discovering = false
			s.contact(ctx, addresses)
		case <-headStartOver:
			s.tryAll = true
		case <-giveUp:
			return
		}
	}
}

// contact starts a gossip exchange with each address not yet tried, delivering results to s.results. The total is
// capped, because every response can supply more addresses.
func (s *serverSearch) contact(ctx context.Context, addresses []string) {
	for _, address := range addresses {
		if s.tried[address] || len(s.tried) >= 10*protocol.MaxAddresses {
			continue
		}
		s.tried[address] = true
		s.running[address] = true

		peer := &Peer{Address: address, certificate: s.caller.Certificate, port: s.caller.Port, knownItems: make(map[string]bool)}
		go func() {
			advertised, err := s.vault.pullFrom(ctx, peer)
			preferred := s.vault.preferredAddress(ctx, *peer, advertised)
			s.results <- attempt{peer: peer, advertised: advertised, preferred: preferred, err: err}
		}()
	}
}

// widen extends the search for servers to all known addresses. If any of them is a private IP address, it also sends
// a discovery broadcast, at most once per search.
func (s *serverSearch) widen(ctx context.Context) {
	s.tryAll = true
	_, all := s.vault.candidateAddresses(s.caller.Keys)
	s.contact(ctx, all)

	if !s.broadcastSent && slices.ContainsFunc(all, InHomeNetwork) {
		s.broadcastSent = true
		s.discovering = true
		go func() { s.discovered <- Discover(ctx) }()
	}
}

// worthWaiting reports whether the search may still find a server. Once a majority has responded, addresses that
// recently timed out are disregarded.
func (s *serverSearch) worthWaiting(majority bool) bool {
	if s.discovering || !s.tryAll {
		return true
	}
	for address := range s.running {
		if !majority || !timedOutRecently(address) {
			return true
		}
	}
	return false
}

// record handles the result of contacting one address. If the attempt found another of the vault's servers, it adds
// that server to the search results.
func (s *serverSearch) record(result attempt) {
	peer := result.peer
	delete(s.running, peer.Address)
	if result.err != nil || s.peers[peer.ID] != nil || peer.ID == s.caller.Self {
		return
	}

	peer.Address = result.preferred
	if s.vault.recordAddress(peer, result.advertised) {
		s.peers[peer.ID] = peer
	}
}

// preferredAddress chooses which address to remember for the server p. It prefers the address that the server
// advertises, advertised[0], and then the stored one, if they work. The last resort is p.Address. That could be a
// hostile member's relay, which should stay off recovery cards.
func (v *Vault) preferredAddress(ctx context.Context, p Peer, advertised []string) string {
	reached, stored := p.Address, v.storedAddress(p.ID)
	if len(advertised) == 0 || advertised[0] == reached {
		return reached
	}

	// A public host name that failed before may work now, for example after a dynamic DNS update.
	limit := Timeout
	if reached == stored {
		limit = retryLimit
	}

	// Skip the advertised address if it is private and the address we reached is public or already stored.
	named := advertised[0]
	onlyAtHome := IsPrivate(named) && (reached == stored || !IsPrivate(reached))
	if !onlyAtHome && p.answersAt(ctx, named, limit) {
		return named
	}

	// A relay can hold a connection while the server restarts, and so be the only address that seems to work.
	if reached != stored && p.answersAt(ctx, stored, retryLimit) {
		return stored
	}
	return reached
}

// answersAt reports whether the server completes a handshake at address within the time limit.
func (p *Peer) answersAt(ctx context.Context, address string, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	there := &Peer{ID: p.ID, Address: address, certificate: p.certificate}
	return there.Identify(ctx) == nil
}

// storedAddress returns the last working address of a server, or "".
func (v *Vault) storedAddress(id protocol.ServerID) (address string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, owner := range v.owners(id) {
		address = cmp.Or(address, v.state.Book.Working[owner])
	}
	return address
}

// pullFrom merges one server's gossip into v, records in p which items the server has, and returns the addresses it
// advertised.
func (v *Vault) pullFrom(ctx context.Context, p *Peer) (advertised []string, err error) {
	err = p.ReadGossip(ctx, func(page *protocol.GossipResponse) bool {
		// Add needs the time only to find expired invitations.
		v.Add(time.Time{}, AcceptExpired, page.Items...)
		p.markKnown(page.Items)
		advertised = page.Addresses

		// With equal sums, the server has all our items, and the other pages are not needed. Read the items before the
		// sum, because gossip with other servers may add items meanwhile.
		own := v.Items()
		hasSameItems := page.Sum != [32]byte{} && page.Sum == v.Sum()
		if hasSameItems {
			p.markKnown(own)
		}
		return !hasSameItems
	})

	// Remember timeouts for [serverSearch.worthWaiting], unless the search itself was canceled.
	netErr, isNetErr := errors.AsType[net.Error](err)
	switch {
	case err == nil:
		timedOut.Delete(p.Address)
	case isNetErr && netErr.Timeout() && ctx.Err() == nil:
		timedOut.LoadOrStore(p.Address, time.Now())
	}
	return advertised, err
}

// markKnown records that the server has these items.
func (p *Peer) markKnown(items []protocol.Item) {
	for _, item := range items {
		p.knownItems[itemID(item)] = true
		if item.Membership != nil {
			p.knownItems[membershipID(&item.Membership.Membership)] = true
		}
	}
}

// HasStoredServers reports whether the server showed, during the [Vault.Pull] that returned it, that it had v's current
// set of servers on its disk. pushed is the result of [Vault.ServerItems] before the preceding [Vault.Push].
//
// A malicious friend can show every pull a new choice, which the other servers cannot have yet. A choice that was not
// pushed therefore disqualifies only the server that it names.
func (p *Peer) HasStoredServers(v *Vault, pushed []string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	membership := v.membership()
	for _, friend := range membership.Friends {
		choice := v.server(friend.Key)
		if choice == nil {
			continue
		}

		id := itemID(protocol.Item{Server: choice})
		wasPushed := slices.Contains(pushed, id)
		if (wasPushed && !p.knownItems[id]) || (!wasPushed && choice.ID() == p.ID) {
			return false
		}
	}
	return p.Status.Membership == membership.Number && p.knownItems[membershipID(membership)] && !p.wasFull
}

// membershipID identifies a membership regardless of its votes, which differ between machines.
func membershipID(m *protocol.Membership) string {
	return itemID(protocol.Item{Membership: &protocol.SignedMembership{Membership: *m}})
}

// itemID returns a short hash that identifies an item.
func itemID(i protocol.Item) string {
	hash := protocol.KeyHash(protocol.Encode(&i))
	return string(hash[:16])
}

// Sum returns a hash with which two machines can tell that they have the same items. It ignores item order and past
// memberships, which differ between machines.
func (v *Vault) Sum() [32]byte {
	current := v.Membership()
	var ids []string
	for _, i := range v.Items() {
		if i.Membership == nil || i.Membership.Membership.Number > current.Number {
			ids = append(ids, itemID(i))
		}
	}

	slices.Sort(ids)
	return sha256.Sum256(append(protocol.Encode(current), strings.Join(ids, "")...))
}

// recordAddress saves the server's working address and its advertised addresses in the address book. The book is
// indexed by owner, so recordAddress returns false if the server has no known owner.
func (v *Vault) recordAddress(p *Peer, advertised []string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	owners := v.owners(p.ID)
	for _, key := range owners {
		set(&v.state.Book.Working, key, p.Address)
		set(&v.state.Book.Advertised, key, validAddresses(protocol.MaxAddresses, advertised...))
	}
	return len(owners) > 0
}

// countMissing returns how many of the servers being searched for are not yet in peers. It also reports whether a
// majority of the members' servers have been reached.
func (v *Vault) countMissing(c Caller, peers map[protocol.ServerID]*Peer) (missing int, majority bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	isReached := func(owner protocol.PublicKey) bool {
		server := v.server(owner)
		return server != nil && (peers[server.ID()] != nil || server.ID() == c.Self)
	}

	friends := v.membership().Friends
	for _, friend := range friends {
		if !isReached(friend.Key) {
			missing++
		}
	}
	majority = 2*missing < len(friends)

	// Also look for the caller's own server, even if its owner is not yet a friend. It does not count toward the
	// majority.
	for _, key := range c.Keys {
		if v.server(key) != nil && !isReached(key) {
			missing++
		}
	}
	return missing, majority
}

// Push sends each peer the membership updates that it is missing, and returns how many peers are then up to date. A
// client passes its owner key to sign the requests, and addresses to send only to its own server. A server passes nil
// for both.
func (v *Vault) Push(
	ctx context.Context, peers map[protocol.ServerID]*Peer, owner ed25519.PrivateKey, addresses []string,
) (complete int) {
	// Bound the total time, since a hostile server can claim to have nothing and respond slowly.
	ctx, cancel := context.WithTimeout(ctx, 6*Timeout)
	defer cancel()

	items := v.Items()
	var ownServer protocol.ServerID
	if owner != nil {
		ownServer, _ = v.Server(protocol.Public(owner))
	}

	errs := make(chan error)
	for _, peer := range peers {
		go func() {
			missing := peer.missingItems(items)
			switch {
			case peer.ID == ownServer:
				errs <- peer.push(ctx, missing, owner, addresses)
			case len(missing) > 0:
				errs <- peer.push(ctx, missing, owner, nil)
			default:
				errs <- nil
			}
		}()
	}

	for range peers {
		if <-errs == nil {
			complete++
		}
	}
	return complete
}

// missingItems returns those of the given gossip items that the server is missing. It omits memberships that are no newer
// than the server's current membership.
func (p *Peer) missingItems(items []protocol.Item) []protocol.Item {
	return slices.DeleteFunc(slices.Clone(items), func(item protocol.Item) bool {
		isOutdated := item.Membership != nil && item.Membership.Membership.Number <= p.Status.Membership
		return isOutdated || p.knownItems[itemID(item)]
	})
}

// push sends gossip items and addresses to the server, one page of items per request. It sends at least one request,
// even if there are no items. The requests are signed with the owner key unless it is nil.
func (p *Peer) push(ctx context.Context, items []protocol.Item, owner ed25519.PrivateKey, addresses []string) error {
	for {
		page := items[:min(len(items), protocol.MaxItems)]

		// Skip is so large that the answer contains no items.
		request := &protocol.GossipRequest{Items: page, Skip: math.MaxUint32, Port: p.port, Addresses: addresses}
		if owner != nil {
			request.Sign(owner, p.ID)
		}
		if err := p.Call(ctx, protocol.PathGossip, request, new(protocol.GossipResponse)); err != nil {
			return err
		}

		items = items[len(page):]
		if len(items) == 0 {
			return nil
		}
	}
}

// HandleGossip merges the membership updates and addresses in an incoming request into v. It reports whether v changed
// and whether the sender is another member's server.
//
// The last three arguments are this server's ID, the sender's ID (zero if it has no TLS key), and the sender's IP
// address.
func (v *Vault) HandleGossip(
	now time.Time, request *protocol.GossipRequest, self, caller protocol.ServerID, from netip.Addr,
) (changed, member bool) {
	sender := request.Sender(self)
	items := request.Items[:min(len(request.Items), protocol.MaxItems)]
	acceptExpired := v.Membership().Has(sender)
	changed = v.Add(now, acceptExpired, items...)

	v.mu.Lock()
	defer v.mu.Unlock()
	book := &v.state.Book

	// Only the owner of this server can give it addresses.
	if slices.Contains(v.owners(self), sender) && book.addFromOwner(request.Addresses) {
		changed = true
	}

	// Only servers send a port. Combined with the source IP, it hints at where that server can be reached.
	if caller == self || request.Port == 0 {
		return changed, false
	}
	address := FormatAddress(from, request.Port)
	for _, owner := range v.owners(caller) {
		if v.membership().Has(owner) {
			member = true
			changed = changed || book.Observed[owner] != address
		}
		set(&book.Observed, owner, address)
	}
	return changed, member
}
