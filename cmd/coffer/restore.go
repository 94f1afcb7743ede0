package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/backup"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/history"
)

type restoreFlags struct {
	from fromFlags
	o    history.RestoreOptions
	undo bool
}

func (a *app) restoreCommand() *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "restore PATH... | --undo",
		Short: "Put files back where they were, or write them elsewhere",
		Long: `Restore gets files and folders from the newest backup that contains them. In a name, * stands
for any text.

Nothing is lost: files that are there already and differ move to a folder "Replaced", and
--undo reverses the last restore. Exit status 3 means that some files were never saved, or
could not be written.`,
		Example: `  coffer restore ~/Recipes/cake.md --at yesterday
  coffer restore ~/Photos/2024 --to ~/Desktop
  coffer restore /dumps/shop.sql --to - | psql shop`,
		Args: cobra.ArbitraryArgs,
		RunE: a.on(func(ctx context.Context, m *machine.Machine, args []string) error { return a.restore(ctx, m, args, &f) }),
	}
	f.from.add(cmd)
	fl := cmd.Flags()
	fl.StringVar(&f.o.To, "to", "", "write into the folder `DIR`, not to the original place; - is standard output")
	fl.BoolVar(&f.o.Exact, "exact", false, "also clear away files that the backup does not contain")
	fl.BoolVar(&f.o.Discard, "discard", false, "do not keep the files that are replaced, for example on a full disk")
	fl.BoolVar(&f.undo, "undo", false, "undo the last restore")
	return cmd
}

func (a *app) restore(ctx context.Context, m *machine.Machine, paths []string, f *restoreFlags) (err error) {
	if f.undo {
		return a.undo(m)
	}
	if len(paths) == 0 {
		all := "For everything: coffer restore"
		for _, f := range m.Settings.Folders {
			if len(f.Command) == 0 { // the output of a command was never on a disk
				all += " " + shellPath(f.Path)
			}
		}
		return hint(usagef("which file or folder?"), all)
	}
	if f.o.At, err = f.from.until(); err != nil {
		return err
	}
	h, err := a.history(ctx, m, &f.from)
	if err != nil {
		return err
	}
	a.noteSilent(h)
	var chosen []string
	for _, p := range paths {
		matches, err := matching(ctx, h, absolute(p), f.o.At)
		if err != nil {
			return err
		}
		chosen = append(chosen, matches...)
	}
	if f.o.To == "-" {
		for _, p := range chosen {
			if err := a.printFile(ctx, h, p, f); err != nil {
				return err
			}
		}
		return nil
	}
	f.o.To = absolute(f.o.To)
	f.o.Command = strings.Join(append(chosen, f.o.To), "\x00")
	var all []history.Restored
	for i, p := range chosen {
		o := f.o
		o.Path, o.More = p, i < len(chosen)-1
		meter := a.meter(filepath.Base(o.Path))
		o.Progress = meter.update
		r, err := h.Restore(ctx, o)
		meter.stop()
		if o.To == "" {
			defer a.noteLoad(ctx, m, h, p, o.At) // also after an error, because the backups may have only the dump
		}
		if errors.Is(err, backup.ErrNeverSaved) { // the other paths must come back nevertheless
			all = append(all, history.Restored{Path: p, Failed: []backup.FileError{{Path: p, Err: backup.ErrNeverSaved.Error()}}})
			continue
		}
		if err != nil {
			return explainNotThen(ctx, h, o.Path, o.At, err)
		}
		all = append(all, r)
		a.printRestored(o, r)
		_, listed := folderAt(m.Settings, o.Path)
		if _, inside := folderAround(m.Settings, o.Path); o.To == "" && listed != nil && !inside {
			a.note("! It is not backed up on this machine. To change this: coffer add %s", shellPath(o.Path))
		}
	}
	var failed []backup.FileError
	var problem error
	for _, r := range all {
		failed, problem = append(failed, r.Failed...), cmp.Or(problem, r.Problem)
	}
	return cmp.Or(a.answer(all), a.reportFailed(failed), f.notNewest(problem))
}

// noteSilent names the targets that did not answer.
func (a *app) noteSilent(h *history.History) {
	for _, name := range h.Silent {
		t, _ := h.Target.Machine.Target(name)
		a.note("! %q %s. It may have a newer backup.", name, silence(t))
	}
}

// silence says why a target cannot be reached. t may be nil.
func silence(t *machine.Target) string {
	if t != nil && t.Unplugged() {
		return "is not plugged in"
	}
	return "did not answer"
}

