package service

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer/daemon"
	"coffer/internal/config"
	"coffer/internal/env"
	"coffer/internal/flock"
	"coffer/keyring"
	"coffer/machine"
)

// settingsPollInterval is the interval at which the files are checked for changes.
const settingsPollInterval = 5 * time.Second

// watchSettings reloads on each SIGHUP, and when the settings file, the keys or the S3 gateway's certificate have
// changed. It also reloads when the control socket is gone.
func (s *service) watchSettings(ctx context.Context, hup <-chan os.Signal) error {
	interval := settingsPollInterval
	if e, simulated := env.As[Env](); simulated {
		interval = e.SettingsInterval()
	}

	for state := ""; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-hup:
		case <-time.After(interval):
			before := state
			m := s.Machine()
			state = fingerprintFiles(m.File) + fingerprintKeys(m) + s.fingerprintSocket()

			// Reload only if the files have changed and have been stable for two checks, since an editor may still be
			// writing.
			if state == s.loadedFingerprint.Load() || state != before {
				continue
			}
		}
		s.ReloadSettings() // the log and the status contain the error
	}
}

// fingerprintFiles identifies the contents of files by their sizes and times.
func fingerprintFiles(files ...string) (state string) {
	for _, file := range files {
		if info, err := os.Stat(file); err == nil {
			state += fmt.Sprintln(file, info.Size(), info.ModTime().UnixNano())
		}
	}
	return state
}

// fingerprintKeys returns a string that changes when the service must reload its keys. That happens when the S3
// gateway's TLS files or the backup key change. It also happens when a target starts or stops needing backups with a
// new key.
func fingerprintKeys(m *machine.Machine) string {
	state := fingerprintFiles(m.Settings.S3.TLSCert, m.Settings.S3.TLSKey) + m.Ring.Profile().Repository.String()
	for _, t := range m.Targets() {
		state += fmt.Sprint(t.BackupKeys().Rotating())
	}
	return state
}

// fingerprintSocket returns a string that is empty unless the service has lost its control socket.
func (s *service) fingerprintSocket() string {
	if s.lostSocket() {
		return "no socket"
	}
	return ""
}

// ReloadSettings reloads the configuration and the S3 gateway's certificate. If the file is invalid, the previous
// configuration stays in effect.
func (s *service) ReloadSettings() daemon.ReloadResult {
	s.reloading.Lock()
	defer s.reloading.Unlock()
	s.systemd.Reloading()
	defer s.systemd.Ready()
	defer s.Publish(daemon.Event{Kind: daemon.Reloaded})

	state := fingerprintFiles(s.Machine().File) // before reading, so that a later change is noticed
	err := s.reload()
	m := s.Machine()
	s.loadedFingerprint.Store(state + fingerprintKeys(m) + s.fingerprintSocket())
	s.s3.Reload(m) // even if the file is invalid, because the certificate may be new

	s.mu.Lock()
	s.machine = m
	s.settingsErr = err
	s.mu.Unlock()
	select {
	case s.reloaded <- struct{}{}:
	default:
	}

	if err != nil {
		m.Log.Error("configuration was not reloaded", zap.Error(err))
		return daemon.ReloadResult{Error: err.Error()}
	}
	m.Log.Info("configuration reloaded", zap.Int("folders", len(m.Settings.Folders)))
	return daemon.ReloadResult{}
}

// reload loads the configuration file and applies it to the daemon. If the state directory or control socket has
// changed or the socket is gone, it restarts all components instead. While the settings or the key are missing too, as after
// a wiped home directory, the service keeps running so that it can report the loss.
func (s *service) reload() error {
	m := s.Machine()
	next, err := config.Load(m.File)
	if err != nil {
		return err
	}

	if next.StateDir != m.Settings.StateDir || next.Control != m.Settings.Control || s.lostSocket() {
		return s.relocate(m.Settings, next)
	}

	if err := s.level.UnmarshalText([]byte(next.Log.Level)); err != nil {
		return err
	}

	// Make a new machine even if the settings are the same, because a file with an access key may be new.
	m, err = m.With(next)
	if err == nil {
		s.Reconfigure(m)
	}
	return err
}

// errRelocated is the cancellation cause used to restart all components with new paths.
var errRelocated = errors.New("the state folder or the control socket has changed")

// relocate restarts all components because the configuration has a new state directory or control socket path. It
// first tests the new paths, so that an error in the configuration cannot stop backups.
func (s *service) relocate(old, next *config.Settings) error {
	if _, err := keyring.Load(next.StateDir); err != nil {
		return fmt.Errorf("state_dir %s needs the files of %s: %w", next.StateDir, old.StateDir, err)
	}

	// Check that the directory is writable. If it was merely renamed, this process already holds the lock.
	unlock, err := flock.TryLock(filepath.Join(next.StateDir, lockName))
	if err == nil {
		unlock()
	} else if !errors.Is(err, flock.ErrLocked) {
		return fmt.Errorf("state_dir %s: %w", next.StateDir, err)
	}

	if next.Control != old.Control || s.lostSocket() {
		socket, err := listen(context.Background(), next.Control)
		if err == nil {
			err = socket.Close()
		}

		// A socket that answers there has moved with its folder, or belongs to a service that has replaced this one.
		if err != nil && !(errors.Is(err, errRunning) && s.lostSocket()) {
			return fmt.Errorf("control socket %s: %w", next.Control, err)
		}
	}

	s.stopComponents(errRelocated)
	return nil
}

// followAddress runs serve on a configured address until ctx is done, restarting it whenever the address changes.
func (s *service) followAddress(
	ctx context.Context, setting func(*config.Settings) string, serve func(ctx context.Context, address string) error,
) error {
	events := s.Subscribe(ctx)
	for ctx.Err() == nil {
		address := setting(s.Machine().Settings)
		round, end := context.WithCancel(ctx)
		server, round := errgroup.WithContext(round)
		server.Go(func() error { return serve(round, address) })

		for round.Err() == nil && setting(s.Machine().Settings) == address {
			select {
			case <-events:
			case <-round.Done():
			}
		}

		end()
		if err := server.Wait(); err != nil {
			return err
		}
	}
	return nil
}
