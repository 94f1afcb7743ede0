//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"coffer"
	"coffer/hsm"
	"coffer/hsm/keystore"
	"coffer/internal/collector"
	"coffer/internal/flock"
	"coffer/internal/secret"
	"coffer/internal/telemetry"
	"coffer/vault/node"
)

// lockFile returns the file that is locked while a server runs. A second server in the same directory would replace the
// keys or damage the ledger.
func lockFile(dir string) string { return filepath.Join(dir, "lock") }

// serve runs the server until ctx is done.
func serve(ctx context.Context, dir string) error {
	unlock, err := flock.TryLock(lockFile(dir))
	if errors.Is(err, flock.ErrLocked) {
		return withHint(fmt.Errorf("another server is running in %s", dir), "stop it first, or use another directory")
	}
	if err != nil {
		return err
	}
	defer unlock()

	s, err := readSettings(dir)
	if err != nil {
		return err
	}
	if wasExported(dir) {
		return errExported
	}
	err = openAndRun(ctx, dir, s)

	// systemd must not try again, because an HSM locks itself after a few wrong PINs.
	if errors.Is(err, hsm.ErrPIN) {
		return &hintedError{err, "correct it in " + s.HSM.PINPath(dir) + " and run: coffer-vault up", exitWrongPIN}
	}
	return err
}

// server holds the components of a running server.
type server struct {
	dir      string
	settings *settings
	keys     *keystore.Store
	node     *node.Node
	log      *zap.Logger
	registry *prometheus.Registry
}

// openAndRun opens the key store, the TCP listener and the ledger of password guesses, and runs the server until ctx
// is done.
func openAndRun(ctx context.Context, dir string, s *settings) error {
	apps, err := s.keys()
	if err != nil {
		return fmt.Errorf("%s: %w", settingsFile(dir), err)
	}
	log := telemetry.NewLogger(zap.NewAtomicLevel())
	registry := telemetry.NewRegistry(coffer.Version())

	if warning := sharedFolderWarning(dir); warning != "" {
		log.Warn(warning)
	}

	// The PIN file of an external HSM belongs to the operator.
	if s.HSM.Module == "" {
		if err := secret.UndoFSGroup(s.HSM.PINPath(dir)); err != nil {
			return err
		}
	}
	keys, err := openKeys(dir, s.HSM)
	if err != nil {
		return err
	}
	defer keys.Close()
	listener, err := net.Listen("tcp", s.Listen)
	if err != nil {
		return err
	}

	// Collect garbage more aggressively while node.New reads the ledger, and afterwards too if the vault is large.
	loaded := collector.TuneVault()
	n, err := node.New(node.Config{
		Dir:         dir,
		Name:        s.Name,
		Address:     s.Address,
		Listener:    listener,
		Certificate: *keys.Certificate,
		Token:       keys,
		ErrKeyLost:  hsm.ErrBlob,
		ErrFull:     hsm.ErrFull,
		Log:         log,
		Metrics:     telemetry.Prefix(registry, "vault"),
		Apps:        apps,
		MaxAccounts: s.MaxAccounts,
	})
	if err != nil {
		listener.Close()
		return err
	}
	loaded(n.Accounts())

	opened := &server{dir: dir, settings: s, keys: keys, node: n, log: log, registry: registry}
	return opened.run(ctx)
}

// run runs the node, the control socket, the metrics endpoint, discovery and the HSM health check. When any of them
// except discovery stops, it stops the others, waits for them and returns the first error.
func (s *server) run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	defer wg.Wait()

	// A server without its HSM would count guesses, but not answer them.
	wg.Go(func() { cancel(s.keys.Watch(ctx)) })
	wg.Go(func() { cancel(serveControl(ctx, s.dir, s.node, s.keys.Location, func() { cancel(nil) })) })
	if s.settings.Metrics != "" {
		wg.Go(func() { cancel(serveMetrics(ctx, s.settings.Metrics, s.registry, s.node)) })
	}

	// Discovery is optional, because clients on the local network can also reach the server by address.
	if conn, err := net.ListenPacket("udp4", s.settings.Listen); err == nil {
		context.AfterFunc(ctx, func() { conn.Close() })
		wg.Go(func() { node.ServeDiscovery(conn) })
	}

	notify := telemetry.NewNotifier(s.log)
	notify.Ready()
	defer notify.Stopping()

	// Report the error of the component that stopped first. Cancellation is not an error.
	cancel(s.node.Run(ctx))
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return nil
}
