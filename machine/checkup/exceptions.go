package checkup

import (
	"context"
	"fmt"
	"slices"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/catalog"
)

// missingDisks reports each disk inside a folder that the last backup found unmounted, until it is back or given up.
func missingDisks(m *machine.Machine) (found problem.List) {
	for _, f := range m.Settings.Folders {
		for _, path := range m.MissingDisks(f) {
			name := config.FolderName(path)
			p := problem.Problem{
				ID:     fmt.Sprintf("%s:%s", problem.MissingDisk, path),
				Kind:   problem.MissingDisk,
				Folder: f.Name,
				Hint:   machine.MissingDiskHint(name),
			}
			found = append(found, p.WithReason(name+" is not backed up", "its disk is not mounted"))
		}
	}
	return found
}

// unrestored reports the backups of a previous machine that lie beyond their watermarks.
func unrestored(ctx context.Context, m *machine.Machine) (found problem.List) {
	all, err := catalog.FindUnrestored(ctx, m)
	if err != nil {
		found.Warn(problem.Unrestored, nil, "coffer cannot tell whether all files of your previous computer are back: %v", err)
	}

	for _, u := range all {
		p := problem.Problem{
			ID:   fmt.Sprintf("%s:%.8s:%s", problem.Unrestored, u.Other.MachineID, u.Path),
			Kind: problem.Unrestored,
			Text: describeUnrestored(u),
			Hint: unrestoredHint(u),
		}
		if slices.ContainsFunc(m.Settings.Folders, func(f config.Folder) bool { return f.Name == u.Other.Source }) {
			p.Folder = u.Other.Source
		}
		found = append(found, p)
	}
	return found
}

func describeUnrestored(u catalog.Unrestored) string {
	who := "Your previous computer has"
	switch {
	case u.Forked:
		who = "A copy of this computer, or someone else with its key, has made"
	case u.StillRunning:
		who = fmt.Sprintf("Your previous computer, %q, is still in use. It has", u.Other.Host)
	}

	text := fmt.Sprintf("%s a backup of %s on %q from %s that may have files which are missing here.",
		who, config.FolderName(u.Path), u.Target, human.When(u.Time, time.Now()))
	if u.Other.Alert != nil {
		text += " Many files in it look encrypted, which may be ransomware."
	}
	return text
}

// unrestoredHint returns what the user can do about u. The first step replaces no file.
func unrestoredHint(u catalog.Unrestored) advice.Hint {
	name, id := config.FolderName(u.Path), u.FillSource().ID
	dismiss := advice.Do("Once you need nothing more from it", action.DismissUnrestored.For(name))

	// Whoever has that machine may have planted files, so they must not be mixed with the user's.
	if u.StillRunning {
		separate := action.RestoreBackup.For(name, id).With(action.From(catalog.LongName(u.Other.Snapshot)), action.To("DIR"))
		return advice.Do("If you no longer have it", action.ReplaceKey).
			Do("To get its files in a separate folder", separate).
			Then(dismiss).
			Do("If both computers stay in use", action.DismissBothInUse)
	}

	fill := "Get the files that are missing here"
	if u.LastClean != nil {
		fill += ", as they were before that"
	}
	return advice.Do(fill, action.RestoreUnrestored.For(name, id)).
		Do("Or restore all of it, which sets differing files aside", action.RestoreBackup.For(name, id)).
		Then(dismiss)
}

// snapshotRevision changes whenever the result of [unrestored] may.
func snapshotRevision(m *machine.Machine) any {
	type input struct {
		machine  *machine.Machine
		revision string
	}
	return input{m, m.LocalState().Revision()}
}
