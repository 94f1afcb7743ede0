package appbackup

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
)

// network connects the adapter's own transport to a [fakeGoogle] over HTTP/2. It uses pipes, because sockets would stop
// a fake clock. It implements [net.Listener].
type network struct {
	server  http.Server
	dialed  chan net.Conn
	closed  chan struct{}
	changed atomic.Bool
}

// driveOverNetwork returns an adapter whose phone changes networks at the request with the given number. Its open
// connections then lose all packets without being closed. The caller must close n.server.
func (g *fakeGoogle) driveOverNetwork(changeAt int) (d *googleDrive, n *network) {
	n = &network{dialed: make(chan net.Conn), closed: make(chan struct{})}
	n.server.Protocols = new(http.Protocols)
	n.server.Protocols.SetUnencryptedHTTP2(true)

	var requests atomic.Int64
	n.server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) == int64(changeAt) {
			n.changed.Store(true)
		}

		// g holds a mutex, so it must not wait for a dead connection.
		body, err := io.ReadAll(r.Body)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		response := httptest.NewRecorder()
		g.ServeHTTP(response, r)

		maps.Copy(w.Header(), response.Header())
		w.WriteHeader(response.Code)
		w.Write(response.Body.Bytes())
	})
	go n.server.Serve(n)

	d = GoogleDrive(g.token).(*googleDrive)
	d.origin = "http://localhost"
	transport := d.client.Transport.(*http.Transport)
	transport.Protocols = n.server.Protocols
	transport.DialContext = n.dial
	return d, n
}

func (n *network) dial(context.Context, string, string) (net.Conn, error) {
	afterChange := n.changed.Load()
	isDead := func() bool { return n.changed.Load() && !afterChange }
	client, server := net.Pipe()
	select {
	case n.dialed <- mortalConn{server, isDead}:
		return mortalConn{client, isDead}, nil
	case <-n.closed:
		return nil, net.ErrClosed
	}
}

func (n *network) Accept() (net.Conn, error) {
	select {
	case conn := <-n.dialed:
		return conn, nil
	case <-n.closed:
		return nil, net.ErrClosed
	}
}

func (n *network) Addr() net.Addr { return new(net.TCPAddr) }

func (n *network) Close() error {
	close(n.closed)
	return nil
}

// mortalConn discards what is written to it once it is dead.
type mortalConn struct {
	net.Conn
	isDead func() bool
}

func (c mortalConn) Write(p []byte) (int, error) {
	if c.isDead() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}
