package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"sync"

	"go.uber.org/zap"

	"coffer"
	"coffer/hsm"
	"coffer/internal/collector"
	"coffer/internal/flock"
	"coffer/internal/telemetry"
	"coffer/vault/node"
)

// lockFile is locked while a server runs. A second server in the same directory would replace the keys or damage the
// ledger.
func lockFile(dir string) string { return filepath.Join(dir, "lock") }

// serve runs the server until ctx is done.
func serve(ctx context.Context, dir string) (err error) {
	unlock, err := flock.TryLock(lockFile(dir))
	if errors.Is(err, flock.ErrLocked) {
		return hinted(fmt.Errorf("another server runs in %s", dir), "stop it first, or use another directory")
	}
	if err != nil {
		return err
	}
	defer unlock()
	s, err := readSettings(dir)
	if err != nil {
		return err
	}
	apps, err := s.keys()
	if err != nil {
		return fmt.Errorf("%s: %w", settingsFile(dir), err)
	}
	defer func() {
		if errors.Is(err, hsm.ErrPIN) { // systemd must not try again, because an HSM locks itself after a few wrong PINs
			err = &hintedError{err, "correct it in " + s.HSM.PINPath(dir) + ", and run: coffer-vault up", 78}
		}
	}()
	log := telemetry.NewLogger(zap.NewAtomicLevel())
	registry := telemetry.NewRegistry(coffer.Version())
	keys, err := openKeys(dir, s.HSM)
	if err != nil {
		return err
	}
	defer keys.Close()
	listener, err := net.Listen("tcp", s.Listen)
	if err != nil {
		return err
	}

	loaded := collector.LimitVault()
	n, err := node.New(node.Config{
		Dir: dir, Name: s.Name, Address: s.Address, Listener: listener, Certificate: *keys.Certificate,
		Token: keys, ErrLost: hsm.ErrBlob, ErrFull: hsm.ErrFull, Apps: apps, MaxAccounts: s.MaxAccounts,
		Log: log, Metrics: telemetry.Prefix(registry, "vault"),
	})
	if err != nil {
		listener.Close()
		return err
	}
	loaded(n.Accounts())

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	defer wg.Wait()

	// A server without its HSM would count guesses, but not answer them.
	wg.Go(func() { cancel(keys.Watch(ctx)) })
	wg.Go(func() { cancel(serveControl(ctx, dir, n, keys.Location, func() { cancel(nil) })) })
	if conn, err := net.ListenPacket("udp4", s.Listen); err == nil { // laptops in the home network also find the server by its address
		context.AfterFunc(ctx, func() { conn.Close() })
		wg.Go(func() { node.AnswerDiscovery(conn) })
	}
	if s.Metrics != "" {
		wg.Go(func() { cancel(serveMetrics(ctx, s.Metrics, registry)) })
	}
	notify := telemetry.NewNotifier(log)
	notify.Ready()
	defer notify.Stopping()
	cancel(n.Run(ctx))
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return nil
}
