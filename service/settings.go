package service

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/daemon"
	"coffer/daemon/power"
	"coffer/daemon/upkeep"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/machine/apps"
)

// settings converts the settings c for the daemon. running contains the settings with which the process was started.
// Until a restart, the process writes its state to the folders in running, so backups leave out these folders, too.
func settings(c, running *config.User, repo *repository, log *zap.Logger) daemon.Settings {
	s := daemon.Settings{Notify: c.Notify}
	repo.keys.Store(repo.keyState())
	for _, t := range repo.machine().Targets() {
		entry := daemon.Target{Name: t.Name, Kind: kinds[t.Kind()], Address: t.Address(), Disk: t.Disk, Network: t.URL != ""}
		if s.Targets = append(s.Targets, entry); t.NeedsNewBackups() {
			entry.Name, entry.Of = machine.NewKeyName(t.Name), t.Name
			entry.Address += " " + repo.machine().Ring.Profile().Store.String() // so another key does not inherit the records
			s.Targets = append(s.Targets, entry)
		}
	}
	u := upkeep.Config{Open: repo.open, Host: c.Host, Dir: filepath.Join(c.CacheDir, "rehearsal"), Log: log.Named("upkeep"), Keep: machine.Keep(c.Keep),
		Dumps: apps.Rehearsals(repo.machine().Settings),
		Clean: time.Duration(c.Maintenance.Prune), Check: time.Duration(c.Maintenance.Check), Rehearse: time.Duration(c.Maintenance.Rehearse)}
	for _, f := range c.Folders {
		o := repo.machine().BackupOptions(f)
		o.Host = running.Host
		for _, p := range slices.Concat(c.Private(f.Path, fileOf(os.Stderr)...), running.Private(f.Path)) {
			if !slices.Contains(o.Private, p) {
				o.Private = append(o.Private, p)
			}
		}
		s.Folders = append(s.Folders, daemon.Folder{Folder: f, Options: o})
		u.Folders = append(u.Folders, f.Name)
	}
	s.Tasks = upkeep.Tasks(u)
	return s
}

// kinds maps the result of [machine.Target.Kind] to the text that users see.
var kinds = map[string]string{"disk": "USB disk", "folder": "folder", "bucket": "bucket", "server": "server"}

// fileOf returns the path of the log if it is a file. Backups must leave it out: each backup writes to the log, and
// this change would cause the next backup.
func fileOf(log *os.File) []string {
	info, err := log.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	path, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", log.Fd()))
	if err != nil {
		return nil
	}
	return []string{path}
}

// powerConfig says when backups wait. It ignores metered networks if no target is on a network.
func powerConfig(c *config.User) power.Config {
	pc := power.Config{Battery: *c.Power.Battery}
	for _, t := range c.Targets {
		if t.URL != "" {
			pc.Metered = *c.Power.Metered
		}
	}
	return pc
}
