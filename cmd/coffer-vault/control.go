//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"coffer/hsm/keystore"
	httpserve "coffer/internal/serve"
	"coffer/vault/node"
)

// socketPath returns the path of the control socket. Only root and the user that runs the server can open it.
func socketPath(dir string) string { return filepath.Join(dir, "control") }

// serveControl answers the commands of [callServer] on the control socket until ctx is done. The command "/stop" calls
// stop.
func serveControl(ctx context.Context, dir string, n *node.Node, keys keystore.Location, stop func()) error {
	// Remove a stale socket left by a killed server.
	_ = os.Remove(socketPath(dir)) // if this fails, Listen reports it
	listener, err := net.Listen("unix", socketPath(dir))
	if err != nil {
		return fmt.Errorf("opening the control socket: %w", err)
	}
	if err := os.Chmod(socketPath(dir), 0o600); err != nil {
		listener.Close()
		return err
	}

	mux := http.NewServeMux()
	handleJSON := func(path string, response func() any) {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(response()) // fails only if the client has disconnected
		})
	}
	handleJSON("/pairing", func() any { return n.NewPairingCode().String() })
	handleJSON("/status", func() any { return n.Status() })
	handleJSON("/keys", func() any { return keys })
	handleJSON("/coverage", func() any { return n.Coverage() })
	mux.HandleFunc("/dependents", func(w http.ResponseWriter, r *http.Request) {
		dependents, err := n.Dependents(r.Context())
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_ = json.NewEncoder(w).Encode(dependents) // fails only if the client has disconnected
	})
	mux.HandleFunc("/stop", func(http.ResponseWriter, *http.Request) { stop() })
	return httpserve.Server{Handler: mux, Drain: time.Second}.Run(ctx, listener)
}

// serveMetrics serves Prometheus metrics until ctx is done. It also answers the health probes, because many tools lack the key
// exchange that the server's own port requires.
func serveMetrics(ctx context.Context, address string, registry *prometheus.Registry, n *node.Node) error {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return fmt.Errorf("opening the metrics port: %w", err)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	probe := func(w http.ResponseWriter, r *http.Request) { httpserve.AnswerProbe(w, r, n.Ready) }
	mux.HandleFunc("GET "+httpserve.HealthyPath, probe)
	mux.HandleFunc("GET "+httpserve.ReadyPath, probe)
	return httpserve.Server{Handler: mux, Drain: time.Second}.Run(ctx, l)
}

// errNotRunning means that no server answers on the control socket.
var errNotRunning = errors.New("the server is not running")

// callServer sends a command to the server in dir. "/pairing" returns a new pairing code, "/status" a [node.Status],
// "/keys" a [keystore.Location], "/coverage" the result of [node.Node.Coverage], and "/dependents" that of
// [node.Node.Dependents].
func callServer(dir, command string, response any) error {
	c := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", socketPath(dir)) },
	}}
	if command == "/dependents" {
		// This takes minutes in a large vault.
		c.Timeout = 0
	}

	resp, err := c.Post("http://server"+command, "", nil)
	if errors.Is(err, os.ErrPermission) {
		return withHint(err, "run this command with sudo")
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errNotRunning, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, err := io.ReadAll(resp.Body)
		return errors.Join(fmt.Errorf("asking the server for %s: %s", command, bytes.TrimSpace(text)), err)
	}
	return json.NewDecoder(resp.Body).Decode(response)
}
