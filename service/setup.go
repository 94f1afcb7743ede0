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

	// NewPage creates the wizard, which will be served on the given port until ctx is done.
	NewPage func(ctx context.Context, port int) SetupPage

	// Show is called with the initial login links.
	Show func(Links) error
}

// SetupPage is the web UI of a machine that is not set up.
type SetupPage interface {
	Page

	// Wait returns when the page is no longer needed.
	Wait() error
}

// SetupLinks returns fresh login links from a running [ServeSetup], or [ErrNotRunning] if there is none.
func SetupLinks(ctx context.Context, stateDir string) (Links, error) {
	return NewClient(filepath.Join(stateDir, setupSocket)).Links(ctx)
}

// ServeSetup serves the setup wizard on a free port. It needs neither a configuration nor a running service. It returns
// the result of [SetupPage.Wait].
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

		links, err := SetupLinks(ctx, p.StateDir)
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
func (p Setup) serve(ctx context.Context) error {
	socket := filepath.Join(p.StateDir, setupSocket)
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

	page := p.NewPage(ctx, portOf(all))
	serving.Go(func() error { return servePageOn(ctx, page, all, zap.NewNop()) })
	serving.Go(func() error { return serve.Server{Handler: giveLinks(page), Drain: controlDrain}.Run(ctx, control) })
	serving.Go(func() error { return p.Show(newLinks(page, os.Geteuid())) })
	serving.Go(func() error {
		defer stop()
		return page.Wait()
	})
	return serving.Wait()
}

// giveLinks returns a handler for [Client.Links] that accepts only the current user and root.
func giveLinks(page Page) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		uid, err := peer(serve.Conn(r))
		if err != nil || !trusted(uid) {
			http.Error(w, ErrNotOwner.Error(), http.StatusForbidden)
			return
		}

		// This fails only if the client has disconnected.
		_ = json.NewEncoder(w).Encode(newLinks(page, int(uid)))
	})
}
