package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/backup/report"
	"coffer/daemon"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/machine/history"
	"coffer/service"
)

// restoreLost puts back the files of the open losses in paths, or in all folders. A loss means that many files were
// deleted or encrypted. It is open until a backup finds the files again, or the owner accepts it.
func (a *app) restoreLost(ctx context.Context, m *machine.Machine, paths []string, f *restoreFlags) error {
	switch {
	case len(paths) > 1:
		return usagef("--lost takes at most one PATH")
	case f.options.To == "-":
		return usagef("--lost needs a folder after --to")
	}

	h, err := a.history(ctx, m, &f.from)
	if err != nil {
		return err
	}
	o := f.options
	o.To = absolute(o.To)
	if len(paths) == 1 {
		o.Path = h.Resolve(ctx, absolute(paths[0]))
	}

	meter := a.meter("Lost files")
	o.Progress = meter.update
	r, err := h.RestoreLost(ctx, o)
	meter.stop()
	if errors.Is(err, history.ErrNoLoss) {
		// The loss may be in backups that a visit cannot read.
		err = hint(err, "To get a deleted file or folder back: coffer restore PATH\n"+
			"To see what has disappeared from a folder: coffer find PATH")
		return errors.Join(err, a.reportGaps(r.Gaps))
	}
	if err != nil {
		return err
	}

	incomplete := a.printRecovered(r, o)

	// Only files that are back in this machine's own folders can close a loss.
	lacksSystem := slices.ContainsFunc(r.Gaps, func(g report.Gap) bool { return g.Kind == history.SystemGap })
	if o.To == "" && m.Visit == nil && f.from.Host == "" && !lacksSystem {
		a.closeLosses(ctx, m, r.Sources)
	}
	return cmp.Or(a.answer(restoreResult{outcome: outcomeOf(r.Gaps), Lost: &r}), incomplete)
}

// printRecovered concludes a restore of lost files.
func (a *app) printRecovered(r history.Recovered, o history.RestoreOptions) error {
	done := isOrAre(int(r.Files), "file") + " back"
	switch {
	case o.To != "":
		done = fmt.Sprintf("%s in %s", isOrAre(int(r.Files), "file"), config.FolderName(o.To))
	case r.Files == 0 && len(r.Gaps) == 0:
		done = "The lost files are back already"
	}

	err := a.conclude(done+".", done+", but:", r.Gaps)
	a.printLimits(r.Restored)
	what := "The empty or unreadable ones"
	if r.Garbled {
		what = "The unreadable ones"
	}
	for _, dir := range r.ReplacedIn() {
		a.printText("  %s are now in %s.", what, config.FolderName(dir))
	}
	for _, others := range r.Others {
		a.printText("  %s", others)
	}
	return err
}

// closeLosses asks the service to back up the folders, so that its warning about lost files ends. Only a backup can
// find that the files are back. It waits a few seconds at most.
func (a *app) closeLosses(ctx context.Context, m *machine.Machine, folders []string) {
	// Leave out the folders that this machine no longer backs up.
	folders = slices.DeleteFunc(slices.Clone(folders), func(name string) bool {
		return !slices.ContainsFunc(m.Settings.Folders, func(f config.Folder) bool { return f.Name == name })
	})
	if len(folders) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, serviceTimeout)
	defer cancel()
	_, err := service.NewClient(m.Settings.Control).Backup(ctx, daemon.BackupRequest{Folders: folders}, nil)
	if err != nil && len(m.Losses(ctx)) > 0 {
		a.printText("  coffer stops its warning after the next backup.")
	}
}
