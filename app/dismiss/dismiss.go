package dismiss

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"coffer/app/op"
	"coffer/app/sources"
	"coffer/backup/change"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
)

// DismissResult is the output of "dismiss --json".
type DismissResult struct {
	Folders []string `json:"folders"` // that had something to dismiss
}

func (d *DismissResult) add(folder string) {
	if !slices.Contains(d.Folders, folder) {
		d.Folders = append(d.Folders, folder)
	}
}

// Alerts closes the ransomware alerts of the folders at paths, or of all folders. If the status shows reminders instead, it
// ends those. With onlyReminders it never closes an alert, which may have been raised since the user read the status.
func Alerts(s *op.Session, m *machine.Machine, paths []string, onlyReminders bool) (*DismissResult, error) {
	folders, err := sources.Select(m.Settings, paths)
	if err != nil {
		return nil, err
	}

	what, dismiss := "alert", Alert
	if onlyReminders || len(m.Reminders()) > 0 {
		what, dismiss = "reminder", Reminder
	}

	var result DismissResult
	for _, f := range folders {
		wasOpen, err := dismiss(m, f.Name)
		if err != nil {
			return nil, err
		}
		if wasOpen {
			result.add(f.Name)
			s.Done("The %s for %s is dismissed.", what, f.Name)
		}
	}
	if len(result.Folders) == 0 {
		s.Say("No %s is open.", what)
	}
	return &result, nil
}

// Alert closes the ransomware alert of the folder with this name, but not those of the folders inside it.
func Alert(m *machine.Machine, folder string) (wasOpen bool, err error) {
	if wasOpen, err = m.Journal().Dismiss(folder); err != nil {
		return false, fmt.Errorf("dismissing the alert for %s: %w", folder, err)
	}
	return wasOpen, nil
}

// Reminder ends the reminder of the folder with this name, so that the backups from the attack can expire.
func Reminder(m *machine.Machine, folder string) (wasOpen bool, err error) {
	if wasOpen, err = m.Journal().DismissReminder(folder); err != nil {
		return false, fmt.Errorf("dismissing the reminder for %s: %w", folder, err)
	}
	return wasOpen, nil
}

// Deletion ends the warning about the mass deletion d, so that the last backup before it can expire.
func Deletion(m *machine.Machine, d change.Deletion) error {
	if _, err := m.Journal().DismissDeletion(d.Source, d.Before.ID); err != nil {
		return fmt.Errorf("dismissing the deletion in %s: %w", d.Path, err)
	}
	return nil
}

// MissingDisk stops waiting for the disk that was mounted at path. That amounts to deleting its files, so it asks first
// unless yes is set.
func MissingDisk(ctx context.Context, s *op.Session, m *machine.Machine, path string, yes bool) (*DismissResult, error) {
	path = op.Absolute(path)
	name := config.FolderName(path)
	folders := slices.DeleteFunc(slices.Clone(m.Settings.Folders), func(f config.Folder) bool { return !m.ExpectsDisk(f, path) })
	switch {
	case len(folders) == 0:
		return nil, errhint.Do(op.Usagef("no disk is missing at %s", name), "", action.ShowStatus)
	case !yes && !s.Interactive:
		return nil, op.Usagef("missing --yes")
	case !yes:
		sure, err := s.ConfirmRisky(ctx, "Give up the disk", "Keep waiting for it", fmt.Sprintf("Give up the disk at %s?\n"+
			"Its files then count as deleted, so they can be restored only until the existing backups expire.", human.Line(name)))
		if err != nil || !sure {
			return new(DismissResult), err
		}
	}

	var result DismissResult
	for _, f := range folders {
		if err := m.GiveUpDisk(f, path); err != nil {
			return nil, fmt.Errorf("giving up the disk at %s: %w", name, err)
		}
		result.add(f.Name)
	}
	s.Tell(ask.Success, fmt.Sprintf("coffer no longer waits for the disk at %s.", name), nil)
	return &result, nil
}

