package service

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer"
	"coffer/daemon"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/env"
	"coffer/internal/flock"
	"coffer/internal/notify"
	"coffer/internal/power"
	"coffer/internal/serve"
	"coffer/internal/telemetry"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/checkup"
)

// service holds all components of the process. It extends the daemon with what the web UI and the control socket need
// from the others.
type service struct {
	*daemon.Daemon // set by run
	s3             *endpoint.Runner
	ports          ports
	systemd        *telemetry.Notifier
	level          zap.AtomicLevel // of the log
	metrics        *prometheus.Registry
	stop           func() // ends the process
	stopComponents context.CancelCauseFunc
	socket         os.FileInfo // of the control socket when it was opened; may be nil

	newWebUI    NewWebUI // nil: there is no web UI
	webUIWanted chan struct{}
	webUI       atomic.Pointer[WebUI] // nil while it has no port
	catalogs    *catalog.Loader
	listings    atomic.Uint64 // see [API.Listings]

	reloading         sync.Mutex
	loadedFingerprint atomic.Value // string: the state of the files when they were last read

	checks   checkup.Monitor
	reloaded chan struct{} // has room for one signal; see recheckSettings

	mu          sync.Mutex // protects what problems reads, because the daemon may call it before run has set Daemon
	machine     *machine.Machine
	settingsErr error // in the settings file
}

// Env replaces the control socket, the ports and the log in simulations, which run without systemd. See
// package env.
type Env interface {
	Listen(address string) (net.Listener, error)
	Dial(ctx context.Context, address string) (net.Conn, error)
	Logger() *zap.Logger
	SettingsInterval() time.Duration // between two checks whether the settings have changed
}

// Run runs the service with the given configuration file until ctx is done. Unlike [Main], it does not handle signals.
// It has no web UI if newWebUI is nil.
func Run(ctx context.Context, file string, newWebUI NewWebUI) error {
	return runUntilStopped(ctx, file, nil, newWebUI)
}

// runUntilStopped runs the service until it is stopped or fails. After [service.relocate], it opens the service again.
func runUntilStopped(ctx context.Context, file string, hup <-chan os.Signal, newWebUI NewWebUI) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for {
		s, err := open(file)
		if err != nil {
			return err
		}

		s.stop = stop
		s.newWebUI = newWebUI
		if err := s.run(ctx, hup); err != nil || ctx.Err() != nil {
			return err
		}
	}
}

// open loads the configuration and the key and returns a service that is not yet running. Its errors carry the exit
// status exitConfig.
func open(file string) (*service, error) {
	state := fingerprintFiles(file) // before reading, so that a later change is noticed
	c, err := config.Load(file)
	if err != nil {
		return nil, &exitError{err, exitConfig,
			fmt.Sprintf("correct the settings with %q, or create them with %q", action.EditSettings, action.Setup)}
	}

	s := &service{
		metrics:     telemetry.NewRegistry(coffer.Version()),
		webUIWanted: make(chan struct{}),
		reloaded:    make(chan struct{}, 1),
	}
	if s.level, err = zap.ParseAtomicLevel(c.Log.Level); err != nil {
		return nil, &exitError{err, exitConfig, ""}
	}

	ring, err := keyring.Load(c.StateDir)
	if err != nil {
		return nil, &exitError{err, exitConfig,
			fmt.Sprintf("run %q, or %q to continue with old backups", action.Setup, action.Recover)}
	}

	log := telemetry.NewLogger(s.level)
	if e, simulated := env.As[Env](); simulated {
		log = e.Logger()
	}
	if s.machine, err = machine.New(file, c, ring,
		machine.Options{Log: log, Metrics: s.metrics, Service: true}); err != nil {
		return nil, &exitError{err, exitConfig, ""}
	}

	s.systemd = telemetry.NewNotifier(log)
	s.loadedFingerprint.Store(state + fingerprintKeys(s.machine))
	return s, nil
}

// lockName is the file in the state folder that a running service locks.
const lockName = "daemon.lock"

