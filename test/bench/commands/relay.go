package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"time"
)

// roundTrip is the latency of a measured request.
const roundTrip = 20 * time.Millisecond

// network counts the requests to all its relays, and delays them while a command is measured.
type network struct {
	distant  atomic.Bool
	requests atomic.Int64
}

// relay returns the URL of a proxy for the server at endpoint.
func (n *network) relay(t *testing.T, endpoint string) string {
	to, err := url.Parse(endpoint)
	must(t, err)
	proxy := httputil.NewSingleHostReverseProxy(to)
	proxy.Transport = &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true}

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n.requests.Add(1)
		if n.distant.Load() {
			if *trace {
				fmt.Printf("  %s %s %.150s\n", time.Now().Format("05.000"), r.Method, r.URL)
			}
			time.Sleep(roundTrip)
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL
}
