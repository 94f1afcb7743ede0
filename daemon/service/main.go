// Package service runs the backup scheduler (package daemon) and the S3 gateway (package proxy) in one process,
// serves the web UI that its caller provides, and lets commands control it over a socket with a [Client]. service.go
// wires the parts together.
//
// The service reads the coffer.toml written by "coffer setup", and is started by "coffer service" or the cofferd
// link:
//
//	cofferd [--config FILE]
//	cofferd [--config FILE] --tell
//
// It runs in the foreground until SIGINT or SIGTERM, and reloads its configuration on SIGHUP. With --tell, it only
// sends a notification that the service has failed. The exit status is 0 after a clean stop, 1 on failure, 2 for a
// usage error, 75 if it is already running, and 78 for a configuration error.
//
// [Start] registers the service with systemd or, on Windows and macOS, to run at login.
package service

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"coffer"
	"coffer/internal/action"
	"coffer/internal/config"
)

// Exit statuses, as in sysexits.h.
const (
	exitFailed  = 1
	exitUsage   = 2
	exitRunning = 75
	exitConfig  = 78
)

// Main runs the service with the given command-line arguments until it is stopped, and returns the exit status. The
// service calls newWebUI whenever it opens a port for the web UI.
func Main(args []string, newWebUI NewWebUI) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := start(ctx, args, newWebUI)
	if err == nil || errors.Is(err, flag.ErrHelp) {
		return 0
	}

	fmt.Fprintln(os.Stderr, "cofferd: error:", err)
	if exitErr, ok := errors.AsType[*exitError](err); ok {
		if exitErr.hint != "" {
			fmt.Fprintln(os.Stderr, "cofferd: hint:", exitErr.hint)
		}
		return exitErr.status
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

// start parses the command line and runs the service, unless --version or --tell is given.
func start(ctx context.Context, args []string, newWebUI NewWebUI) error {
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP) // as early as possible, because an unhandled SIGHUP stops the process
	defer signal.Stop(hup)

	flags := flag.NewFlagSet("cofferd", flag.ContinueOnError)
	name := flags.String("config", config.SettingsFile(), "read this `FILE`")
	notifyOnly := flags.Bool("tell", false, "only notify people that the service has failed")
	version := flags.Bool("version", false, "print the version and exit")
	if err := flags.Parse(args); err != nil || flags.NArg() > 0 {
		err = cmp.Or(err, fmt.Errorf("unexpected argument %q", flags.Arg(0)))
		return &exitError{err, exitUsage, `"cofferd --help" lists the flags`}
	}

	file, err := filepath.Abs(*name)
	switch {
	case err != nil:
		return err
	case *version:
		fmt.Println("cofferd", coffer.Version())
		return nil
	case *notifyOnly:
		return notifyFailure(ctx, file, serviceFailure())
	}

	err = runUntilStopped(ctx, file, hup, newWebUI)
	switch {
	case errors.Is(err, errRunning):
		return &exitError{err, exitRunning,
			fmt.Sprintf("to query the running service, use %q", action.ShowStatus)}
	case errors.Is(err, syscall.EROFS): // the state folder is on a read-only file system
		return &exitError{err, exitConfig, ""}
	}
	return err
}
