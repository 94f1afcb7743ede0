package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/app/op"
	"coffer/app/restore"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
)

func (c *cli) findCommand() *cobra.Command {
	var f fromFlags
	cmd := &cobra.Command{
		Use:   "find WORD... | PATH",
		Short: "Find a file in all backups, or list its versions",
		Long: `Search all targets for files whose name contains every WORD, including deleted files and those
in imported backups. Word order, case and accents are ignored. A WORD that contains * must match
the whole name, so '*.md' finds names that end in .md.

Given the PATH of a file, list its versions. Given a folder, list its deleted files, recent
changes and contents. You can pass any listed path to "coffer restore", and any listed time, in
quotes, to --at.

Exits with status 3 if a listed file was never saved, or 16 if damaged backups could not be
searched.`,
		Example: "  coffer find cheese cake\n  coffer find '*.md'\n  coffer find ~/Recipes/cake.md\n" +
			"  coffer find ~/Recipes --at yesterday",
		Args: argCount(1, math.MaxInt),
		RunE: c.withMachineOrReadOnly(&f, c.withSessionGaps(func(ctx context.Context, m *machine.Machine, args []string) error {
			return c.find(ctx, m, strings.Join(args, " "), &f)
		})),
	}
	f.add(cmd)
	addReadOnlyFlags(cmd, &f)
	return cmd
}

// version is one element in the output of "find PATH --json".
type version struct {
	Path string    `json:"path"`
	Time time.Time `json:"time"` // of the backup
	Size int64     `json:"size"`
	Dir  bool      `json:"dir,omitempty"`

	Deleted    bool `json:"deleted,omitempty"`     // the backup is the first one without the file
	NeverSaved bool `json:"never_saved,omitempty"` // no backup could read the file
}

// findWait is how long find waits for a target before falling back to the local cache.
const findWait = 5 * time.Second

// find implements "coffer find". It first mentions any offline targets. It then looks up the query as a path if
// the query looks like one, and otherwise searches file names for it.
func (c *cli) find(ctx context.Context, m *machine.Machine, what string, f *fromFlags) error {
	until, err := f.until()
	if err != nil {
		return err
	}
	f.Wait = findWait
	cat, err := c.session.OpenCatalog(ctx, m, f.Query)
	if err != nil {
		return err
	}
	if cat.Primary.Offline {
		state := "which is offline"
		if cat.Primary.Target.Disk != "" {
			state = "not plugged in"
		}
		c.note("  These files are on %q, %s.", cat.Primary.Target.Name, state)
	}
	for _, name := range cat.Offline() {
		if name != cat.Primary.Target.Name {
			c.note("  %q is offline and may have more.", name)
		}
	}

	isPath := strings.ContainsRune(what, '/') || what == "~" || what == "."
	if isPath {
		err = c.findPath(ctx, cat, cat.Resolve(ctx, op.Absolute(what)), until, f)
	} else {
		err = c.findWord(ctx, cat, what, until)
	}
	return errors.Join(err, c.session.ReportGaps(cat.ListingGaps()))
}

// findPath lists the contents of a folder, or the versions of a file.
func (c *cli) findPath(ctx context.Context, cat *catalog.Catalog, path string, until time.Time, f *fromFlags) error {
	v, err := cat.At(ctx, path, until)
	if err != nil {
		return restore.ExplainNotBackedUp(ctx, cat, path, until, err)
	}
	if v.Entry.Dir() {
		return c.listFolder(ctx, cat, path, v, until)
	}
	if real := cat.BehindLink(ctx, path, v); real != "" {
		defer c.note("  This is a link. To list what it leads to: coffer find %s%s", op.ShellPath(real), cat.Options())
	}

	// readErr is the error for backups that could not be searched. The other versions are still listed.
	versions, readErr := cat.Versions(ctx, path)
	if len(versions) == 0 {
		return readErr
	}
	if !until.IsZero() {
		versions = versions[cat.IndexAt(ctx, path, versions, until):]
	}

	result := []version{}
	t := c.table()
	times := make([]time.Time, len(versions))
	for i, v := range versions {
		times[i] = v.Time
	}
	shown := human.Times(times, time.Now())
	for i, v := range versions {
		result = append(result, version{Path: path, Time: v.Time, Size: v.Entry.Size})
		fmt.Fprintf(t, "%s\tmodified %s\t%s\n", shown[i], op.FormatTime(v.Modified()), human.Size(v.Entry.Size))
	}

	// Use the second newest version in the example, and defer it so that it appears below the table.
	if len(versions) > 1 && f.Host == "" && c.session.Interactive {
		defer c.note("  To get an older version back: coffer restore %s --at %q%s",
			op.ShellPath(path), shown[1], cat.Options())
	}
	return errors.Join(c.emitJSON(result), t.Flush(), readErr)
}

