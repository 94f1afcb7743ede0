package telemetry

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.uber.org/zap"

	"coffer/internal/serve"
)

// ServerConfig configures a [Server].
type ServerConfig struct {
	Listen   string              // host:port, loopback only
	Registry prometheus.Gatherer // required
	Health   *Health             // required
	Log      *zap.Logger         // nil logs nothing
}

// Server serves /metrics, /livez, /readyz and /debug/pprof/ on loopback only, because profiles show
// the content of memory.
type Server struct {
	c   ServerConfig
	mux *http.ServeMux
}

// NewServer checks the address, but does not listen yet.
func NewServer(c ServerConfig) (*Server, error) {
	host, _, err := net.SplitHostPort(c.Listen)
	if err != nil {
		return nil, fmt.Errorf("metrics listener %q: %w", c.Listen, err)
	}
	if !loopback(host) {
		return nil, fmt.Errorf("metrics listener %q: not a loopback address", c.Listen)
	}
	if c.Log == nil {
		c.Log = zap.NewNop()
	}
	s := &Server{c, http.NewServeMux()}
	s.mux.Handle("GET /metrics", promhttp.HandlerFor(c.Registry, promhttp.HandlerOpts{}))
	s.mux.Handle("GET /livez", answer(c.Health.CheckLive))
	s.mux.Handle("GET /readyz", answer(c.Health.CheckReady))
	s.mux.HandleFunc("GET /debug/pprof/", index)
	s.mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	s.mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	s.mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	return s, nil
}

// index is [pprof.Index], but refuses to show the arguments of functions. An argument may be a key, and every user of
// this machine can send requests.
func index(w http.ResponseWriter, r *http.Request) {
	if n, _ := strconv.Atoi(r.FormValue("debug")); n > 1 { // like package pprof
		http.Error(w, "the arguments of calls are secret: use debug=1", http.StatusForbidden)
		return
	}
	pprof.Index(w, r)
}

// ServeHTTP protects against web sites that the user visits. It refuses requests for other host names (DNS rebinding),
// and requests that another site has caused, except for a click on a link.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	host, _, err := net.SplitHostPort(r.Host)
	if err != nil {
		host = r.Host
	}
	if !loopback(host) {
		http.Error(w, "unknown host name", http.StatusMisdirectedRequest)
		return
	}
	if site := r.Header.Get("Sec-Fetch-Site"); (site == "cross-site" || site == "same-site") && r.Header.Get("Sec-Fetch-Dest") != "document" {
		http.Error(w, "this request came from another site", http.StatusForbidden)
		return
	}
	w.Header().Set("X-Content-Type-Options", "nosniff")
	s.mux.ServeHTTP(w, r)
}

// Run waits until the configured address is free, and then calls Serve.
func (s *Server) Run(ctx context.Context) error {
	said := false
	l, err := serve.Open(ctx, func(ctx context.Context) (net.Listener, error) {
		var lc net.ListenConfig
		return lc.Listen(ctx, "tcp", s.c.Listen)
	}, func(err error) {
		if err != nil && !said {
			s.c.Log.Error("metrics cannot be served yet", zap.Error(err))
			said = true
		}
	})
	if err != nil {
		return nil // ctx has ended
	}
	return s.Serve(ctx, l)
}

// Serve answers requests on l until ctx is done.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	s.c.Log.Info("metrics", zap.Stringer("listen", l.Addr()))
	return serve.Server{Handler: s, Drain: time.Second}.Run(ctx, l)
}

func loopback(host string) bool {
	if host == "localhost" {
		return true
	}
	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}

func answer(check func() error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if err := check(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
}
