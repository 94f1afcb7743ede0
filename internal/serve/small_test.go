package serve

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
)

// startBlockingServer runs a small server whose handler waits until its request is cancelled. It returns how many handlers run.
func startBlockingServer(t *testing.T, config *tls.Config) (l *pipeListener, running func() int) {
	l = &pipeListener{conns: make(chan net.Conn), done: make(chan struct{})}
	handlers := make(chan struct{}, 4*smallConnections)
	go Server{Small: true, TLS: config, Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		handlers <- struct{}{}
		<-r.Context().Done()
		<-handlers
	})}.Run(t.Context(), l)

	return l, func() int {
		synctest.Wait()
		return len(handlers)
	}
}

// After one more byte, net/http does not watch the connection any more.
func TestHandlersEndWithTheirConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, running := startBlockingServer(t, nil)
		for range 2 * smallConnections {
			c := l.dial()
			defer c.Close()
			io.WriteString(c, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
			io.WriteString(c, "G")
		}
		if n := running(); n != smallConnections {
			t.Errorf("%d handlers run, want %d", n, smallConnections)
		}
	})
}

func TestSmallHeaders(t *testing.T) {
	var many string
	for i := range 2 * smallHeaderFields {
		many += fmt.Sprintf("h%d: a\r\n", i)
	}
	long := "h: " + strings.Repeat("a", 8<<10) + "\r\n"

	for headers, want := range map[string]int{"h: a\r\n": 1, many: 0, long: 0} {
		synctest.Test(t, func(t *testing.T) {
			l, running := startBlockingServer(t, nil)
			c := l.dial()
			defer c.Close()
			go io.Copy(io.Discard, c)
			io.WriteString(c, "GET / HTTP/1.1\r\nHost: a\r\n"+headers+"\r\n")
			if n := running(); n != want {
				t.Errorf("after %d bytes of headers, %d handlers run, want %d", len(headers), n, want)
			}
		})
	}
}

func TestSmallHandshakes(t *testing.T) {
	other := httptest.NewTLSServer(nil)
	other.Close()
	own := other.TLS.Certificates[0]

	for length, want := range map[int]int{1: 1, 20: 0} {
		synctest.Test(t, func(t *testing.T) {
			l, running := startBlockingServer(t, &tls.Config{Certificates: other.TLS.Certificates, ClientAuth: tls.RequestClientCert})
			chain := tls.Certificate{PrivateKey: own.PrivateKey}
			for range length {
				chain.Certificate = append(chain.Certificate, own.Certificate[0])
			}

			c := tls.Client(l.dial(), &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{chain}})
			defer c.NetConn().Close()
			go io.Copy(io.Discard, c)
			io.WriteString(c, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
			if n := running(); n != want {
				t.Errorf("after %d certificates, %d handlers run, want %d", length, n, want)
			}
		})
	}
}

// A network computes one handshake at a time. Clients that stall or fail do not keep the lock.
func TestHandshakesAreSerialized(t *testing.T) {
	other := httptest.NewTLSServer(nil)
	other.Close()

	synctest.Test(t, func(t *testing.T) {
		const clients = 3
		computing := make(chan struct{}, clients)
		proceed := make(chan struct{})
		certificate := func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			computing <- struct{}{}
			<-proceed
			return &other.TLS.Certificates[0], nil
		}
		l, running := startBlockingServer(t, &tls.Config{GetCertificate: certificate, SessionTicketsDisabled: true})

		for _, beginning := range []string{"\x16\x03", "no TLS at all"} {
			c := l.dial()
			defer c.Close()
			io.WriteString(c, beginning)
		}
		for range clients {
			c := tls.Client(l.dial(), &tls.Config{InsecureSkipVerify: true})
			defer c.NetConn().Close()
			go func() {
				io.WriteString(c, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
				io.Copy(io.Discard, c)
			}()
		}

		synctest.Wait()
		if len(computing) != 1 {
			t.Errorf("the server computes %d handshakes at once", len(computing))
		}
		close(proceed)
		if n := running(); n != clients {
			t.Errorf("%d handlers run, want %d", n, clients)
		}
	})
}
