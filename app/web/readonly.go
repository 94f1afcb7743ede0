package web

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/internal/advice"
	"coffer/internal/notify"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/checkup"
)

// ReadOnlyAPI returns the [service.API] for a read-only session (see [machine.ReadOnlySession]), in which the web UI
// offers only browsing and restoring.
func ReadOnlyAPI(m *machine.Machine) service.API {
	return &readOnlyAPI{machine: m, opened: make(map[string]*catalog.Catalog)}
}

// readOnlyAPI implements a read-only session. It runs no backups, so it has no status or events.
type readOnlyAPI struct {
	machine *machine.Machine

	mu     sync.Mutex
	opened map[string]*catalog.Catalog // by host; listing is slow without a cache
}

var errReadOnly = errors.New("this computer is not set up and can only read backups")

func (a *readOnlyAPI) Catalog(ctx context.Context, host string) (*catalog.Catalog, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if cat := a.opened[host]; cat != nil {
		return cat, nil
	}

	cat, err := catalog.Open(ctx, a.machine, catalog.Query{Host: host})
	if err != nil {
		return nil, a.machine.Targets()[0].Explain(err)
	}
	a.opened[host] = cat
	return cat, nil
}

func (a *readOnlyAPI) Machine() *machine.Machine                   { return a.machine }
func (*readOnlyAPI) Listings() uint64                              { return 0 }
func (*readOnlyAPI) Status() daemon.Status                         { return daemon.Status{} }
func (*readOnlyAPI) Traffic() daemon.Traffic                       { return daemon.Traffic{} }
func (*readOnlyAPI) Password() checkup.Password                    { return checkup.Password{State: checkup.NoPassword} }
func (*readOnlyAPI) CheckVault(context.Context)                    {}
func (*readOnlyAPI) Activity() []daemon.Event                      { return nil }
func (*readOnlyAPI) Subscribe(context.Context) <-chan daemon.Event { return nil }
func (*readOnlyAPI) Publish(daemon.Event)                          {}
func (*readOnlyAPI) Alert(string, advice.Hint)                     {}
func (*readOnlyAPI) AwaitAlerts(context.Context)                   {}
func (*readOnlyAPI) Pause(time.Duration)                           {}
func (*readOnlyAPI) Resume()                                       {}
func (*readOnlyAPI) Eject(context.Context, string) error           { return errReadOnly }
func (*readOnlyAPI) ReloadSettings() daemon.ReloadResult {
	return daemon.ReloadResult{Error: errReadOnly.Error()}
}
func (*readOnlyAPI) TestNotify(context.Context) []notify.Delivery { return nil }

func (*readOnlyAPI) Backup(context.Context, daemon.BackupRequest, func(daemon.Event)) ([]daemon.Event, error) {
	return nil, fmt.Errorf("backing up: %w", errReadOnly)
}

// isReadOnly reports whether w serves a read-only session.
func (w *Web) isReadOnly() bool { return w.config.Machine().ReadOnly != nil }

// filterRoutes returns the routes that this web UI should serve. In a read-only session, it removes from the map those that
// are not needed for browsing and restoring.
func (w *Web) filterRoutes(routes map[string]handler) map[string]handler {
	if !w.isReadOnly() {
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

// sections returns the entries of the navigation for the given view. Buckets is among them only while the S3 gateway is on,
// or if the view belongs to it.
func (w *Web) sections(view *url.URL) []section {
	gatewayIsOff := w.config.Machine().Settings.S3.Listen == ""
	return slices.DeleteFunc(slices.Clone(sections), func(s section) bool {
		if w.isReadOnly() {
			return s.Paths[0] != "/files"
		}
		return s.Paths[0] == "/buckets" && gatewayIsOff && !s.Has(view)
	})
}