// Unrestored dismisses the previous machines' backups of the given paths, or all of them, so that they are no longer
// reported. They can still be restored.
func Unrestored(ctx context.Context, s *op.Session, m *machine.Machine, paths []string) (*DismissResult, error) {
	dismissed, err := catalog.DismissUnrestored(ctx, m, func(u catalog.Unrestored) bool {
		// A folder inside the path is a question of its own.
		return len(paths) == 0 || slices.ContainsFunc(paths, func(path string) bool {
			return op.Absolute(path) == u.Path
		})
	})
	if err != nil {
		return nil, fmt.Errorf("dismissing the backups of your previous computer: %w", err)
	}

	var result DismissResult
	for _, u := range dismissed {
		result.add(u.Other.Source)
		s.Done("The backup of %s from %s is no longer reported. It can still be restored.",
			config.FolderName(u.Path), op.FormatTime(u.Time))
	}
	if len(dismissed) == 0 {
		s.Say("No backup of a previous computer is waiting to be restored.")
	}
	return &result, nil
}

// BothInUse records that the machine which m has replaced stays in use, so that its backups are never reported
// again. It also stops the pings that m has inherited, which would hide an outage of that machine from its monitor.
func BothInUse(ctx context.Context, s *op.Session, m *machine.Machine) (*DismissResult, error) {
	other, err := catalog.LastOfPredecessors(ctx, m)
	if err != nil {
		return nil, err
	}
	if other == nil {
		return nil, op.Usagef("this computer has not replaced another one")
	}

	// The pings stop first, so that a failure cannot leave them on without the warning. After a fork, nothing tells which
	// machine is the original.
	if m.LocalState().Placeholder().Succession.Forked(other) {
		s.Warn("If both computers ping the same monitor, change that on one of them.")
	} else if err := stopInheritedPings(ctx, s, m, other); err != nil {
		return nil, err
	}
	err = m.LocalState().RaiseWatermarks(snapshot.Succession{}.WithMachine(other.MachineID))
	if err != nil {
		return nil, fmt.Errorf("recording that both computers are in use: %w", err)
	}

	s.Tell(ask.Success, fmt.Sprintf("This computer no longer reports the backups of the other one, %q.", other.Host), nil)
	return &DismissResult{Folders: other.Sources}, nil
}

// stopInheritedPings removes the monitors from the settings that the machine which made other may ping too.
func stopInheritedPings(ctx context.Context, s *op.Session, m *machine.Machine, other *snapshot.Snapshot) error {
	// If the settings are unreadable, every monitor may be shared.
	var theirs machine.SavedSettings
	known := json.Unmarshal(other.Settings, &theirs) == nil
	isShared := func(file string) bool {
		name := filepath.Base(file)
		address, saved := theirs.Secrets[name]
		own, err := os.ReadFile(file)
		differs := saved && err == nil && strings.TrimSpace(string(own)) != strings.TrimSpace(address)
		return file != "" && (!known || (strings.Contains(theirs.Settings, name) && !differs))
	}

	whole := isShared(m.Settings.Notify.PingFile)
	folders := slices.DeleteFunc(slices.Clone(m.Settings.Folders), func(f config.Folder) bool { return !isShared(f.PingFile) })
	if !whole && len(folders) == 0 {
		return nil
	}

	err := config.Edit(s.ConfigFile, func(cfg *config.Settings) {
		if whole {
			cfg.Notify.PingFile = ""
		}
		for i, f := range cfg.Folders {
			if slices.ContainsFunc(folders, func(shared config.Folder) bool { return shared.Name == f.Name }) {
				cfg.Folders[i].PingFile = ""
			}
		}
	})
	if err != nil {
		return err
	}
	s.Tell(ask.Warning, "This computer no longer pings the monitor of the other one.",
		advice.Do("To give it a monitor of its own", action.AddPing))
	return s.ReloadService(ctx, m.Settings)
}
