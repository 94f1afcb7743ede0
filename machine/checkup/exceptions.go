package checkup

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/history"
)

// missingDisks reports each disk inside a folder that the last backup found unmounted, until it is back or given up.
func missingDisks(m *machine.Machine) (found problem.List) {
	for _, f := range m.Settings.Folders {
		for _, path := range m.MissingDisks(f) {
			p := problem.Problem{
				ID:     fmt.Sprintf("%s:%s", problem.MissingDisk, path),
				Kind:   problem.MissingDisk,
				Folder: f.Name,
				Hint:   report.MissingDiskHint(config.FolderName(path)),
			}
			found = append(found, p.WithReason(config.FolderName(path)+" is not backed up", "its disk is not mounted"))
		}
	}
	return found
}

// unrestored reports the backups of a previous machine that the user has neither restored nor declined.
func unrestored(ctx context.Context, m *machine.Machine) (found problem.List) {
	all, err := history.FindUnrestored(ctx, m)
	if err != nil {
		found.Warn(problem.Unrestored, nil, "coffer cannot tell whether all files of your previous machine are back: %v", err)
	}

	for _, u := range all {
		name, s := config.FolderName(u.Path), u.Other.Snapshot
		saved := fmt.Sprintf("a backup of %s on %q from %s", name, u.Target, human.When(u.Time, time.Now()))
		text := fmt.Sprintf("Your previous machine has %s that has not been restored.", saved)
		var from action.Options
		if u.Running {
			text = fmt.Sprintf("Your previous machine, %q, is still in use. It has %s that has not been restored.", s.Host, saved)
			from = action.Options{action.From(history.LongName(s))}
		}

		hint := advice.Do("Get the files that are missing here", action.RestoreMissing.For(name, s.ID).With(from...)).
			Do("Or restore all of it, which sets differing files aside", action.RestoreBackup.For(name, s.ID).With(from...)).
			Do("If you do not need it", action.IgnoreUnrestored.For(name))
		if u.Running {
			hint = hint.Do("If both machines stay in use", action.KeepBothMachines)
		}
		found = append(found, problem.Problem{
			ID:     fmt.Sprintf("%s:%.8s:%s", problem.Unrestored, s.History, filepath.ToSlash(name)),
			Kind:   problem.Unrestored,
			Folder: s.Source,
			Text:   text,
			Hint:   hint,
		})
	}
	return found
}

// knownSnapshots changes whenever the result of [unrestored] may.
func knownSnapshots(m *machine.Machine) any {
	type input struct {
		machine  *machine.Machine
		revision string
	}
	return input{m, m.Memory().Revision()}
}
