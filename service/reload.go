package service

import (
	"context"
	"fmt"
	"os"
	"time"

	"go.uber.org/zap"

	"coffer/daemon"
	"coffer/internal/config"
	"coffer/internal/env"
	"coffer/machine"
)

// lookEvery is the interval at which the files are checked for changes.
const lookEvery = 5 * time.Second

// watchSettings reloads on each SIGHUP, and when the settings file, the keys or the S3 endpoint's certificate have
// changed.
func (s *service) watchSettings(ctx context.Context, hup <-chan os.Signal) error {
	interval := lookEvery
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
			state = fingerprintFiles(m.File) + fingerprintKeys(m)

			// Reload only if the files differ from those that were read. An editor may still write, so two checks in a
			// row must also agree.
			if state == s.seen.Load() || state != before {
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

// fingerprintKeys returns a text that changes when a reload is needed although the settings file is the same. It
// identifies the S3 endpoint's certificate, the key in the state folder, and the targets that need backups with it.
func fingerprintKeys(m *machine.Machine) string {
	state := fingerprintFiles(m.Settings.S3.TLSCert, m.Settings.S3.TLSKey) + m.Ring.Profile().Repository.String()
	for _, t := range m.Targets() {
		state += fmt.Sprint(t.NeedsNewBackups())
	}
	return state
}

// ReloadSettings reads the settings and the S3 endpoint's certificate again. If the file has a mistake, the
// earlier settings stay in force.
func (s *service) ReloadSettings() daemon.Configured {
	s.reloading.Lock()
	defer s.reloading.Unlock()
	s.systemd.Reloading()
	defer s.systemd.Ready()
	defer s.Note(daemon.Event{Kind: daemon.Reloaded})

	state := fingerprintFiles(s.Machine().File) // before reading, so that a later change is noticed
	restart, err := s.reload()
	m := s.Machine()
	s.seen.Store(state + fingerprintKeys(m))
	s.s3.reload(m) // also after a mistake in the file, because the certificate may be new

	s.mu.Lock()
	s.machine = m
	s.mistake = err
	s.mu.Unlock()
	if err != nil {
		m.Log.Error("configuration was not reloaded", zap.Error(err))
		return daemon.Configured{Error: err.Error()}
	}
	m.Log.Info("configuration reloaded", zap.Int("folders", len(m.Settings.Folders)))
	if len(restart) > 0 {
		m.Log.Warn("some changed settings need a restart", zap.Strings("settings", restart))
	}
	return daemon.Configured{Restart: restart}
}

// reload gives the daemon the new settings. It returns the names of changed settings that apply only after a restart.
func (s *service) reload() (restart []string, err error) {
	m := s.Machine()
	next, err := config.LoadUser(m.File)
	if err != nil {
		return nil, err
	}

	// keep undoes the change of a setting that needs a restart, and notes its name.
	keep := func(name string, value *string, old string) {
		if *value != old {
			*value = old
			restart = append(restart, name)
		}
	}
	keep("state_dir", &next.StateDir, m.Settings.StateDir)
	keep("cache_dir", &next.CacheDir, m.Settings.CacheDir)
	keep("control", &next.Control, m.Settings.Control)
	keep("host", &next.Host, m.Settings.Host)
	keep("web", &next.Web.Listen, m.Settings.Web.Listen)
	keep("metrics", &next.Metrics.Listen, m.Settings.Metrics.Listen)

	if err := s.level.UnmarshalText([]byte(next.Log.Level)); err != nil {
		return nil, err
	}

	// Make a new machine even if the settings are the same, because a file with an access key may be new.
	m, err = m.With(next)
	if err == nil {
		s.Use(m)
	}
	return restart, err
}
