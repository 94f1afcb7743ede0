package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	httpserve "coffer/internal/serve"
	"coffer/vault/node"
	"coffer/vault/protocol"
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
	mux.HandleFunc("POST /code", func(w http.ResponseWriter, r *http.Request) {
		access, err := n.Pair()
		if address := r.FormValue("address"); address != "" && err == nil {
			if err = saveAddress(dir, address); err == nil {
				n.SetAddress(address)
				access.Address = address
			}
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		io.WriteString(w, access.String())
	})
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		s := localStatus{Status: *n.Status()}
		if m, listed := n.Vault(); m != nil {
			s.Vault, s.Removed = m.Name, !listed
			if listed {
				s.Others = len(m.Servers) - 1
			}
		}
		json.NewEncoder(w).Encode(s)
	})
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

// localStatus is the answer to GET /status on the control socket.
type localStatus struct {
	protocol.Status
	Vault   string // its name; "" if the server has none yet
	Others  int    // number of other servers in the vault
	Removed bool   // the newest manifest does not contain this server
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

// code returns the address of the server and a code, which a user or organiser types to use this server. A non-empty
// address becomes the new address of the server.
func (c *controlClient) code(ctx context.Context, address string) (string, error) {
	b, err := c.ask(ctx, http.MethodPost, "/code?address="+url.QueryEscape(address))
	return string(b), err
}

func (c *controlClient) status(ctx context.Context) (*localStatus, error) {
	b, err := c.ask(ctx, http.MethodGet, "/status")
	if err != nil {
		return nil, err
	}
	var s localStatus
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
