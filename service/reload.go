package service

import (
	"context"
	"fmt"
	"os"
	"reflect"
	"strings"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"coffer/daemon"
	"coffer/daemon/notify"
	"coffer/daemon/power"
	"coffer/internal/config"
	"coffer/internal/telemetry"
)

// reloader reads the settings again while the service runs. If the file has a mistake, the old settings stay in force.
// [live] lists the settings that apply without a restart.
type reloader struct {
	start
	gateway *gateway
	repo    *repository
	people  *notify.Notifier
	supply  *power.Watcher
	systemd *telemetry.Notifier

	d *daemon.Daemon // set before the first reload

	seen atomic.Value // state of the files when they were last read
}

// stateOf identifies the contents of files by their sizes and times.
func stateOf(files ...string) (state string) {
	for _, file := range files {
		if info, err := os.Stat(file); err == nil {
			state += fmt.Sprintln(file, info.Size(), info.ModTime().UnixNano())
		}
	}
	return state
}

func certificateState(u *config.User) string { return stateOf(u.Gateway.TLSCert, u.Gateway.TLSKey) }

// lookEvery is the interval at which the files are checked for changes.
const lookEvery = 5 * time.Second

// run reloads on each SIGHUP, and when the settings file, the keys or the gateway's certificate have changed.
func (r *reloader) run(ctx context.Context, hup <-chan os.Signal) error {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	state := ""
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-hup:
		case <-tick.C:
			r.repo.followKeys()
			before := state
			if state = stateOf(r.file) + certificateState(r.repo.machine().Settings); state == r.seen.Load() || state != before { // an editor may still write, so wait until two checks find the same state
				continue
			}
		}
		r.d.ReloadSettings() // the log and the status contain the error
	}
}

// reload implements [daemon.Config.Reload]. It reads the file, and the gateway's certificate and access keys.
func (r *reloader) reload() daemon.Configured {
	r.systemd.Reloading()
	defer r.systemd.Ready()
	state := stateOf(r.file)
	next, err := config.LoadUser(r.file)
	if err == nil {
		err = r.apply(next)
	}
	r.seen.Store(state + certificateState(r.repo.machine().Settings))
	r.gateway.reload(r.repo.machine().Settings) // also after a mistake in the file, because the certificate may be new
	if err != nil {
		r.log.Error("configuration was not reloaded", zap.Error(err))
		return daemon.Configured{Error: err.Error()}
	}
	restart := differences(live(*r.c), live(*next))
	r.log.Info("configuration reloaded", zap.Int("folders", len(next.Folders)))
	if len(restart) > 0 {
		r.log.Warn("some changed settings need a restart", zap.Strings("settings", restart))
	}
	return daemon.Configured{Loaded: time.Now(), Restart: restart}
}

// apply applies the settings that need no restart.
func (r *reloader) apply(next *config.User) error {
	if err := r.level.UnmarshalText([]byte(next.Log.Level)); err != nil {
		return err
	}
	if err := r.repo.use(next); err != nil { // also without a change in next, because a file with an access key may have changed
		return err
	}
	r.d.Reload(settings(next, r.c, r.repo, r.log))
	r.people.Reload(next)
	r.supply.Reload(powerConfig(next))
	return nil
}

// live returns c without the settings that apply without a restart.
func live(c config.User) config.User {
	c.Folders, c.Schedule, c.Limits, c.Log = nil, nil, nil, config.Log{}
	c.Keep, c.Targets = config.Keep{}, nil
	c.Maintenance, c.Notify, c.Power = config.Maintenance{}, config.Notify{}, config.Power{}
	c.Gateway = config.Gateway{}
	return c
}

// differences returns the names of top-level settings that differ.
func differences(a, b config.User) (names []string) {
	va, vb := reflect.ValueOf(a), reflect.ValueOf(b)
	for i := range va.NumField() {
		if !reflect.DeepEqual(va.Field(i).Interface(), vb.Field(i).Interface()) {
			name, _, _ := strings.Cut(va.Type().Field(i).Tag.Get("toml"), ",")
			names = append(names, name)
		}
	}
	return names
}
