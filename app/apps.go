package app

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/machine/catalog"
	"coffer/machine/setup"
)

// offerDumps offers, during setup, to add a nightly dump for each database server in the chosen folders. If the user
// declines or a test dump fails, no dump is added and the status keeps warning about the server.
//
// A system-wide setup also offers dumps for servers outside those folders. If it cannot prompt, it only warns about
// these servers.
func (a *App) offerDumps(ctx context.Context, f *SetupOptions, settings *config.Settings) error {
	chosen := config.Settings{Folders: slices.Clone(settings.Folders)}
	for i, folder := range chosen.Folders {
		chosen.Folders[i].Path = Absolute(folder.Path)
	}

	searched := chosen
	if a.ConfigFile == config.SystemFile {
		searched.Folders = []config.Folder{{Path: "/"}}
	}

	for _, s := range apps.Undumped(ctx, &searched) {
		if !f.Yes && a.Interactive {
			wanted, err := a.confirm(ctx, "Save a dump each night", "Copy only its files", fmt.Sprintf("Save a dump of your %s server each night?\n"+
				"It runs in %s. Copies of its files may not work.", s.Name, human.Line(config.FolderName(s.Dir))))
			if err != nil {
				return err
			}
			if !wanted {
				continue
			}
		} else if !s.InFolders(&chosen) {
			a.tell(ask.Warning, "The "+s.Name+" server is outside your folders.",
				advice.Do("To save a dump each night", action.AddFolder.For(config.FolderName(s.Dir)).KeepSudo()))
			continue
		}

		a.showStatus("Testing the dump")
		var notes problem.List
		dump, works := setup.TryDump(ctx, settings, s, nil, &notes)
		if !works {
			a.tellProblems(notes)
			continue
		}
		settings.Folders = append(settings.Folders, dump)
		a.say("A dump of the %s server will be backed up each night, as %s.", s.Name, dump.Path)
	}
	return nil
}

// suggestLoadingDumps tells the user how to get their databases back after restoring path. Restoring files does not
// repopulate a database, so it suggests a command for each database server under path. The command loads the newest
// dump as of the given time.
func (a *App) suggestLoadingDumps(
	ctx context.Context, m *machine.Machine, cat *catalog.Catalog, path string, until time.Time,
) {
	for _, f := range m.Settings.Folders {
		s, ok := apps.ServerOf(f)
		_, inside := config.Within(path, s.Dir)
		restoresServer := ok && (inside || path == f.Path)
		if !restoresServer {
			continue
		}

		v, err := cat.At(ctx, f.Path, until)
		if err != nil || !v.Snapshot.IsStream() {
			// At that time, the server's files were backed up instead of a dump. Anyone may have written a file with
			// the dump's name.
			continue
		}

		// Select the snapshot by ID, because the service may dump the new, empty server in the meantime.
		a.tell(ask.Warning, fmt.Sprintf("The %s server of %s needs the dump of %s. Start only %s, then:", s.Name,
			config.FolderName(s.Dir), formatTime(v.Time), cmp.Or(s.Container, "the server")),
			advice.Do("",
				action.LoadDumpOf.For(config.FolderName(f.Path), v.Snapshot.ID).With(cat.Options()...).KeepSudo()))
	}
}