// matching returns the paths in the backups that match a path with "*" in the file name. The shell replaces a "*" only
// if such files exist, so coffer must find deleted files itself. If a backup contains a file with exactly this name,
// matching returns only this file.
func matching(ctx context.Context, h *history.History, path string, until time.Time) ([]string, error) {
	path = h.Resolve(ctx, path)
	dir, name := filepath.Split(path)
	if !strings.Contains(name, "*") {
		return []string{path}, nil
	}
	if _, err := h.At(ctx, path, until); !errors.Is(err, history.ErrNotBackedUp) {
		return []string{path}, err
	}
	dir = h.Resolve(ctx, filepath.Clean(dir))
	found, err := h.Search(ctx, name, until)
	var all []string
	for _, f := range found {
		if filepath.Dir(f.Path) == dir && (until.IsZero() || f.Deleted.IsZero()) {
			all = append(all, f.Path)
		}
	}
	if len(all) == 0 && err == nil {
		return []string{path}, nil // the restore fails with a helpful error
	}
	return all, err
}

// notNewest returns an error if backups are missing at the target, because one of them may be newer than the restored
// one.
func (f *restoreFlags) notNewest(problem error) error {
	if problem == nil || f.from.Until != "" {
		return nil
	}
	return fmt.Errorf("there may have been a newer backup: %w", problem)
}

func (a *app) printRestored(o history.RestoreOptions, r history.Restored) {
	name := filepath.Base(r.Path)
	if o.To != "" {
		name = config.FolderName(r.Path)
	}
	switch {
	case len(r.Failed) > 0:
		a.printText("%s is not completely back, as of %s.", name, shownTime(r.Time))
	case r.Unchanged():
		a.printText("✓ %s is already as it was %s.", name, shownTime(r.Time))
		a.printText("  List older versions: coffer find %s", shellPath(o.Path))
	case o.To != "" && r.Files != 1:
		a.printText("✓ %s, %s, are in %s.", human.Count(r.Files, "file"), human.Size(r.Bytes), name)
	case o.To != "":
		a.printText("✓ %s is now %s, as of %s.", filepath.Base(o.Path), name, shownTime(r.Time))
	default:
		a.printText("✓ %s is back, as of %s.", name, shownTime(r.Time))
	}
	a.printLimits(r)
	switch n := len(r.Replaced); {
	case n == 1:
		a.printText("  The file that was here is now %s", config.FolderName(r.Replaced[0].To))
	case n > 1:
		a.printText("  %d files that were here are now in %s", n, config.FolderName(filepath.Dir(r.Replaced[0].To)))
	}
}

// printLimits says which owners, permissions and names this system could not store, and which programs do not see the
// restored files.
func (a *app) printLimits(r history.Restored) {
	list(a, r.InUse, func(u history.InUse) {
		a.note("! %s still uses %s. Close it now: it works with the replaced file.", u.Program, u.File)
	})
	if r.Unowned {
		a.printText("  Owners and permissions are not restored, because Windows does not have them.")
	}
	var kinds []backup.FileError // the first file of each warning, because thousands may have the same
	count := make(map[string]int)
	for _, w := range r.Warnings {
		if count[w.Err]++; count[w.Err] == 1 {
			kinds = append(kinds, w)
		}
	}
	list(a, kinds, func(w backup.FileError) {
		name := config.FolderName(w.Path)
		if more := count[w.Err] - 1; more > 0 {
			name += fmt.Sprintf(" and %d more", more)
		}
		a.note("! %s: %s", name, strings.ReplaceAll(w.Err, "\n", "; "))
	})
	list(a, r.Renamed, func(x backup.Rename) {
		dir, name := path.Split(x.Path)
		a.note("! \"%s\" in %s is now called %s, because the disk does not allow its name.", name, config.FolderName(filepath.Clean(dir)), x.Name)
	})
}

// printFile writes the content of one file to standard output.
func (a *app) printFile(ctx context.Context, h *history.History, path string, f *restoreFlags) error {
	v, err := h.At(ctx, path, f.o.At)
	if err != nil {
		return explainNotThen(ctx, h, path, f.o.At, err)
	}
	if v.Entry.Type != "file" {
		return usagef("%s is a folder; only a file can be printed", config.FolderName(path))
	}
	if err := v.Whole(ctx); err != nil {
		return err
	}
	r, err := v.Repo().ReadFile(ctx, v.Backup, v.Inside)
	if err != nil {
		return err
	}
	if _, err = io.Copy(a.out, r); err != nil {
		return err
	}
	return f.notNewest(v.In.Problem)
}

func (a *app) undo(m *machine.Machine) error {
	back, stay, err := history.Undo(m)
	if err != nil {
		return err
	}
	switch {
	case len(stay) > 0:
		a.printText("Only a part of the last restore is undone: %s back.", isOrAre(len(back), "file"))
	case len(back) == 0:
		a.printText("✓ The last restore is undone.")
	default:
		a.printText("✓ The last restore is undone: %s back.", isOrAre(len(back), "file"))
	}
	return errors.Join(a.answer(back), a.reportFailed(stay))
}

// reportFailed lists files that could not be read or written, and returns errIncomplete if there are any.
func (a *app) reportFailed(failed []backup.FileError) error {
	if len(failed) == 0 {
		return nil
	}
	list(a, failed, func(f backup.FileError) { a.note("! %s: %s", config.FolderName(f.Path), f.Err) })
	return errIncomplete
}
