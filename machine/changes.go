package machine

import (
	"context"
	"errors"
	"path"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/backup/change"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/subpath"
)

// Journal returns the local record of deletion events and ransomware alerts. Use it to dismiss an alert.
func (m *Machine) Journal() change.Journal {
	return change.Journal{Dir: filepath.Join(m.Settings.StateDir, "changes")}
}

// LocalState returns the local record of this machine's ID and predecessors, without that of any repository.
func (m *Machine) LocalState() *snapshot.LocalState {
	return &snapshot.LocalState{Dir: m.Settings.StateDir, Log: m.Log}
}

// journalRecord returns what the journal knows about f.
func (m *Machine) journalRecord(f config.Folder) change.Record {
	r, err := m.Journal().Read(f.Name)
	if err != nil {
		m.Log.Warn("a warning about a mass deletion, ransomware or a missing disk may be lost", zap.Error(err))
	}
	return r
}

// MissingDisks returns the paths in f at which the last backup has missed a disk.
func (m *Machine) MissingDisks(f config.Folder) (paths []string) {
	for _, name := range m.journalRecord(f).MissingDisks() {
		paths = append(paths, filepath.Join(f.Path, name))
	}
	return paths
}

// KnownMountPoints returns the mount points at which this machine's backups have seen a disk, mounted now or not.
func (m *Machine) KnownMountPoints() (paths []string) {
	for _, f := range m.Settings.Folders {
		for _, name := range m.journalRecord(f).OwnDisks() {
			paths = append(paths, filepath.Join(f.Path, name))
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// ExpectsDisk reports whether the backups of f wait for a disk at path.
func (m *Machine) ExpectsDisk(f config.Folder, path string) bool {
	name, inside := snapshotPath(f, path)
	return inside && m.journalRecord(f).ExpectsDisk(name)
}

// GiveUpDisk makes the backups of f stop waiting for the disk at path, so that its files count as deleted.
func (m *Machine) GiveUpDisk(f config.Folder, path string) error {
	name, _ := snapshotPath(f, path)
	return m.Journal().GiveUpDisk(f.Name, name)
}

// snapshotPath converts a local path to its form in the snapshots of f.
func snapshotPath(f config.Folder, local string) (name string, inside bool) {
	rel, inside := subpath.Rel(f.Path, local)
	return path.Join("/", rel), inside
}

// journalRecords returns the locally recorded mass deletions and ransomware alerts, one record per configured folder.
func (m *Machine) journalRecords() (all []change.Record) {
	for _, f := range m.Settings.Folders {
		all = append(all, m.journalRecord(f))
	}
	return all
}

// Alerts returns the open ransomware alerts, at most one per folder. It reads only local state.
func (m *Machine) Alerts() (open []change.Alert) {
	for _, r := range m.journalRecords() {
		if r.Alert != nil {
			open = append(open, *r.Alert)
		}
	}
	return open
}

// Reminders returns the alerts that a rewind has answered and that the user has not dismissed since, at most one per folder.
// It returns none while an alert is open, because the user must answer that first. It reads only local state.
func (m *Machine) Reminders() (all []change.Reminder) {
	for _, r := range m.journalRecords() {
		if r.Alert != nil {
			return nil
		}
		if r.Reminder != nil {
			all = append(all, *r.Reminder)
		}
	}
	return all
}

// Deletions returns the mass deletions of the past week, grouped by folder and oldest first. It reads only local
// state.
func (m *Machine) Deletions() (events []change.Deletion) {
	for _, r := range m.journalRecords() {
		events = append(events, r.Deletions(time.Now())...)
	}
	return events
}

// changeDetection returns the settings with which a backup to repo detects mass deletions and ransomware.
func (m *Machine) changeDetection(repo *Repository) *change.DetectorConfig {
	others := func() []*snapshot.Manager {
		return slices.DeleteFunc(m.catalogs(), func(c *snapshot.Manager) bool { return c == repo.Manager })
	}
	return &change.DetectorConfig{Journal: m.Journal(), Others: others}
}

// catalogs returns the snapshot catalog of every repository (one per backup key) on every target whose ID is known.
// It does not contact the targets.
func (m *Machine) catalogs() (all []*snapshot.Manager) {
	for _, t := range m.targets {
		if t.State().ID == zeroID {
			continue
		}
		repos, err := t.Repositories().list(t.Repositories().open)
		if err != nil {
			m.Log.Warn("could not read a target's cached snapshots", zap.Error(err))
		}
		for _, r := range repos {
			all = append(all, r.Manager)
		}
	}
	return all
}

// Relink makes the open warnings name the current IDs of their snapshots. Call it after a command has rewritten
// snapshots or moved them to another target. It reads only local state.
func (m *Machine) Relink(ctx context.Context) (err error) {
	var trusted []*snapshot.Snapshot
	for _, c := range m.catalogs() {
		trusted = append(trusted, c.WithoutForged(c.OwnUntilLastBackup(c.CachedSnapshots(ctx)))...)
	}
	for _, f := range m.Settings.Folders {
		err = errors.Join(err, m.Journal().Relink(f.Name, trusted))
	}
	return err
}

// Pins returns the ranges of snapshots that the retention policy must not delete. It reads only local state.
//
// While a ransomware alert is open, all snapshots are pinned, and so are those of a folder whose record cannot be read,
// since it may hold an alert. Otherwise the pins cover the snapshots needed to recover from a rewound attack, a recent mass
// deletion or a pool's missing disk.
func (m *Machine) Pins() (pins []snapshot.Pin) {
	alerted := len(m.Alerts()) > 0
	for _, f := range m.Settings.Folders {
		r, err := m.Journal().Read(f.Name)
		if alerted || err != nil {
			pins = append(pins, snapshot.PinAll(r.Source))
		}
		pins = append(pins, r.Pins(time.Now())...)
	}
	return pins
}
