package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/machine/catalog"
)

// LoadDump loads a backed-up database dump into its server, asking for confirmation unless yes is set.
func LoadDump(
	ctx context.Context, s *op.Session, m *machine.Machine, path string, from catalog.Query, until time.Time, yes bool,
) error {
	server, path, err := dumpAt(m.Settings, path)
	if err != nil {
		return err
	}
	if err := requireApproved(m, path, yes); err != nil {
		return err
	}

	cat, err := s.OpenCatalog(ctx, m, from)
	if err != nil {
		return err
	}
	plan, err := cat.Plan(ctx, catalog.RestoreOptions{Path: path, At: until, To: "-"})
	if err != nil {
		return ExplainNotBackedUp(ctx, cat, path, until, err)
	}
	if yes && len(plan.Gaps) > 0 {
		return errhint.With(fmt.Errorf("this may not be the newest dump: %s",
			strings.TrimSuffix(plan.Gaps[0].Text, ".")),
			"Nothing was changed. To load it anyway, run this without --yes or select its backup with --at ID.")
	}

	entry := plan.Entries[0]
	if !entry.Snapshot.IsStream() {
		return errhint.Advise(fmt.Errorf("in the backup of %s, %s is not a dump that coffer made, "+
			"but a file that someone put there", op.FormatTime(entry.Time), config.FolderName(path)),
			advice.Do("Nothing was changed. To read the file", action.PipeFile.For(config.FolderName(path), "less")))
	}
	dump, err := entry.Repo().ReadFile(ctx, entry.Snapshot, entry.SnapshotPath)
	if err != nil {
		return err
	}

	name, err := identifyServer(ctx, s, m, server, yes)
	if err != nil {
		return err
	}
	what := fmt.Sprintf("the dump of %s (%s)", op.FormatTime(entry.Time), human.Size(dump.Size()))
	if !yes {
		question := fmt.Sprintf("Load %s into %s?\n"+
			"The server runs it with full rights, including any code that a database user has stored.\n"+
			"It replaces the databases and passwords that it contains. There is no undo.", what, name)
		for _, g := range plan.Gaps {
			question += "\n! " + g.Text
		}
		if err := confirmLoad(ctx, s, "Load the dump", question); err != nil {
			return err
		}
	}

	s.Note("Checking and loading %s.", what)
	err = server.Load(ctx, dump)
	if errors.Is(err, apps.ErrUnrestricted) {
		printDump := action.PrintFileOf.For(config.FolderName(path), entry.Snapshot.ID).With(cat.Options()...)
		return errhint.Advise(err, advice.Do("Nothing was changed. If you trust the database's users, pass it to psql yourself",
			action.Shell(printDump.String()+" | "+server.ClientLine())))
	}
	if errors.Is(err, apps.ErrPartlyLoaded) {
		// Warn directly instead of attaching a hint, because an interruption replaces the error.
		s.Warn("Do not use the server until a load has succeeded.")
	}
	if err != nil {
		return err
	}
	done := human.Sentence(name + " has loaded " + what)
	return s.ReportOutcome(done, done, plan.Gaps)
}

// identifyServer contacts the database server that a dump would be loaded into and returns its display name. If the
// dump came from a different server, it prints a warning or, under --yes, returns an error.
func identifyServer(ctx context.Context, s *op.Session, m *machine.Machine, server apps.Server, yes bool) (string, error) {
	// In a read-only session, the configuration could have been written by anyone with the key.
	if m.ReadOnly != nil && !yes {
		question := fmt.Sprintf("Do you trust this command from the backup?\n%q\n"+
			"coffer runs a part of it to reach the server.", server.Dump().Command)
		if err := confirmLoad(ctx, s, "Run the command", question); err != nil {
			return "", err
		}
	}

	name, other, err := server.Identify(ctx)
	switch {
	case err != nil:
		return "", errhint.With(err, "Start it and try again. Nothing was changed.")
	case other && yes:
		return "", errhint.With(fmt.Errorf("the dump is from %s, but %s answers", server.Dir, name),
			"Nothing was changed. To load it there, run this without --yes.")
	case other:
		s.Warn("The dump is from another server, in %s.", server.Dir)
	}
	return name, nil
}

// requireApproved returns an error if the command of the dump at path came from a stolen machine and has not been
// approved. A read-only session has no settings to edit, so it asks in [identifyServer] instead.
func requireApproved(m *machine.Machine, path string, yes bool) error {
	cfg := m.Settings
	i := slices.IndexFunc(cfg.Folders, func(f config.Folder) bool { return f.Path == path })
	switch err := cfg.Folders[i].CheckApproved(); {
	case err == nil, m.ReadOnly != nil && !yes:
		return nil
	case m.ReadOnly != nil:
		return errhint.With(errors.New("the command that reaches the server may be forged"), "To read it first, run this without --yes.")
	default:
		return errhint.Advise(fmt.Errorf("you have not approved the command of %s", cfg.Folders[i].Name), errhint.Of(err))
	}
}

// confirmLoad returns an error unless the user agrees.
func confirmLoad(ctx context.Context, s *op.Session, accept, question string) error {
	if !s.Interactive {
		return errhint.With(op.Usagef("the dump would replace the data in the server"), "Run the command in a terminal. "+op.YesFlagHint)
	}

	sure, err := s.ConfirmRisky(ctx, accept, "Change nothing", question)
	if err == nil && !sure {
		return errors.New("nothing was changed")
	}
	return err
}

// dumpAt returns the configured database server and dump for path, which is either the dump or the server's data
// directory.
func dumpAt(cfg *config.Settings, path string) (s apps.Server, dump string, err error) {
	remedy := advice.Do("For the output of your own command", action.PipeFile.For(config.FolderName(path)))
	for _, f := range cfg.Folders {
		s, isDump := apps.ServerOf(f)
		if !isDump {
			continue
		}
		if path == f.Path || path == s.Dir {
			return s, f.Path, nil
		}
		remedy = advice.Do("For "+s.Name, action.LoadDump.For(config.FolderName(f.Path))).
			Then(remedy)
	}
	return s, "", errhint.Advise(op.Usagef("the settings list no database server for %s", config.FolderName(path)), remedy)
}

// SuggestLoadingDumps tells the user how to get their databases back after restoring path. Restoring files does not
// repopulate a database, so it suggests a command for each database server under path. The command loads the newest
// dump as of the given time.
func SuggestLoadingDumps(
	ctx context.Context, s *op.Session, m *machine.Machine, cat *catalog.Catalog, path string, until time.Time,
) {
	for _, f := range m.Settings.Folders {
		server, ok := apps.ServerOf(f)
		_, inside := config.Within(path, server.Dir)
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
		s.Tell(ask.Warning, fmt.Sprintf("The %s server of %s needs the dump of %s. Start only %s, then:", server.Name,
			config.FolderName(server.Dir), op.FormatTime(v.Time), cmp.Or(server.Container, "the server")),
			advice.Do("",
				action.LoadDumpOf.For(config.FolderName(f.Path), v.Snapshot.ID).With(cat.Options()...).KeepSudo()))
	}
}
