package serve

import (
	"crypto/tls"
	"errors"
	"hash/maphash"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
)

// The limits of a server with [Server.Small].
const (
	smallConnections    = 256
	smallHeaderBytes    = 1 << 10 // net/http allows 4 KiB more
	smallHeaderFields   = 32
	smallHandshakeBytes = 8 << 10 // a client needs about 2 KiB
)

// limitFields hangs up on a request with many header fields. They need 30 times their size in memory, and would keep
// it while the body arrives.
func limitFields(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if len(r.Header)+len(r.Trailer) > smallHeaderFields {
			panic(http.ErrAbortHandler)
		}
		h.ServeHTTP(w, r)
	})
}

var errLongHandshake = errors.New("the TLS handshake is too long")

// smallTLSListener is a TLS listener that limits the size of handshakes. crypto/tls accepts client certificates of 256
// KiB, and parses them before any check. This can take 20 MB for each connection.
//
// It also computes only one handshake of each network at a time. Otherwise, a stranger who replays handshakes would
// leave no processor time for accepting the connections of others.
type smallTLSListener struct {
	net.Listener // returns *conn
	config       *tls.Config

	turns [1024]chan struct{} // by hash of the network
	seed  maphash.Seed
}

func newSmallTLSListener(l net.Listener, config *tls.Config) *smallTLSListener {
	small := &smallTLSListener{Listener: l, config: config, seed: maphash.MakeSeed()}
	for i := range small.turns {
		small.turns[i] = make(chan struct{}, 1)
	}
	return small
}

// Accept implements [net.Listener].
func (l *smallTLSListener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	c := &smallConn{conn: accepted.(*conn), left: smallHandshakeBytes}
	c.turn = l.turns[maphash.Comparable(l.seed, c.from)%uint64(len(l.turns))]

	// crypto/tls calls VerifyConnection after the costly part of the handshake. So the turn and the limit of bytes end
	// there.
	config := l.config.Clone()
	config.VerifyConnection = func(state tls.ConnectionState) error {
		c.verified = true
		c.endTurn()
		if l.config.VerifyConnection == nil {
			return nil
		}
		return l.config.VerifyConnection(state)
	}
	return tls.Server(c, config), nil
}

// smallConn is a connection of a [smallTLSListener]. During the handshake, it has the turn of its network from the end
// of each Read until its next use. So it never has the turn while it waits for the client.
type smallConn struct {
	*conn
	turn    chan struct{}
	hasTurn atomic.Bool

	// Only the goroutine of the handshake changes these.
	left     int  // how many bytes the handshake may still read
	verified bool // the costly part of the handshake is over
}

// endTurn lets the next handshake of the same network compute. It does nothing unless c has the turn.
func (c *smallConn) endTurn() {
	if c.hasTurn.Swap(false) {
		<-c.turn
	}
}

// Read implements [net.Conn]. During the handshake, it limits the bytes, and returns them only when c has the turn of
// its network. So crypto/tls computes only while c has the turn.
func (c *smallConn) Read(b []byte) (int, error) {
	if c.verified {
		return c.conn.Read(b)
	}

	c.endTurn()
	if c.left == 0 {
		return 0, errLongHandshake
	}
	n, err := c.conn.Read(b[:min(len(b), c.left)])
	c.left -= n
	if err != nil {
		return n, err
	}

	select {
	case c.turn <- struct{}{}:
		c.hasTurn.Store(true)
	case <-c.ended.Done():
	}

	// Close may have come before the turn.
	if c.closed.Load() {
		c.endTurn()
		return 0, net.ErrClosed
	}
	return n, nil
}

// Write implements [net.Conn]. It ends the turn first, because a slow client can block the write.
func (c *smallConn) Write(b []byte) (int, error) {
	c.endTurn()
	return c.conn.Write(b)
}

// Close implements [net.Conn]. net/http calls it after each handshake that has failed.
func (c *smallConn) Close() error {
	defer c.endTurn()
	return c.conn.Close()
}

// Network returns the IPv4 address or the IPv6 /64 network of the client. It is zero if [Server.Run] has not received
// r, or if the client has no IP address.
func Network(r *http.Request) netip.Prefix {
	if c, ok := r.Context().Value(connKey{}).(*conn); ok {
		return c.from
	}
	return netip.Prefix{}
}
