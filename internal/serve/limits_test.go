package serve

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// pipeListener is a listener in memory, so that deadlines follow the clock of synctest.
type pipeListener struct {
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func (p *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.done:
		return nil, net.ErrClosed
	}
}
func (p *pipeListener) Close() error   { p.once.Do(func() { close(p.done) }); return nil }
func (p *pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "pipes"} }

func (p *pipeListener) dial() net.Conn {
	client, server := net.Pipe()
	p.conns <- server
	return client
}

// serveOnPipes runs a server until the test ends. Words in the path tell its handler what to do.
func serveOnPipes(t *testing.T, conf *tls.Config) (l *pipeListener, failed <-chan error) {
	l = &pipeListener{conns: make(chan net.Conn), done: make(chan struct{})}
	result := make(chan error, 2)
	go Server{TLS: conf, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var err error
		for word := range strings.SplitSeq(r.URL.Path, "/") {
			switch word {
			case "trust":
				Trust(r)
			case "read":
				_, err = io.Copy(io.Discard, r.Body)
			case "sip":
				_, err = r.Body.Read(make([]byte, 1))
			case "flush":
				_, err = io.WriteString(w, " ")
				err = errors.Join(err, http.NewResponseController(w).Flush())
			case "work":
				time.Sleep(2 * stallTimeout)
			case "write":
				_, err = w.Write(make([]byte, 8<<20))
			}
		}
		result <- errors.Join(err, r.Context().Err())
	})}.Run(t.Context(), l)
	return l, result
}

// A client that sends or reads too slowly is disconnected in time. A trusted client that is slow but steady is not.
func TestSlowClients(t *testing.T) {
	const body = " HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 100\r\n\r\n"
	for _, tt := range []struct {
		request string
		every   time.Duration // the client sends another byte
		after   time.Duration // the connection ends
		err     error         // of the handler
	}{
		{"GET / HTTP/1.1\r\nHost: a\r\n", time.Second, headerTimeout, nil},
		{"GET / HTTP/1.1\r\nHost: a\r\n\r\n", time.Hour, idleTimeout, nil},
		{"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\n", time.Hour, untrustedTimeout, nil},
		{"PUT /read" + body, time.Second, untrustedTimeout, os.ErrDeadlineExceeded},
		{"PUT /trust/read" + body, time.Hour, stallTimeout, os.ErrDeadlineExceeded},
		{"PUT /trust/read" + body, stallTimeout - time.Second, 100 * (stallTimeout - time.Second), nil},
		{"GET /write HTTP/1.1\r\nHost: a\r\n\r\n", time.Hour, stallTimeout, os.ErrDeadlineExceeded},
	} {
		synctest.Test(t, func(t *testing.T) {
			l, failed := serveOnPipes(t, nil)
			c, start := l.dial(), time.Now()
			defer c.Close()
			go func() {
				for _, err := io.WriteString(c, tt.request); err == nil; _, err = io.WriteString(c, "x") {
					select {
					case <-time.After(tt.every):
					case <-t.Context().Done():
					}
				}
			}()
			if strings.Contains(tt.request, "write") {
				time.Sleep(stallTimeout + time.Second)
			}
			io.Copy(io.Discard, c)
			if took := time.Since(start); took < tt.after || took > tt.after+2*time.Second {
				t.Errorf("%q ended after %v, want %v", tt.request, took, tt.after)
			}
			if len(failed) > 0 || tt.err != nil {
				if err := <-failed; !errors.Is(err, tt.err) {
					t.Errorf("%q: got %v, want %v", tt.request, err, tt.err)
				}
			}
		})
	}
}

// With both versions of HTTP, a handler may work for long, and a client that does not read is disconnected.
func TestLongRequests(t *testing.T) {
	s := httptest.NewTLSServer(nil)
	s.Close()
	for version, name := range map[int]string{1: "http/1.1", 2: "h2"} {
		synctest.Test(t, func(t *testing.T) {
			l, failed := serveOnPipes(t, &tls.Config{Certificates: s.TLS.Certificates, NextProtos: []string{name}})
			transport := &http.Transport{
				ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
				DialContext: func(context.Context, string, string) (net.Conn, error) { return l.dial(), nil },
			}
			defer time.Sleep(time.Hour) // until all connections are closed
			for path, want := range map[string]error{
				"trust/work/sip/work/read/work": nil, "read/flush/work/flush": nil, "read/write": os.ErrDeadlineExceeded,
			} {
				res, err := (&http.Client{Transport: transport}).Post("https://a/"+path, "", bytes.NewReader(make([]byte, 2<<20)))
				if err != nil || res.ProtoMajor != version {
					t.Fatalf("%s %s: %v, %v", name, path, res, err)
				}
				if want == nil {
					if _, err := io.Copy(io.Discard, res.Body); err != nil {
						t.Errorf("%s %s: %v", name, path, err)
					}
				}
				if err := <-failed; (err == nil) != (want == nil) {
					t.Errorf("%s %s: got %v, want %v", name, path, err, want)
				}
				res.Body.Close()
			}
		})
	}
}

// Strangers who open many connections lock nobody out, and do not interrupt a trusted client.
// An earlier request earns no trust: whoever has a presigned link can send one.
func TestFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, failed := serveOnPipes(t, nil)
		send := func(text string) net.Conn {
			c := l.dial()
			t.Cleanup(func() { c.Close() })
			io.WriteString(c, text)
			synctest.Wait()
			return c
		}
		const put = "PUT /trust/read HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\n"
		trusted, first := send(put), send("P")
		for range maxConnections {
			go io.Copy(io.Discard, send("GET /trust HTTP/1.1\r\nHost: a\r\n\r\n"))
			<-failed
			synctest.Wait()
		}
		io.WriteString(trusted, "x")
		send(put + "x")
		if len(failed) != 2 || errors.Join(<-failed, <-failed) != nil {
			t.Error("a trusted client was not served")
		}
		if _, err := io.WriteString(first, "UT"); err == nil {
			t.Error("the oldest untrusted client is still connected")
		}
	})
}
