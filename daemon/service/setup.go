package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer/internal/flock"
	"coffer/internal/serve"
)

// Files in the state directory that belong to a running setup.
const (
	setupSocket = "setup.sock" // gives links, as the control socket does
	setupLock   = "setup.lock"
)

// Setup configures the web UI served by [ServeSetup]. All fields are required.
type Setup struct {
	StateDir string

	// NewWebUI creates the wizard, which will be served on the given port until ctx is done.
	NewWebUI func(ctx context.Context, port int) SetupWebUI

	// Show is called with the initial login links.
	Show func(LoginLinks) error
}

// SetupWebUI is the web UI of a machine that is not set up.
type SetupWebUI interface {
	WebUI

	// Wait returns when the web UI is no longer needed.
	Wait() error
}

// SetupLoginLinks returns fresh login links from a running [ServeSetup], or [ErrNotRunning] if there is none.
func SetupLoginLinks(ctx context.Context, stateDir string) (LoginLinks, error) {
	return NewClient(filepath.Join(stateDir, setupSocket)).LoginLinks(ctx)
}

// ServeSetup serves the setup wizard on a free port. It needs neither a configuration nor a running service. It returns
// the result of [SetupWebUI.Wait].
//
// If another process is already serving the wizard, ServeSetup just shows that process's login links.
func ServeSetup(ctx context.Context, p Setup) error {
	if err := os.MkdirAll(p.StateDir, 0o700); err != nil {
		return fmt.Errorf("creating the state folder: %w", err)
	}

	// A double click on an icon can start two processes at once.
	for ctx.Err() == nil {
		unlock, err := flock.TryLock(filepath.Join(p.StateDir, setupLock))
		if err == nil {
			defer unlock()
			return p.serve(ctx)
		}
		if !errors.Is(err, flock.ErrLocked) {
			return err
		}

		links, err := SetupLoginLinks(ctx, p.StateDir)
		if err == nil {
			return p.Show(links)
		}
		if !errors.Is(err, ErrNotRunning) {
			return err
		}

		// The other process is starting or ending.
		time.Sleep(100 * time.Millisecond)
	}
	return ctx.Err()
}

// serve implements [ServeSetup] in the process that holds the lock. It serves the web UI, and a socket from which
// later processes can get login links, until the UI is no longer needed or an error occurs.
func (s Setup) serve(ctx context.Context) error {
	socket := filepath.Join(s.StateDir, setupSocket)
	control, err := listenAt(socket)
	if err != nil {
		return fmt.Errorf("opening %s: %w", socket, err)
	}
	defer os.Remove(socket)
	defer control.Close()

	all, err := onLoopback("127.0.0.1:0")(ctx)
	if err != nil {
		return fmt.Errorf("opening a port for the web UI: %w", err)
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	serving, ctx := errgroup.WithContext(ctx)

	ui := s.NewWebUI(ctx, portOf(all))
	serving.Go(func() error { return serveWebUIOn(ctx, ui, all, zap.NewNop()) })
	serving.Go(func() error {
		return serve.Server{Handler: loginLinksHandler(ui), Drain: controlDrain}.Run(ctx, control)
	})
	serving.Go(func() error { return s.Show(newLoginLinks(ui, os.Geteuid())) })
	serving.Go(func() error {
		defer stop()
		return ui.Wait()
	})
	return serving.Wait()
}

// loginLinksHandler returns a handler for [Client.LoginLinks] that accepts only the current user and root.
func loginLinksHandler(ui WebUI) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		uid, err := peerUID(serve.Conn(r))
		if err != nil || !isTrustedUser(uid) {
			http.Error(w, ErrNotOwner.Error(), http.StatusForbidden)
			return
		}

		// This fails only if the client has disconnected.
		_ = json.NewEncoder(w).Encode(newLoginLinks(ui, int(uid)))
	})
}
