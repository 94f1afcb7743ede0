package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	httpserve "coffer/internal/serve"
	"coffer/vault/node"
)

// socket returns the path of the control socket. Only root and the user that runs the server can open it.
func socket(dir string) string { return filepath.Join(dir, "control") }

// serveControl answers on the control socket until ctx is done.
func serveControl(ctx context.Context, dir string, n *node.Node, stop func()) error {
	os.Remove(socket(dir)) // left by a server that was killed
	l, err := net.Listen("unix", socket(dir))
	if err != nil {
		return fmt.Errorf("opening the control socket: %w", err)
	}
	if err := os.Chmod(socket(dir), 0o600); err != nil {
		l.Close()
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /code", func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, n.Pair().String())
	})
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(n.Status()) })
	mux.HandleFunc("POST /stop", func(http.ResponseWriter, *http.Request) { stop() })
	return httpserve.Server{Handler: mux, Drain: time.Second}.Run(ctx, l)
}

// serveMetrics answers Prometheus until ctx is done.
func serveMetrics(ctx context.Context, address string, registry *prometheus.Registry) error {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return fmt.Errorf("opening the port for metrics: %w", err)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	return httpserve.Server{Handler: mux, Drain: time.Second}.Run(ctx, l)
}

// errNotRunning means that no server answers on the control socket.
var errNotRunning = errors.New("the server is not running")

type controlClient struct{ http.Client }

func control(dir string) *controlClient {
	return &controlClient{http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket(dir))
		},
	}}}
}

func (c *controlClient) ask(ctx context.Context, method, path string) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://server"+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := c.Do(r)
	if errors.Is(err, os.ErrPermission) {
		return nil, hinted(err, "run this command with sudo")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNotRunning, err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = errors.New(strings.TrimSpace(string(b)))
	}
	return b, err
}

// code returns a new line, which makes this server the own server of the person who types it.
func (c *controlClient) code(ctx context.Context) (string, error) {
	b, err := c.ask(ctx, http.MethodPost, "/code")
	return string(b), err
}

func (c *controlClient) status(ctx context.Context) (*node.Status, error) {
	b, err := c.ask(ctx, http.MethodGet, "/status")
	if err != nil {
		return nil, err
	}
	var s node.Status
	return &s, json.Unmarshal(b, &s)
}

// stop stops the server, and returns when it has stopped.
func (c *controlClient) stop(ctx context.Context) error {
	for {
		_, err := c.ask(ctx, http.MethodPost, "/stop")
		if errors.Is(err, errNotRunning) {
			return nil
		}
		if err != nil {
			return err
		}
		time.Sleep(50 * time.Millisecond)
	}
}
