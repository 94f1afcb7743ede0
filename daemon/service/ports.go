package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/env"
	"coffer/internal/problem"
)

// ports opens the service's listeners. If a port is in use, it reports a problem and keeps retrying while backups
// continue.
type ports struct {
	mu   sync.Mutex
	errs map[string]error // the errors of servers that have no port now, by the names of the servers
}

// portRetry is the time between two attempts to open a port that another program uses.
const portRetry = 2 * time.Second

// open retries the callback until it can listen, and returns the listeners. It returns nil if ctx is done first. While
// it retries, the service's status shows the latest error with the server's name, such as "S3 gateway".
func (p *ports) open(
	ctx context.Context, what string, listen func(context.Context) ([]net.Listener, error),
) []net.Listener {
	for {
		all, err := listen(ctx)
		p.record(what, err)
		if err == nil {
			return all
		}
		select {
		case <-ctx.Done():
			p.record(what, nil) // the server no longer needs a port
			return nil
		case <-time.After(portRetry):
		}
	}
}

// record records why the named server cannot listen. A nil error clears the record.
func (p *ports) record(server string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		delete(p.errs, server)
		return
	}
	if p.errs == nil {
		p.errs = make(map[string]error)
	}
	p.errs[server] = fmt.Errorf("the %s cannot be served: %w", server, err)
}

// check returns the reason why the named server cannot listen, or nil.
func (p *ports) check(server string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.errs[server]
}

// problems returns a single problem listing all servers that cannot listen, or nil.
func (p *ports) problems() problem.List {
	p.mu.Lock()
	defer p.mu.Unlock()
	var all []string
	for _, what := range slices.Sorted(maps.Keys(p.errs)) {
		all = append(all, p.errs[what].Error())
	}
	if len(all) == 0 {
		return nil
	}
	list := cmp.Or(map[string]string{"linux": "sudo ss -ltnp", "windows": "resmon"}[runtime.GOOS],
		"sudo lsof -iTCP -sTCP:LISTEN")
	return problem.List{{Kind: problem.Listen, Severity: problem.Warning, Text: strings.Join(all, "; "),
		Anonymized: "another program is using a port that coffer needs", Hint: advice.Do("To see which program uses it",
			action.Shell(list))}}
}

// PortIsTaken reports whether address is already in use.
func PortIsTaken(ctx context.Context, address string) bool {
	all, err := listenOn(address)(ctx)
	if err == nil {
		all[0].Close()
	}
	return errors.Is(err, syscall.EADDRINUSE)
}

// listenOn returns a function for [ports.open] that listens at one TCP address.
func listenOn(address string) func(context.Context) ([]net.Listener, error) {
	return func(ctx context.Context) ([]net.Listener, error) {
		if e, simulated := env.As[Env](); simulated {
			l, err := e.Listen(address)
			return []net.Listener{l}, err
		}

		var lc net.ListenConfig
		l, err := lc.Listen(ctx, "tcp", address)
		return []net.Listener{l}, err
	}
}

// onLoopback returns a function that listens on both 127.0.0.1 and ::1, at the port in address. A browser may resolve
// "localhost" to either IP address, so leaving one free would let another program intercept the user's login.
func onLoopback(address string) func(context.Context) ([]net.Listener, error) {
	if _, simulated := env.As[Env](); simulated {
		return listenOn(address)
	}
	return func(ctx context.Context) ([]net.Listener, error) {
		_, port, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		var lc net.ListenConfig
		v4, err := lc.Listen(ctx, "tcp4", net.JoinHostPort("127.0.0.1", port))
		if err != nil {
			return nil, err
		}
		_, port, _ = net.SplitHostPort(v4.Addr().String()) // the port may have been 0
		v6, err := lc.Listen(ctx, "tcp6", net.JoinHostPort("::1", port))
		if err == nil {
			return []net.Listener{v4, v6}, nil
		}

		// Either the port is taken on ::1, or the machine has no IPv6, and then IPv4 is enough. Try any free port to
		// tell which, because the error numbers differ between systems.
		other, noIPv6 := lc.Listen(ctx, "tcp6", "[::1]:0")
		if noIPv6 != nil {
			return []net.Listener{v4}, nil
		}
		other.Close()
		return nil, errors.Join(err, v4.Close())
	}
}
