package service

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer/daemon"
	"coffer/internal/advice"
	"coffer/internal/notify"
	"coffer/internal/serve"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/checkup"
)

const (
	webUIName        = "web UI"
	webUIDrain       = 5 * time.Second  // time for running downloads when the service stops
	webUIOpenTimeout = 10 * time.Second // time to open a port, which may be in use
)

// API is what the service offers to its web UI. Tests fake it to render every state.
type API interface {
	Machine() *machine.Machine                                          // with the current configuration
	Catalog(ctx context.Context, host string) (*catalog.Catalog, error) // host "" is this machine
	Listings() uint64                                                   // increases when a target has answered a call of Catalog, which may have returned by then
	Status() daemon.Status
	Traffic() daemon.Traffic        // of the S3 gateway
	Password() checkup.Password     // does not contact the vault
	CheckVault(ctx context.Context) // updates what Password returns
	Activity() []daemon.Event
	Subscribe(ctx context.Context) <-chan daemon.Event
	Backup(ctx context.Context, q daemon.BackupRequest, fn func(daemon.Event)) ([]daemon.Event, error)
	Pause(length time.Duration) // 0: until Resume
	Resume()
	Eject(ctx context.Context, target string) error
	Publish(daemon.Event)                // adds an event, such as a restore
	Alert(what string, hint advice.Hint) // see [daemon.Daemon.Alert]
	AwaitAlerts(ctx context.Context)     // see [daemon.Daemon.AwaitAlerts]
	ReloadSettings() daemon.ReloadResult
	TestNotify(ctx context.Context) []notify.Delivery
}

// WebUI is a web UI. This package opens its port and hands out its login links, while package web implements it.
type WebUI interface {
	http.Handler
	NewLoginURL() string           // see [LoginLinks.Secret]
	NewLoginURLFor(uid int) string // see [LoginLinks.UserBound]

	// Close interrupts the work that the web UI is doing and waits for it to end.
	Close()
}

// NewWebUI creates the web UI of a service, which will be served on the given port until ctx is done.
type NewWebUI func(ctx context.Context, api API, port int) WebUI

// serveWebUI serves the web UI until ctx is done. If no address is configured, it opens a free port when the first
// login link is requested.
func (s *service) serveWebUI(ctx context.Context, address string) error {
	if s.newWebUI == nil {
		return nil
	}
	if address == "" {
		select {
		case <-s.webUIWanted:
		case <-ctx.Done():
			return nil
		}
	}

	all := s.ports.open(ctx, webUIName, onLoopback(cmp.Or(address, "127.0.0.1:0")))
	if all == nil {
		return nil
	}

	ui := s.newWebUI(ctx, s, portOf(all))
	s.webUI.Store(&ui)
	defer s.webUI.Store(nil)
	return serveWebUIOn(ctx, ui, all, s.Machine().Log.Named("web"))
}

func portOf(all []net.Listener) int { return all[0].Addr().(*net.TCPAddr).Port }

// serveWebUIOn serves ui on all listeners until ctx is done, or until one of them fails. It then closes ui.
func serveWebUIOn(ctx context.Context, ui WebUI, all []net.Listener, log *zap.Logger) error {
	servers, ctx := errgroup.WithContext(ctx)

	// The server waits for the event streams of a flow, so the flow must end first.
	context.AfterFunc(ctx, ui.Close)
	defer ui.Close()

	for _, l := range all {
		log.Info("web UI", zap.Stringer("listen", l.Addr()))
		servers.Go(func() error { return serve.Server{Handler: ui, Drain: webUIDrain}.Run(ctx, l) })
	}
	return servers.Wait()
}

// ServeWebUI serves a web UI without a background service. It opens a free port, creates the UI for that port, passes
// its login links to show, and runs until ctx is done.
func ServeWebUI(ctx context.Context, log *zap.Logger, create func(port int) WebUI, show func(LoginLinks) error) error {
	all, err := onLoopback("127.0.0.1:0")(ctx)
	if err != nil {
		return fmt.Errorf("opening a port for the web UI: %w", err)
	}

	ui := create(portOf(all))
	serving, ctx := errgroup.WithContext(ctx)
	serving.Go(func() error { return serveWebUIOn(ctx, ui, all, log) })
	serving.Go(func() error { return show(newLoginLinks(ui, os.Geteuid())) })
	return serving.Wait()
}

// LoginLinks holds single-use login links for the web UI, which expire after five minutes.
type LoginLinks struct {
	// Secret works for any user, even through a tunnel, so it must never be passed as a command-line argument.
	Secret string

	// UserBound works only for the user who requested it and need not be kept secret. It is "" if the system cannot enforce
	// that.
	UserBound string `json:"Own"`
}

func newLoginLinks(ui WebUI, uid int) LoginLinks {
	return LoginLinks{Secret: ui.NewLoginURL(), UserBound: ui.NewLoginURLFor(uid)}
}

// login returns web UI login links for the user uid. If the web UI is not listening yet, login starts it and waits.
func (s *service) login(ctx context.Context, uid int) (LoginLinks, error) {
	ctx, cancel := context.WithTimeout(ctx, webUIOpenTimeout)
	defer cancel()
	for {
		if ui := s.webUI.Load(); ui != nil {
			return newLoginLinks(*ui, uid), nil
		}

		select {
		case s.webUIWanted <- struct{}{}:
		case <-time.After(20 * time.Millisecond):
		}
		if err := cmp.Or(s.ports.check(webUIName), ctx.Err()); err != nil {
			return LoginLinks{}, err
		}
	}
}

// Traffic implements [API].
func (s *service) Traffic() daemon.Traffic { return s.s3.Traffic() }

// Password implements [API].
func (s *service) Password() checkup.Password { return s.checks.Password(s.Machine()) }

// CheckVault implements [API].
func (s *service) CheckVault(ctx context.Context) {
	s.checks.CheckVault(ctx, s.Machine())
	s.CheckProblems()
}

// Catalog returns the backups of the machine with the name host, or of this machine if host is "". A target that is slow
// to answer is listed from the local cache at first; see [catalog.Loader].
func (s *service) Catalog(ctx context.Context, host string) (*catalog.Catalog, error) {
	m := s.Machine()

	// Any event may have changed the backups.
	cat, err := s.catalogs.Open(ctx, m, host, s.Status().Seq)
	return cat, m.Targets()[0].Explain(err)
}

// Listings implements [API].
func (s *service) Listings() uint64 { return s.listings.Load() }

// recordListing passes the result of listing a target on to the status and to the open pages.
func (s *service) recordListing(t *machine.Target, err error) {
	s.RecordContact(t.Name, err)
	s.listings.Add(1)
}
