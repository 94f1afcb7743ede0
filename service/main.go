// Package service watches folders and backs them up, shows the local page, and serves the S3 endpoint. It reads
// coffer.toml, which "coffer setup" writes. "coffer service" runs it, and so does the link cofferd.
//
//	cofferd [--config FILE]
//	cofferd [--config FILE] --tell
//
// It runs in the foreground. SIGINT and SIGTERM stop it, and SIGHUP makes it read the settings again.
// With --tell, it only notifies people that the service has failed. Exit status: 0 stopped, 1 failed,
// 2 wrong usage, 75 already running, 78 wrong settings.
//
// [Start] makes the system run the service: with systemd, or on Windows and macOS at each login.
package service

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer"
	"coffer/daemon"
	"coffer/daemon/notify"
	"coffer/daemon/power"
	"coffer/internal/config"
	"coffer/internal/telemetry"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/apps"
)

// Exit statuses, as in sysexits.h.
const (
	exitFailed  = 1
	exitUsage   = 2
	exitRunning = 75
	exitConfig  = 78
)

// Main runs the service with the arguments args until the process gets a signal. It returns the exit status.
func Main(args []string) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := run(ctx, args)
	if err == nil || errors.Is(err, flag.ErrHelp) {
		return 0
	}
	fmt.Fprintln(os.Stderr, "cofferd: error:", err)
	var fault *exitError
	if errors.As(err, &fault) {
		if fault.hint != "" {
			fmt.Fprintln(os.Stderr, "cofferd: hint:", fault.hint)
		}
		return fault.status
	}
	return exitFailed
}

// exitError is an error with its exit status and a hint.
type exitError struct {
	error
	status int
	hint   string
}

func (e *exitError) Unwrap() error { return e.error }

// start contains the settings and the log of a new process.
type start struct {
	file  string // the settings file
	read  string // state of file when c was read
	tell  bool   // notify people that the service has failed, then exit
	c     *config.User
	level zap.AtomicLevel // of log
	log   *zap.Logger
	reg   *prometheus.Registry
}

// begin reads the command line and the settings, and opens the log.
func begin(args []string) (s start, err error) {
	flags := flag.NewFlagSet("cofferd", flag.ContinueOnError)
	flags.StringVar(&s.file, "config", config.UserFile(), "read this `FILE`")
	flags.BoolVar(&s.tell, "tell", false, "only notify people that the service has failed")
	version := flags.Bool("version", false, "print the version and exit")
	err = flags.Parse(args)
	if err == nil && flags.NArg() > 0 {
		err = fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	switch {
	case errors.Is(err, flag.ErrHelp):
		return s, err
	case err != nil:
		return s, &exitError{err, exitUsage, `"cofferd --help" lists the flags`}
	case *version:
		fmt.Println("cofferd", coffer.Version())
		return s, flag.ErrHelp
	}
	if s.file, err = filepath.Abs(s.file); err != nil {
		return s, err
	}
	s.read = stateOf(s.file) // before reading, so a later change is noticed
	if s.tell {
		s.c = config.LoadNotify(s.file)
	} else if s.c, err = config.LoadUser(s.file); err != nil {
		return s, &exitError{err, exitConfig, `correct the settings with "coffer config edit", or create them with "coffer setup"`}
	}
	if s.level, err = zap.ParseAtomicLevel(s.c.Log.Level); err != nil {
		return s, &exitError{err, exitConfig, ""}
	}
	s.log = telemetry.NewLogger(s.level)
	s.reg = telemetry.NewRegistry(coffer.Version())
	return s, nil
}

// run starts all parts of the service and waits until ctx is done.
func run(ctx context.Context, args []string) error {
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP) // as early as possible, because an unhandled SIGHUP stops the process
	defer signal.Stop(hup)
	s, err := begin(args)
	if err != nil {
		return err
	}
	if s.tell {
		return tell(ctx, s, failure())
	}
	c, log, reg := s.c, s.log, s.reg
	ring, err := keyring.Load(c.StateDir)
	if err != nil {
		return &exitError{err, exitConfig, `run "coffer setup", or "coffer recover" to continue with old backups`}
	}
	m, err := machine.New(s.file, c, ring, machine.Options{Log: log, Metrics: reg})
	if err != nil {
		return &exitError{err, exitConfig, ""}
	}
	repo := newRepository(m)
	listen, vault := new(ports), &vaultWatch{repo: repo}
	gateway := newGateway(c, repo, listen, log, reg)
	page := &webPage{repo: repo, ports: listen, log: log.Named("web"), links: make(chan func() string)}
	systemd := telemetry.NewNotifier(log)
	people := notify.New(c, log.Named("notify"))
	supply := power.New(powerConfig(c), log.Named("power"))
	reload := &reloader{start: s, gateway: gateway, repo: repo, people: people, supply: supply, systemd: systemd}
	reload.seen.Store(s.read + certificateState(c))
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	g, ctx := errgroup.WithContext(ctx)
	started := func() {
		systemd.Ready()
		g.Go(func() error { return reload.run(ctx, hup) })
	}
	d := daemon.New(daemon.Config{
		Settings: settings(c, c, repo, log), StateDir: c.StateDir, Host: c.Host, Version: coffer.Version(),
		Open: repo.openToBackUp, Run: apps.RunShell, Hold: supply.Hold, Reload: reload.reload,
		Inspect: repo.checkPrograms,
		Problems: func() []daemon.Problem {
			return slices.Concat(repo.problems(), listen.problems(), gateway.problems(), vault.problems())
		},
		Notify: people.Tell, Notified: people.Channels, TestNotify: people.Test,
		Control: c.Control, Endpoint: gateway.url, CheckObjects: gateway.checkObjects, Login: page.login, Started: started, Stop: stop,
		Log: log.Named("daemon"), Metrics: telemetry.Prefix(reg, ""),
	})
	reload.d, repo.reload = d, func() { d.ReloadSettings() }
	forPeople, forSystemd := d.Subscribe(ctx), d.Subscribe(ctx) // before the first event
	g.Go(func() error { return running(d.Run(ctx)) })
	g.Go(func() error { return gateway.run(ctx) })
	g.Go(func() error { return page.run(ctx, d) })
	g.Go(func() error { return serveMetrics(ctx, c, listen, reg, log) })
	g.Go(func() error { return vault.run(ctx) })
	g.Go(func() error { return people.Run(ctx, forPeople) })
	g.Go(func() error { return supply.Run(ctx, d.Busy) })
	g.Go(func() error { return systemd.Watchdog(ctx, d.Alive) })
	g.Go(func() error { return tellStatus(ctx, d, forSystemd, systemd) })
	g.Go(func() error { <-ctx.Done(); systemd.Stopping(); return nil })
	return g.Wait()
}

// running adds the exit status to an error of [daemon.Daemon.Run].
func running(err error) error {
	switch {
	case errors.Is(err, daemon.ErrRunning):
		return &exitError{err, exitRunning, `to ask the service that is running, use "coffer status"`}
	case errors.Is(err, syscall.EROFS): // the state folder is on a read-only file system
		return &exitError{err, exitConfig, ""}
	}
	return err
}
