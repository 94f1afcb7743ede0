package serve

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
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

// smallTLSListener is a TLS listener that limits handshakes. crypto/tls accepts client certificates of 256 KiB, and
// parses them before any check. This can take 20 MB for each connection.
type smallTLSListener struct {
	net.Listener // returns *conn
	config       *tls.Config
}

// Accept implements [net.Listener].
func (l smallTLSListener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	c := accepted.(*conn)
	c.inHandshake = true
	config := l.config.Clone()
	config.VerifyConnection = func(state tls.ConnectionState) error {
		c.inHandshake = false
		if l.config.VerifyConnection == nil {
			return nil
		}
		return l.config.VerifyConnection(state)
	}
	return tls.Server(c, config), nil
}

// Read implements [net.Conn].
func (c *conn) Read(b []byte) (int, error) {
	if !c.inHandshake {
		return c.Conn.Read(b)
	}

	left := smallHandshakeBytes - c.handshakeRead
	if left == 0 {
		return 0, errLongHandshake
	}
	n, err := c.Conn.Read(b[:min(len(b), left)])
	c.handshakeRead += n
	return n, err
}

// Network returns the IPv4 address or the IPv6 /64 network of the client. It is zero if [Server.Run] has not received
// r, or if the client has no IP address.
func Network(r *http.Request) netip.Prefix {
	if c, ok := r.Context().Value(connKey{}).(*conn); ok {
		return c.from
	}
	return netip.Prefix{}
}
