package web

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/daemon"
	"coffer/internal/advice"
	"coffer/internal/notify"
	"coffer/machine"
	"coffer/machine/history"
	"coffer/service"
)

// Visit returns the [service.API] for a read-only session (see [machine.Visit]), in which the web UI offers only browsing
// and restoring.
func Visit(m *machine.Machine) service.API {
	return &visit{machine: m, opened: make(map[string]*history.History)}
}

// visit implements a read-only session. It runs no backups, so it has no status or events.
type visit struct {
	machine *machine.Machine

	mu     sync.Mutex
	opened map[string]*history.History // by host; listing is slow without a cache
}

var errVisit = errors.New("this machine is not set up and can only read backups")

func (v *visit) History(ctx context.Context, host string) (*history.History, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if h := v.opened[host]; h != nil {
		return h, nil
	}

	h, err := history.Open(ctx, v.machine, history.From{Host: host})
	if err != nil {
		return nil, v.machine.Targets()[0].Explain(err)
	}
	v.opened[host] = h
	return h, nil
}

func (v *visit) Machine() *machine.Machine                   { return v.machine }
func (*visit) Status() daemon.Status                         { return daemon.Status{} }
func (*visit) Activity() []daemon.Event                      { return nil }
func (*visit) Subscribe(context.Context) <-chan daemon.Event { return nil }
func (*visit) Note(daemon.Event)                             {}
func (*visit) Alert(string, advice.Hint)                     {}
func (*visit) AwaitAlerts(context.Context)                   {}
func (*visit) Pause(time.Duration)                           {}
func (*visit) Resume()                                       {}
func (*visit) Eject(context.Context, string) error           { return errVisit }
func (*visit) ReloadSettings() daemon.Configured             { return daemon.Configured{Error: errVisit.Error()} }
func (*visit) TestNotify(context.Context) []notify.Delivery  { return nil }

func (*visit) Backup(context.Context, daemon.BackupRequest, func(daemon.Event)) ([]daemon.Event, error) {
	return nil, fmt.Errorf("backing up: %w", errVisit)
}

// visiting reports whether w serves a read-only session.
func (w *Web) visiting() bool { return w.config.Machine().Visit != nil }

// offered returns the routes that this web UI should serve. In a read-only session, it removes from the map those that
// are not needed for browsing and restoring.
func (w *Web) offered(routes map[string]handler) map[string]handler {
	if !w.visiting() {
		return routes
	}

	maps.DeleteFunc(routes, func(pattern string, _ handler) bool {
		path := pattern[strings.IndexByte(pattern, '/'):]
		restores := strings.HasPrefix(path, "/files") && path != "/files/back"
		return !restores && !slices.Contains([]string{"/", "/events", "/logout"}, path)
	})
	routes["GET /{$}"] = w.do(func(*http.Request) error { return nil }, "/files")
	return routes
}

// sections returns the entries of the navigation.
func (w *Web) sections() []section {
	if !w.visiting() {
		return sections
	}
	return slices.DeleteFunc(slices.Clone(sections), func(s section) bool { return s.Paths[0] != "/files" })
}
