package bench

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"coffer/test/testfiles"
)

// packet is the most bytes that a link forwards at once.
const packet = 32 << 10

// Link is the network between a program and its provider. It does not model TCP's slow start or the loss of packets.
type Link struct {
	RoundTrip time.Duration
	Bandwidth rate.Limit // bytes per second in each direction, for all connections together; 0 means no limit

	Direct   atomic.Bool  // connections that are made while it is set have no delay
	Requests atomic.Int64 // of HTTP/1.1, counted when they are sent
}

// To returns the URL of a relay that forwards connections to the HTTP server at url, until t ends.
func (l *Link) To(t *testing.T, url string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	testfiles.Must(t, err)
	t.Cleanup(func() { listener.Close() })
	bandwidth := cmp.Or(l.Bandwidth, rate.Inf)
	up, down := rate.NewLimiter(bandwidth, 4*packet), rate.NewLimiter(bandwidth, 4*packet)

	serve := func(client net.Conn) {
		defer client.Close()
		delay := l.RoundTrip / 2
		if l.Direct.Load() {
			delay = 0
		}
		time.Sleep(2 * delay) // the handshake
		server, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
		if err != nil {
			return
		}
		go forward(server, io.TeeReader(client, requestCounter{&l.Requests}), up, delay)
		forward(client, server, down, delay)
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go serve(client)
		}
	}()
	return "http://" + listener.Addr().String()
}

// requestCounter counts request lines. Clients wait for each response, so such a line starts a packet and is never split.
type requestCounter struct{ count *atomic.Int64 }

func (c requestCounter) Write(p []byte) (int, error) {
	c.count.Add(int64(bytes.Count(p, []byte(" HTTP/1.1\r\n"))))
	return len(p), nil
}

// forward copies one direction of a connection, and then closes dst.
func forward(dst io.WriteCloser, src io.Reader, limit *rate.Limiter, delay time.Duration) {
	type delayed struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan delayed, 256)
	go func() {
		defer close(inFlight)
		buffer := make([]byte, packet)
		for {
			n, err := src.Read(buffer)
			if err != nil || limit.WaitN(context.Background(), n) != nil {
				return
			}
			inFlight <- delayed{bytes.Clone(buffer[:n]), time.Now().Add(delay)}
		}
	}()

	defer dst.Close()
	for p := range inFlight {
		time.Sleep(time.Until(p.due))
		_, _ = dst.Write(p.data) // the other direction notices a broken connection
	}
}
