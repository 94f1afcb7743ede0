package serve

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// stopWithNewClient tells a server to stop after it has accepted a client that has not sent anything yet. It returns the
// client, and a channel with the server's result. It must run in a synctest bubble.
func stopWithNewClient(t *testing.T) (client net.Conn, ended <-chan error) {
	l := &pipeListener{conns: make(chan net.Conn), done: make(chan struct{})}
	ctx, stop := context.WithCancel(t.Context())
	ok := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "ok") })
	result := make(chan error, 1)
	go func() { result <- Server{Handler: ok, Drain: time.Minute}.Run(ctx, l) }()

	client = l.dial()
	t.Cleanup(func() { client.Close() })
	synctest.Wait()
	stop()
	return client, result
}

// TestShutdownDropsNoRequest: a client that has connected before the server stops can still send its first request.
func TestShutdownDropsNoRequest(t *testing.T) {
	for _, delay := range []time.Duration{0, newConnGrace - time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			client, ended := stopWithNewClient(t)
			time.Sleep(delay)
			if _, err := io.WriteString(client, "GET / HTTP/1.0\r\n\r\n"); err != nil {
				t.Fatalf("after %v: %v", delay, err)
			}
			if b, err := io.ReadAll(client); err != nil || !strings.HasSuffix(string(b), "ok") {
				t.Errorf("after %v: got %q, %v, want an answer", delay, b, err)
			}
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
	}
}

// TestIdleClientAtShutdown: a client that sends nothing delays the end only for a moment.
func TestIdleClientAtShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, ended := stopWithNewClient(t)
		begin := time.Now()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if took := time.Since(begin); took != newConnGrace {
			t.Errorf("ended after %v, want %v", took, newConnGrace)
		}
	})
}
