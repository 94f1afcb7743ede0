package friends

import (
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

const (
	// Timeout limits connecting, and requests that do not wait for Raft. A satellite connection needs three seconds.
	Timeout = 5 * time.Second
	// headStart is how long the addresses that have worked last are tried alone.
	headStart = 300 * time.Millisecond
	// retryLimit is how long each exchange waits for the name of a server that is known at another address.
	retryLimit = time.Second
	// maxPages is enough for all items that the limits permit.
	maxPages = 400
)

// Caller is the machine that contacts servers.
type Caller struct {
	// For a laptop:
	Keys []protocol.PublicKey // its owner keys; it also contacts their servers

	// For a server:
	Certificate *tls.Certificate
	Self        protocol.ServerID
	Port        uint16
}

// Peer is a server at an address. If ID is zero, the first request accepts any server, and sets ID.
type Peer struct {
	ID      protocol.ServerID
	Address string
	Status  protocol.Status

	certificate *tls.Certificate // of the caller, if it is a server
	port        uint16           // at which this caller listens
	has         map[string]bool  // its items, encoded
}

// Call sends one request. It waits longer than a server waits for Raft.
func (p *Peer) Call(ctx context.Context, path string, request, answer any) error {
	limit := 3 * Timeout
	if path == protocol.PathRead || path == protocol.PathGossip {
		limit = Timeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conn, err := p.dial(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	t := &http.Transport{DisableKeepAlives: true, DialTLSContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil }}
	c := &http.Client{Transport: t, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	return protocol.Call(ctx, c, p.Address, path, request, answer)
}

func (p *Peer) dial(ctx context.Context) (net.Conn, error) {
	host, err := protocol.HostPort(p.Address)
	if err != nil {
		return nil, err
	}
	config, first := protocol.ServerTLS(&p.ID), p.ID == protocol.ServerID{}
	if first {
		config = protocol.ServerTLS(nil)
	}
	if p.certificate != nil {
		config.Certificates = []tls.Certificate{*p.certificate}
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	conn, err := p.connect(ctx, host, config)
	if err == nil && first {
		p.ID = protocol.KeyHash(conn.(*tls.Conn).ConnectionState().PeerCertificates[0].RawSubjectPublicKeyInfo)
	}
	return conn, err
}

// Env is the network of a simulated laptop. See [env.As].
type Env interface {
	// DialServer returns a [tls.Conn] after its handshake.
	DialServer(ctx context.Context, host string, config *tls.Config) (net.Conn, error)
}

func (p *Peer) connect(ctx context.Context, host string, config *tls.Config) (net.Conn, error) {
	isLaptop := p.certificate == nil
	if e, simulated := env.As[Env](); simulated && isLaptop {
		return e.DialServer(ctx, host, config)
	}
	return (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", host)
}

// ReadGossip calls f with each page of the server's gossip, until f returns false. Nothing is verified.
func (p *Peer) ReadGossip(ctx context.Context, f func(*protocol.GossipAnswer) bool) error {
	ctx, cancel := context.WithTimeout(ctx, 6*Timeout)
	defer cancel()
	for page := range uint32(maxPages) {
		var gossip protocol.GossipAnswer
		if err := p.Call(ctx, protocol.PathGossip, &protocol.GossipRequest{Skip: page * protocol.MaxItems, Port: p.port}, &gossip); err != nil {
			return err
		}
		if p.Status = gossip.Status; !f(&gossip) || len(gossip.Items) < protocol.MaxItems {
			break
		}
	}
	return nil
}

// silent contains the addresses that did not answer in time, with the time of the failure.
var silent sync.Map

func isSilent(address string) bool {
	since, ok := silent.Load(address)
	if ok && time.Since(since.(time.Time)) > time.Minute {
		silent.Delete(address)
		return false
	}
	return ok
}

// Pull looks for the servers at all known addresses, and adds their gossip. It returns the servers of the vault that
// have answered. When a majority has answered, it does not wait for addresses that were silent in the last minute. So a
// dead server delays a command only once.
func (v *Vault) Pull(ctx context.Context, c Caller) map[protocol.ServerID]*Peer {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		*Peer
		told []string
		best string // the address to keep
		err  error
	}
	results, local := make(chan result), make(chan []string, 1)
	running, tried := make(map[string]bool), make(map[string]bool)
	try := func(addresses []string) {
		for _, a := range addresses {
			if tried[a] || len(tried) >= 10*protocol.MaxAddresses {
				continue
			}
			tried[a], running[a] = true, true
			go func() {
				r := result{Peer: &Peer{Address: a, certificate: c.Certificate, port: c.Port, has: make(map[string]bool)}}
				r.told, r.err = v.pull(ctx, r.Peer)
				r.best = v.preferredAddress(ctx, *r.Peer, r.told)
				results <- r
			}()
		}
	}
	defer func() { // so that nothing changes the vault after Pull has returned
		cancel()
		for range len(running) {
			<-results
		}
	}()
	peers := make(map[protocol.ServerID]*Peer)
	best, _ := v.candidates(c.Keys)
	try(best)
	wider, wide, called, calling := time.After(headStart), false, false, false
	var giveUp <-chan time.Time
	for {
		missing, majority := v.missing(c, peers)
		if missing == 0 {
			return peers
		}
		if wide = wide || len(running) == 0; wide {
			_, all := v.candidates(c.Keys)
			try(all)
			if !called && slices.ContainsFunc(all, func(a string) bool { return ipOf(a).IsPrivate() }) {
				called, calling = true, true
				go func() { local <- discover(ctx) }()
			}
		}
		waits := calling || !wide
		for a := range running {
			waits = waits || !majority || !isSilent(a)
		}
		switch {
		case waits:
			giveUp = nil
		case len(running) == 0:
			return peers
		case giveUp == nil:
			giveUp = time.After(headStart)
		}
		select {
		case r := <-results:
			delete(running, r.Address)
			r.Address = r.best
			if r.err == nil && peers[r.ID] == nil && r.ID != c.Self && v.recordAddress(r.Peer, r.told) {
				peers[r.ID] = r.Peer
			}
		case found := <-local:
			calling = false
			try(found)
		case <-wider:
			wide = true
		case <-giveUp:
			return peers
		}
	}
}

// preferredAddress returns the address to keep for a server that has answered at p.Address, and has told these
// addresses. It tries the address that the server names for itself. Otherwise, a hostile friend could relay
// connections, and get his own addresses onto the cards.
func (v *Vault) preferredAddress(ctx context.Context, p Peer, told []string) string {
	reached := p.Address
	if len(told) == 0 {
		return reached
	}

	named := told[0]
	known := !v.isNewAddress(p.ID, reached)
	onlyAtHome := IsPrivate(named) && (known || !IsPrivate(reached))
	if named == reached || onlyAtHome {
		return reached
	}

	// A public name that has failed before may work now, for example after a delay of dynamic DNS.
	limit := Timeout
	if known {
		limit = retryLimit
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	p.Address = named
	conn, err := p.dial(ctx)
	if err != nil {
		return reached
	}
	conn.Close()
	return named
}

// isNewAddress reports whether [Vault.recordAddress] would store a new address for a server.
func (v *Vault) isNewAddress(id protocol.ServerID, address string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.ContainsFunc(v.owners(id), func(key protocol.PublicKey) bool { return v.facts.Book.Reached[key] != address })
}

// pull adds the gossip of one server, and returns its addresses.
func (v *Vault) pull(ctx context.Context, p *Peer) (told []string, err error) {
	err = p.ReadGossip(ctx, func(gossip *protocol.GossipAnswer) bool {
		v.Add(time.Time{}, true, gossip.Items...) // the time does not matter for late items
		for _, i := range gossip.Items {
			p.has[itemID(i)] = true
		}
		told = gossip.Addresses
		own := v.Items() // before the sum, because other servers may add items meanwhile
		if gossip.Sum == [32]byte{} || gossip.Sum != v.Sum() {
			return true
		}
		for _, i := range own {
			p.has[itemID(i)] = true
		}
		return false
	})
	var slow net.Error
	if errors.As(err, &slow) && slow.Timeout() && ctx.Err() == nil {
		silent.LoadOrStore(p.Address, time.Now())
	} else if err == nil {
		silent.Delete(p.Address)
	}
	return told, err
}

func itemID(i protocol.Item) string {
	hash := protocol.KeyHash(protocol.Encode(&i))
	return string(hash[:16])
}

// Sum returns a hash of the items. It ignores their order and old memberships, because they differ between machines.
func (v *Vault) Sum() [32]byte {
	present := v.Membership()
	var ids []string
	for _, i := range v.Items() {
		if i.Membership == nil || i.Membership.Membership.Number > present.Number {
			ids = append(ids, itemID(i))
		}
	}
	slices.Sort(ids)
	return sha256.Sum256(append(protocol.Encode(present), strings.Join(ids, "")...))
}

// recordAddress notes the address of a server, and reports whether a friend has chosen this server.
func (v *Vault) recordAddress(p *Peer, told []string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	owners := v.owners(p.ID)
	for _, key := range owners {
		set(&v.facts.Book.Reached, key, p.Address)
		set(&v.facts.Book.Told, key, validAddresses(protocol.MaxAddresses, told...))
	}
	return len(owners) > 0
}

// missing returns how many servers the caller has not reached yet, and whether it has reached those of most friends.
func (v *Vault) missing(c Caller, peers map[protocol.ServerID]*Peer) (n int, majority bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	lacks := func(key protocol.PublicKey) bool {
		s := v.server(key)
		return s == nil || peers[s.ID()] == nil && s.ID() != c.Self
	}
	for _, f := range v.membership().Friends {
		if lacks(f.Key) {
			n++
		}
	}
	majority = 2*n < len(v.membership().Friends)
	for _, key := range c.Keys {
		if v.server(key) != nil && lacks(key) {
			n++
		}
	}
	return n, majority
}

// Push sends each server the items that it lacks. It returns how many servers have got them all. A laptop passes its
// owner key, which signs the requests. Then its own server also gets addresses.
func (v *Vault) Push(ctx context.Context, peers map[protocol.ServerID]*Peer, owner ed25519.PrivateKey, addresses []string) (n int) {
	ctx, cancel := context.WithTimeout(ctx, 6*Timeout) // a hostile server can lack everything, and answer slowly
	defer cancel()
	items, errs := v.Items(), make(chan error)
	var own protocol.ServerID
	if owner != nil {
		own, _ = v.Server(protocol.Public(owner))
	}
	for _, p := range peers {
		go func() {
			lacks := slices.DeleteFunc(slices.Clone(items), func(i protocol.Item) bool {
				return p.has[itemID(i)] || i.Membership != nil && i.Membership.Membership.Number <= p.Status.Membership
			})
			var err error
			for more := len(lacks) > 0 || p.ID == own; more && err == nil; more = len(lacks) > 0 {
				t := &protocol.GossipRequest{Items: lacks[:min(len(lacks), protocol.MaxItems)], Skip: math.MaxUint32, Port: p.port}
				if lacks = lacks[len(t.Items):]; p.ID == own {
					t.Addresses = addresses
				}
				if owner != nil {
					t.Sign(owner, p.ID)
				}
				err = p.Call(ctx, protocol.PathGossip, t, new(protocol.GossipAnswer))
			}
			errs <- err
		}()
	}
	for range peers {
		if <-errs == nil {
			n++
		}
	}
	return n
}

// HandleGossip handles a request to the server self. from is the caller's address, and caller the id of its TLS key, or
// zero. Hear reports whether the server has learnt something, and whether the caller is the server of another friend.
func (v *Vault) HandleGossip(now time.Time, t *protocol.GossipRequest, self, caller protocol.ServerID, from netip.Addr) (changed, member bool) {
	sender := t.Sender(self)
	changed = v.Add(now, v.Membership().Has(sender), t.Items[:min(len(t.Items), protocol.MaxItems)]...)
	v.mu.Lock()
	defer v.mu.Unlock()
	b := &v.facts.Book
	if typed := validAddresses(protocol.MaxAddresses, t.Addresses...); len(typed) > 0 && !slices.Equal(typed, b.Typed) && slices.Contains(v.owners(self), sender) {
		b.Typed, changed = typed, true
	}
	if caller == self || t.Port == 0 {
		return changed, false
	}
	for _, key := range v.owners(caller) {
		address, friend := FormatAddress(from, t.Port), v.membership().Has(key)
		changed, member = changed || friend && b.Seen[key] != address, member || friend
		set(&b.Seen, key, address)
	}
	return changed, member
}
