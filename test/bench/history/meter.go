package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
)

// cost is what an operation has used. The bytes are those of the HTTP bodies.
type cost struct {
	cpu                float64 // seconds
	requests, up, down int64
}

func (c cost) print(age, operation string) {
	const format = "%-5s %-14s cpu %7.3f s %6d requests %7d kB up %7d kB down\n"
	fmt.Printf(format, age, operation, c.cpu, c.requests, c.up/1000, c.down/1000)
}

// meter is an HTTP proxy that counts requests and bytes.
type meter struct {
	url                string
	requests, up, down atomic.Int64
}

func startMeter(t *testing.T, endpoint string) *meter {
	to, err := url.Parse(endpoint)
	must(t, err)

	m := new(meter)
	proxy := httputil.NewSingleHostReverseProxy(to)
	proxy.Transport = &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true}
	proxy.ModifyResponse = func(r *http.Response) error {
		m.requests.Add(1)
		m.up.Add(r.Request.ContentLength)
		r.Body = countedBody{r.Body, &m.down}
		return nil
	}

	server := httptest.NewServer(proxy)
	t.Cleanup(server.Close)
	m.url = server.URL
	return m
}

// take returns the traffic since the last call.
func (m *meter) take() cost {
	return cost{requests: m.requests.Swap(0), up: m.up.Swap(0), down: m.down.Swap(0)}
}

type countedBody struct {
	io.ReadCloser
	bytes *atomic.Int64
}

func (b countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.bytes.Add(int64(n))
	return n, err
}
