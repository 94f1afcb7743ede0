package app

import (
	"context"
	"fmt"
	"slices"

	"coffer/backup/choose"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/machine"
	"coffer/machine/history"
)

// Dismissed is the output of "dismiss --json".
type Dismissed struct {
	Folders []string `json:"folders"` // that had something to dismiss
}

func (d *Dismissed) add(folder string) {
	if !slices.Contains(d.Folders, folder) {
		d.Folders = append(d.Folders, folder)
	}
}

// Dismiss closes the ransomware alerts of the folders at paths, or of all folders.
func (a *App) Dismiss(m *machine.Machine, paths []string) (*Dismissed, error) {
	folders, err := chosenFolders(m.Settings, paths)
	if err != nil {
		return nil, err
	}

	var result Dismissed
	for _, f := range folders {
		wasOpen, err := m.Journal().Dismiss(f.Name)
		if err != nil {
			return nil, fmt.Errorf("dismissing the alert for %s: %w", f.Name, err)
		}
		if wasOpen {
			result.add(f.Name)
			a.Done("The alert for %s is dismissed.", f.Name)
		}
	}
	if len(result.Folders) == 0 {
		a.say("No alert is open.")
	}
	return &result, nil
}

// GiveUpDisk stops waiting for the disk that was mounted at path. That amounts to deleting its files, so it asks first
// unless yes is set.
func (a *App) GiveUpDisk(ctx context.Context, m *machine.Machine, path string, yes bool) (*Dismissed, error) {
	path = Absolute(path)
	name := config.FolderName(path)
	folders := slices.DeleteFunc(slices.Clone(m.Settings.Folders), func(f config.Folder) bool { return !m.ExpectsDisk(f, path) })
	switch {
	case len(folders) == 0:
		return nil, errhint.Do(Usagef("no disk is missing at %s", name), "", action.ShowStatus)
	case !yes && !a.Interactive:
		return nil, Usagef("missing --yes")
	case !yes:
		sure, err := a.sure(ctx, fmt.Sprintf("Give up the disk at %s?\n"+
			"Its files then count as deleted, so they can be restored only until the existing backups expire.", name))
		if err != nil || !sure {
			return new(Dismissed), err
		}
	}

	var result Dismissed
	for _, f := range folders {
		if err := m.GiveUpDisk(f, path); err != nil {
			return nil, fmt.Errorf("giving up the disk at %s: %w", name, err)
		}
		result.add(f.Name)
	}
	a.tell(ask.Success, fmt.Sprintf("coffer no longer waits for the disk at %s.", name), nil)
	return &result, nil
}

// IgnoreUnrestored declines the previous machines' backups at or below paths, or all of them, so that they are no longer
// reported. They can still be restored.
func (a *App) IgnoreUnrestored(ctx context.Context, m *machine.Machine, paths []string) (*Dismissed, error) {
	declined, err := history.Decline(ctx, m, func(u history.Unrestored) bool {
		return len(paths) == 0 || slices.ContainsFunc(paths, func(path string) bool { return choose.Within(Absolute(path), u.Path) })
	})
	if err != nil {
		return nil, fmt.Errorf("declining the backups of your previous machine: %w", err)
	}

	var result Dismissed
	for _, u := range declined {
		result.add(u.Other.Source)
		a.Done("The backup of %s from %s is no longer reported. It can still be restored.",
			config.FolderName(u.Path), shownTime(u.Time))
	}
	if len(declined) == 0 {
		a.say("No backup of a previous machine is waiting to be restored.")
	}
	return &result, nil
}

// KeepBothMachines records that the machine which m has replaced stays in use, so that its backups are never reported
// again. It also stops m's pings, which would hide an outage of that machine from its monitor.
func (a *App) KeepBothMachines(ctx context.Context, m *machine.Machine) (*Dismissed, error) {
	other := m.Memory().Self().Predecessor()
	if other == "" {
		return nil, Usagef("this machine has not replaced another one")
	}
	unrestored, err := history.FindUnrestored(ctx, m)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(unrestored, func(u history.Unrestored) bool { return u.Running }); i >= 0 {
		other = unrestored[i].Other.History
	}

	// The pings stop first, so that a failure cannot leave them on without the warning.
	if err := a.stopPings(ctx, m); err != nil {
		return nil, err
	}
	err = m.Memory().Settle("", func(settled snapshot.Succession) snapshot.Succession { return settled.Without(other) })
	if err != nil {
		return nil, fmt.Errorf("recording that both machines are in use: %w", err)
	}

	var result Dismissed
	for _, u := range unrestored {
		if u.Other.History == other {
			result.add(u.Other.Source)
		}
	}
	a.tell(ask.Success, "The two machines now keep separate backups, and this one no longer reports those of the other.", nil)
	return &result, nil
}

// stopPings removes all monitors from the settings.
func (a *App) stopPings(ctx context.Context, m *machine.Machine) error {
	hasPing := func(f config.Folder) bool { return f.PingFile != "" }
	if m.Settings.Notify.PingFile == "" && !slices.ContainsFunc(m.Settings.Folders, hasPing) {
		return nil
	}

	err := config.Edit(a.ConfigFile, func(u *config.User) {
		u.Notify.PingFile = ""
		for i := range u.Folders {
			u.Folders[i].PingFile = ""
		}
	})
	if err != nil {
		return err
	}
	a.tell(ask.Warning, "This machine no longer pings a monitor, because that may belong to the other one.",
		advice.Do("To give it a monitor of its own", action.AddPing))
	return a.ReloadService(ctx, m.Settings)
}

// dismissFlow returns the flow for one of the functions above.
func dismissFlow(configFile string, dismiss func(*App, context.Context, *machine.Machine) (*Dismissed, error)) ask.Flow {
	return Flow(configFile, func(a *App, ctx context.Context) error {
		m, err := a.OpenToWrite()
		if err != nil {
			return err
		}
		_, err = dismiss(a, ctx, m)
		return err
	})
}

func giveUpDiskFlow(configFile, path string) ask.Flow {
	return dismissFlow(configFile, func(a *App, ctx context.Context, m *machine.Machine) (*Dismissed, error) {
		return a.GiveUpDisk(ctx, m, path, false)
	})
}

func ignoreUnrestoredFlow(configFile, path string) ask.Flow {
	return dismissFlow(configFile, func(a *App, ctx context.Context, m *machine.Machine) (*Dismissed, error) {
		return a.IgnoreUnrestored(ctx, m, []string{path})
	})
}