// run starts all parts, and waits until ctx is done and they have stopped.
func (s *service) run(ctx context.Context, hup <-chan os.Signal) error {
	m := s.machine
	c := s.machine.Settings

	// Only one service may use a state folder.
	unlock, err := flock.TryLock(filepath.Join(c.StateDir, lockName))
	if errors.Is(err, flock.ErrLocked) {
		err = errRunning
	}
	if err != nil {
		return fmt.Errorf("state folder %s: %w", c.StateDir, err)
	}
	defer unlock()

	socket, err := listen(ctx, c.Control)
	if err != nil {
		return fmt.Errorf("control socket %s: %w", c.Control, err)
	}
	s.socket, _ = os.Lstat(c.Control) // a simulated socket is no file
	defer func() {
		if !s.lostSocket() {
			_ = os.Remove(c.Control) // otherwise, the next service does
		}
	}()

	ctx, s.stopComponents = context.WithCancelCause(ctx)
	defer s.stopComponents(nil)
	group, ctx := errgroup.WithContext(ctx)
	s.s3 = endpoint.NewRunner(endpointHost{s}, m, s.metrics)
	m.Objects = s.s3
	s.Daemon = daemon.Start(ctx,
		daemon.Config{Machine: m, Problems: s.problems, Metrics: telemetry.Prefix(s.metrics, "")})
	s.catalogs = catalog.NewLoader(ctx, s.recordListing)
	m.Log.Info("control socket", zap.String("path", c.Control))
	s.systemd.Ready()

	control := serve.Server{Handler: http.HandlerFunc(s.control), Drain: controlDrain}

	// The control socket closes only after the daemon has ended, so that clients get its last events.
	serving, stopServing := context.WithCancel(context.Background())
	group.Go(func() error {
		defer stopServing()
		return s.Wait()
	})

	webUIAddress := func(c *config.Settings) string { return c.Web.Listen }
	metricsAddress := func(c *config.Settings) string { return c.Metrics.Listen }
	group.Go(func() error { return control.Run(serving, socket) })
	group.Go(func() error { return s.s3.Run(ctx) })
	group.Go(func() error { return s.followAddress(ctx, webUIAddress, s.serveWebUI) })
	group.Go(func() error { return s.followAddress(ctx, metricsAddress, s.serveMetrics) })
	group.Go(func() error { return s.watchSettings(ctx, hup) })
	group.Go(func() error { return s.repeatChecks(ctx) })
	group.Go(func() error { return s.recheckSettings(ctx) })
	group.Go(func() error { return s.updateSystemdStatus(ctx) })
	go power.KeepAwake(ctx, s.Busy)
	go s.adjustPriority(ctx)

	// Keep pinging the systemd watchdog while the components shut down for a relocation. If one hangs, Alive stops
	// the pings.
	pinging, endPings := context.WithCancel(context.Background())
	defer endPings()
	go s.systemd.Watchdog(pinging, s.Alive)
	return group.Wait()
}

// lostSocket reports whether the control socket has been deleted or replaced, so that no command can reach this service.
func (s *service) lostSocket() bool {
	if s.socket == nil {
		return false
	}
	now, err := os.Lstat(s.Machine().Settings.Control)
	return errors.Is(err, fs.ErrNotExist) || (err == nil && !os.SameFile(now, s.socket))
}

// Status returns the daemon's status together with that of the S3 gateway.
func (s *service) Status() daemon.Status {
	st := s.Daemon.Status()
	st.HidesTrusted = hidesTrusted()
	st.Endpoint = s.s3.URL()
	st.EndpointHealth = s.s3.Health(s.Machine().Settings)
	for i, t := range st.Targets {
		if health := st.EndpointHealth; health != nil && health.Target == t.Name {
			st.Targets[i].ObjectBytes = health.Bytes
		}
	}
	return st
}

// TestNotify sends a test message on every notification channel.
func (s *service) TestNotify(ctx context.Context) []notify.Delivery {
	return notify.Test(ctx, s.Machine().Settings)
}

// updateSystemdStatus keeps the service's line in "systemctl status" up to date until ctx is done. Progress
// events do not cause an update.
func (s *service) updateSystemdStatus(ctx context.Context) error {
	events := s.Subscribe(ctx)
	var e daemon.Event
	for {
		if e.Kind != daemon.Progress {
			// One status covers all events so far.
			for range len(events) {
				<-events
			}
			s.systemd.Status(s.Status().String())
			s.RestAfterStatus(ctx)
		}
		select {
		case <-ctx.Done():
			// systemd kills a process that continues after this report.
			if !errors.Is(context.Cause(ctx), errRelocated) {
				s.systemd.Stopping()
			}
			return nil
		case e = <-events:
		}
	}
}

// serveMetrics serves metrics at address, if one is configured.
func (s *service) serveMetrics(ctx context.Context, address string) error {
	if address == "" {
		return nil
	}
	l := s.ports.open(ctx, "metrics", listenOn(address))
	if l == nil {
		return nil
	}
	s.Machine().Log.Info("metrics", zap.Stringer("listen", l[0].Addr()))
	handler := telemetry.Handler(s.metrics, config.Metrics{Listen: address}.OnLoopback())
	return serve.Server{Handler: handler, Drain: time.Second}.Run(ctx, l[0])
}

// endpointHost implements [endpoint.Service].
type endpointHost struct{ *service }

func (h endpointHost) Reload() error {
	if reloaded := h.ReloadSettings(); reloaded.Error != "" {
		return errors.New(reloaded.Error)
	}
	return nil
}

func (h endpointHost) Listen(ctx context.Context, address string, tried func(error)) net.Listener {
	all := h.ports.open(ctx, "S3 gateway", func(ctx context.Context) ([]net.Listener, error) {
		all, err := listenOn(address)(ctx)
		tried(err)
		return all, err
	})
	if all == nil {
		return nil
	}
	return all[0]
}
