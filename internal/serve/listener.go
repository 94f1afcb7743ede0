package serve

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// listener keeps at most maxConnections open. Beyond that, it evicts the oldest untrusted connection
// from the address that has the most, so an attacker who opens many connections loses only their own. IPv6 addresses
// are grouped by /64.
type listener struct {
	net.Listener
	small bool // the limit is smallConnections

	mu        sync.Mutex
	open      int
	untrusted map[netip.Prefix][]*conn // oldest first
}

// Accept implements [net.Listener]. If the new connection exceeds the limit, it evicts the one that [listener.admit]
// selects.
func (l *listener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	c := &conn{Conn: accepted, listener: l, from: network(accepted.RemoteAddr())}
	c.ended, c.end = context.WithCancel(context.Background())
	if victim := l.admit(c); victim != nil {
		// Close asynchronously, because Close waits for the reader and new connections would queue up during a flood.
		victim.forget()
		go func() { _ = victim.Close() }()
	}
	return c, nil
}

// admit registers c as an unauthenticated connection. If that exceeds the limit, it returns the connection to evict.
func (l *listener) admit(c *conn) (victim *conn) {
	limit := maxConnections
	if l.small {
		limit = smallConnections
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.untrusted[c.from] = append(l.untrusted[c.from], c)
	l.open++
	if l.open <= limit {
		return nil
	}

	// Find the address with the most untrusted connections. In a tie, prefer one whose oldest connection is not c itself.
	most := l.untrusted[c.from]
	for _, all := range l.untrusted {
		if len(all) >= len(most) && all[0] != c {
			most = all
		}
	}
	return most[0]
}

// network returns the IPv4 address of a, or its IPv6 /64 network.
func network(a net.Addr) netip.Prefix {
	address, _ := netip.ParseAddrPort(a.String())
	return NetworkOf(address.Addr())
}

// NetworkOf returns an IPv4 address as it is, and the /64 network of an IPv6 address, which usually belongs to one customer.
func NetworkOf(ip netip.Addr) netip.Prefix {
	ip = ip.Unmap().WithZone("")
	p, _ := ip.Prefix(min(ip.BitLen(), 64))
	return p
}

// conn is a connection of a listener.
type conn struct {
	net.Conn
	listener         *listener
	from             netip.Prefix
	trusted          atomic.Int32 // number of running requests that have called Trust
	closed           atomic.Bool
	hasWriteDeadline atomic.Bool // a write deadline is set

	ended context.Context // done when the connection is closed
	end   context.CancelFunc
}

// untilClosed returns a context that is also canceled when c is closed. net/http misses the close if the client sent
// any data after its request, so blocked handlers could otherwise pile up beyond the connection limit.
func (c *conn) untilClosed(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(c.ended, cancel)
	return ctx
}

// addTrusted adds n to the number of authenticated requests on c.
func (c *conn) addTrusted(n int32) {
	c.trusted.Add(n)
	c.updateListener(0)
}

// Close implements [net.Conn].
func (c *conn) Close() error {
	c.forget()
	return c.Conn.Close()
}

// forget stops counting c as an open connection, and cancels its requests. Later calls do nothing.
func (c *conn) forget() {
	if !c.closed.Swap(true) {
		c.updateListener(1)
		c.end()
	}
}

// updateListener updates c's position in the listener's eviction queue. An authenticated or closed connection leaves
// the queue, and any other moves to the back. freedPlaces is subtracted from the number of open connections: pass 1 if
// c was just closed, and 0 otherwise.
func (c *conn) updateListener(freedPlaces int) {
	l := c.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open -= freedPlaces

	all := slices.DeleteFunc(l.untrusted[c.from], func(other *conn) bool { return other == c })
	if c.trusted.Load() == 0 && !c.closed.Load() {
		all = append(all, c)
	}
	l.untrusted[c.from] = all
	if len(all) == 0 {
		delete(l.untrusted, c.from)
	}
}

// SetDeadline implements [net.Conn].
func (c *conn) SetDeadline(t time.Time) error {
	c.hasWriteDeadline.Store(!t.IsZero())
	return c.Conn.SetDeadline(t)
}

// SetWriteDeadline implements [net.Conn].
func (c *conn) SetWriteDeadline(t time.Time) error {
	c.hasWriteDeadline.Store(!t.IsZero())
	return c.Conn.SetWriteDeadline(t)
}

// Write implements [net.Conn]. It times out after stallTimeout unless the caller has set a deadline. The timeout is
// applied to the connection rather than to HTTP responses, because TLS also writes outside of responses, when a
// client requests a key update (RFC 8446, 4.6.3).
func (c *conn) Write(b []byte) (int, error) {
	if !c.hasWriteDeadline.Load() {
		if err := c.Conn.SetWriteDeadline(time.Now().Add(stallTimeout)); err != nil {
			return 0, err
		}
	}

	n, err := c.Conn.Write(b)
	if err != nil {
		// Without this, TLS would continue to read.
		_ = c.Close()
	}
	return n, err
}
