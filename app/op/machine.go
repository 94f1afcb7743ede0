package op

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"coffer/backup/report"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/internal/textfile"
	"coffer/machine"
	"coffer/machine/catalog"
)

// Open loads this machine's configuration and key.
func (s *Session) Open() (*machine.Machine, error) {
	m, err := machine.Open(s.ConfigFile, machine.Options{Holds: s.diskHolds})
	return m, s.ExplainSettings(err)
}

// OpenToWrite opens the machine for commands that change a target. If root runs coffer for another user, it
// returns an error, because the service of that user could not read the files that root writes.
func (s *Session) OpenToWrite() (*machine.Machine, error) {
	m, err := s.Open()
	if err != nil {
		return nil, err
	}
	if who := otherOwner(m.Settings.StateDir); who != "" {
		return nil, errhint.Do(fmt.Errorf("these backups belong to %s, who could not read what root writes", who),
			"", action.AsUser.For(who))
	}
	return m, nil
}

// otherOwner detects when root is working on another user's file, and returns that user's name. Otherwise it returns
// "".
func otherOwner(path string) string {
	uid, _ := durable.OtherOwner(path)
	if uid == 0 {
		return ""
	}
	if of, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		return of.Username
	}
	return strconv.Itoa(uid)
}

// usersWithBackups returns the names of the other users who have set up coffer, starting with the user who invoked
// sudo. It returns nil unless the process runs as root.
func usersWithBackups() (names []string) {
	homes, _ := filepath.Glob("/home/*")
	if caller, err := user.Lookup(os.Getenv("SUDO_USER")); err == nil {
		homes = slices.Insert(homes, 0, caller.HomeDir)
	}
	for _, home := range homes {
		who := otherOwner(filepath.Join(home, ".config/coffer/coffer.toml"))
		if who != "" && !slices.Contains(names, who) {
			names = append(names, who)
		}
	}
	return names
}

// OpenCatalog lists the snapshots on m's targets, restricted to the given selection. If root runs coffer for another user,
// it turns off the cache in m's settings.
func (s *Session) OpenCatalog(ctx context.Context, m *machine.Machine, from catalog.Query) (*catalog.Catalog, error) {
	if otherOwner(m.Settings.StateDir) != "" {
		// The cache stays off, because root's files in it would stop the owner's backups.
		m.Settings.CacheDir = ""
	}
	if m.ReadOnly != nil {
		// A read-only session has no cache to fall back on if a target is slow.
		from.Wait = 0
	}
	cat, err := catalog.Open(ctx, m, from)
	if errors.Is(err, disk.ErrNotMounted) {
		err = explainUnplugged(m, from.Target, err)
	}
	if err != nil {
		return nil, err
	}
	if err := cat.CheckTime(); err != nil {
		return nil, UsageError{Err: err}
	}
	return cat, nil
}

// explainUnplugged tells the user which disks to plug in. If all targets are unplugged disks, it returns an error that names
// them. Otherwise it returns err. If a target name is given, only that target is considered.
func explainUnplugged(m *machine.Machine, target string, err error) error {
	targets := m.Targets()
	if t, e := m.Target(target); e == nil {
		targets = []*machine.Target{t}
	}
	var names []string
	for _, t := range targets {
		if _, e := disk.Find(t.Disk); t.Disk == "" || !errors.Is(e, disk.ErrNotMounted) {
			return err
		}
		names = append(names, strconv.Quote(t.Name))
	}
	err = errhint.Reword(disk.ErrNotMounted,
		"the backups are on "+strings.Join(names, " and ")+", "+disk.OfflineReason(disk.AnyLocked()))
	_, plugIn := Explain(err)
	return errhint.Advise(err, plugIn.Say(report.KeepUnpluggedAdvice))
}

// Absolute makes a path from the command line absolute. An empty path stays empty.
func Absolute(path string) string {
	if path == "" {
		return ""
	}
	dir, err := os.Getwd()
	if err != nil {
		// The current folder was removed.
		dir = "/"
	}
	if abs, err := config.Expand(dir, path); err == nil {
		return abs
	}
	return path
}

// ServiceTimeout is how long a command waits for an answer that should come at once, such as one from the service.
const ServiceTimeout = 5 * time.Second

// ReloadService makes the service, if it is running, reload its configuration.
func (s *Session) ReloadService(ctx context.Context, cfg *config.Settings) error {
	ctx, cancel := context.WithTimeout(ctx, ServiceTimeout)
	defer cancel()

	now, err := service.NewClient(cfg.Control).ReloadSettings(ctx)
	switch {
	case errors.Is(err, service.ErrNotRunning):
		return nil
	case err != nil:
		return errhint.Do(fmt.Errorf("the settings are saved, but the service did not read them: %w", err),
			"", service.Command("restart"))
	case now.Error != "":
		return errhint.Do(fmt.Errorf("the service still uses the old settings: %s", now.Error), "Correct them", action.EditSettings)
	}
	return nil
}

// WatchSettings records the contents of the configuration file and returns a function to call after an operation.
// That function prints the file's name if the file has changed and is not the default one. This alerts users who
// forgot that $COFFER_CONFIG is set and are editing a file that the service does not read.
func (s *Session) WatchSettings() func() {
	file := Absolute(s.ConfigFile)

	// A file that is missing or too large counts as empty.
	before, _ := textfile.Read(file)
	return func() {
		after, _ := textfile.Read(file)
		if file != config.DefaultFile() && !bytes.Equal(before, after) {
			s.Note("  Changed %s.", config.FolderName(file))
		}
	}
}