// findWord lists the backed-up files whose name matches word. It ignores backups after the given time, unless that is
// zero. Finding nothing is an error, except with --json. If a listed file was unreadable in every backup, it returns
// [op.ErrIncomplete].
func (c *cli) findWord(ctx context.Context, cat *catalog.Catalog, word string, until time.Time) error {
	all, err := cat.Search(ctx, word, until)
	if err != nil && len(all) == 0 {
		return err
	}
	if slices.ContainsFunc(all, func(f catalog.SearchResult) bool { return f.Versions == 0 }) {
		err = cmp.Or(err, op.ErrIncomplete)
	}

	if c.json {
		return errors.Join(c.printJSON(all), err)
	}
	if first := cat.Primary.Snapshots[0].Time; len(all) == 0 && !until.IsZero() {
		return withHint(fmt.Errorf("no file named %q in the backups up to %s", word, op.FormatTime(until)),
			"The first backup is from "+op.FormatTime(first)+".")
	}
	if len(all) == 0 {
		return withHint(fmt.Errorf("no file named %q in any backup", word), "See what is excluded: coffer exclude")
	}

	t := c.table()
	for _, found := range all {
		state := fmt.Sprintf("%s, last %s", human.Count(found.Versions, "version"), op.FormatTime(found.Last))
		switch {
		case found.Versions == 0:
			state = neverSaved
		case found.Excluded:
			state = "excluded " + op.FormatTime(found.Deleted)
		case found.Moved:
			state = "moved " + op.FormatTime(found.Deleted)
		case !found.Deleted.IsZero():
			state = "deleted " + op.FormatTime(found.Deleted)
		}

		var from action.Options
		if found.From != "" {
			from = append(from, action.From(found.From))
		}
		fmt.Fprintf(t, "%s%s\t%s\n", op.ShellPath(found.Path), from, state)

		// The user may have meant the folder in the current directory, but a name without a slash is a search word.
		if found.Dir && found.From == "" && found.Path == op.Absolute(word) {
			defer c.note("  To list the deleted and current files of %s: coffer find %s%s", word, op.ShellPath(found.Path), cat.Options())
		}
	}
	return errors.Join(t.Flush(), err)
}

const neverSaved = "never saved: it could not be read"

// listFolder prints the deleted files and recent changes of the folder at path, followed by its contents in the backed-up
// version v.
func (c *cli) listFolder(
	ctx context.Context, cat *catalog.Catalog, path string, v catalog.Version, until time.Time,
) error {
	entries, err := v.Repo().List(ctx, v.Snapshot, v.SnapshotPath)
	if err != nil {
		return err
	}

	changes, changesErr := v.Listing.Changes(ctx, path, until)
	deletions := slices.DeleteFunc(slices.Clone(changes), func(change catalog.ChangeSet) bool { return len(change.StillDeleted) == 0 })
	for _, deletion := range deletions[:min(len(deletions), maxListLines)] {
		c.printDeleted(path, deletion, cat.Options())
	}
	if err := c.printChanges(path, changes, cat.Options()); err != nil {
		return err
	}

	result := []version{}
	t := c.table()
	var incomplete error
	for _, e := range entries {
		at := filepath.Join(path, e.Name)
		result = append(result, version{Path: at, Time: v.Time, Size: e.Size, Dir: e.Dir(), NeverSaved: e.Missing})
		switch {
		case e.Missing:
			incomplete = op.ErrIncomplete
			fmt.Fprintf(t, "%s\t%s\n", op.ShellPath(at), neverSaved)
		case e.Dir():
			fmt.Fprintf(t, "%s/\t\n", op.ShellPath(at))
		default:
			fmt.Fprintf(t, "%s\t%s\n", op.ShellPath(at), human.Size(e.Size))
		}
	}
	if err := t.Flush(); err != nil {
		return err
	}

	// In a terminal, the start of a long list has scrolled away.
	if len(deletions) > 0 && c.session.Interactive && !c.json {
		latest := deletions[0]
		c.note("\nDeleted files are listed first. To get back those from %s: %s",
			op.FormatTime(latest.Time), undeleteCommand(path, latest, cat.Options()))
	}

	for _, deletion := range deletions {
		for _, p := range deletion.StillDeleted {
			result = append(result, version{Path: p, Time: deletion.Time, Deleted: true})
		}
	}
	return errors.Join(c.emitJSON(result), cmp.Or(changesErr, incomplete))
}

// maxListLines limits the lists above the contents of a folder.
const maxListLines = 10

// printChanges lists a folder's most recent changes. flags are appended to the suggested command.
func (c *cli) printChanges(path string, changes []catalog.ChangeSet, flags action.Options) error {
	t := c.table()
	for i, shown := range formatTimes(changes[:min(len(changes), maxListLines)]) {
		if i == 0 {
			fmt.Fprint(t, "Changes:\n")
		}
		text := changeText(changes[i])
		fmt.Fprintf(t, "  %s\t%s\n", shown, human.Line(text))
	}
	if len(changes) > maxListLines {
		fmt.Fprintf(t, "  Earlier ones: coffer history %s%s\n", op.ShellPath(path), flags)
	}
	if len(changes) > 0 {
		fmt.Fprintln(t)
	}
	return t.Flush()
}

// printDeleted lists the files that have disappeared from a folder with one backup, and the command that restores them.
func (c *cli) printDeleted(path string, change catalog.ChangeSet, flags action.Options) {
	c.printText("Disappeared %s:", op.FormatTime(change.Time))
	for _, p := range change.StillDeleted[:min(len(change.StillDeleted), maxListLines)] {
		c.printText("  %s", op.ShellPath(p))
	}
	if more := len(change.StillDeleted) - maxListLines; more > 0 {
		c.printText("  ... and %d more", more)
	}
	c.printText("  Get back: %s\n", undeleteCommand(path, change, flags))
}

// undeleteCommand returns the command that restores the files which have disappeared from a folder with one backup, with
// flags appended. It replaces no other file.
func undeleteCommand(path string, change catalog.ChangeSet, flags action.Options) string {
	if len(change.StillDeleted) > maxListLines {
		return action.RestoreMissing.For(config.FolderName(path), change.PreviousID).With(flags...).String()
	}

	var names []string
	for _, p := range change.StillDeleted {
		names = append(names, op.ShellPath(p))
	}
	return fmt.Sprintf("coffer restore %s%s", strings.Join(names, " "), flags)
}
