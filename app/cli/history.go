package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/app/op"
	"coffer/app/restore"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
)

func (c *cli) historyCommand() *cobra.Command {
	var f fromFlags
	cmd := &cobra.Command{
		Use:   "history [PATH]",
		Short: "List backups and what changed in each",
		Long: `List backups, newest first, or the changes to PATH if one is given. The second column is the
backup ID, which you can pass to "coffer restore --at" and "coffer forget".`,
		Example: "  coffer history\n  coffer history ~/Recipes",
		Args:    argCount(0, 1),
		RunE: c.withMachineOrReadOnly(&f, c.withSessionGaps(func(ctx context.Context, m *machine.Machine, args []string) error {
			return c.showHistory(ctx, m, firstArg(args), &f)
		})),
	}
	addFromFlags(cmd, &f.Query)
	addReadOnlyFlags(cmd, &f)
	return cmd
}

// showHistory implements "coffer history". It lists the backups at one target or, if path is not empty, the changes
// to that path. It then prints notes about backups that the list omits: those encrypted with an older key, stored at
// other targets, or made under a similar machine name.
func (c *cli) showHistory(ctx context.Context, m *machine.Machine, path string, f *fromFlags) error {
	cat, err := c.session.OpenCatalog(ctx, m, f.Query)
	if err != nil {
		return err
	}

	var all []catalog.ChangeSet
	if path == "" {
		all, err = cat.Primary.Summary(ctx)
	} else {
		all, err = changesAt(ctx, cat, cat.Resolve(ctx, op.Absolute(path)))
	}
	if err != nil {
		return restore.ExplainNotBackedUp(ctx, cat, op.Absolute(path), time.Time{}, err)
	}

	t := c.table()
	shown := formatTimes(all)
	for i, b := range all {
		changes := human.Line(changeText(b))
		if changes == "" {
			// This is the first backup, or only times and permissions changed.
			changes = human.Count(b.Files, "file") + ", " + human.Size(b.Bytes)
		}
		if path == "" {
			changes = strings.TrimSuffix(human.Line(b.Folder)+"\t"+changes+"\t"+human.Line(b.Name), "\t")
		}
		fmt.Fprintf(t, "%s\t%.8s\t%s\n", shown[i], b.ID, changes)
	}
	err = errors.Join(c.emitJSON(all), t.Flush(), cat.Primary.Err)

	for _, s := range cat.Untrusted {
		c.note("! A backup of %s from %s may be forged, so it is not listed. "+
			"If it is yours: coffer restore %s --at %.8s%s",
			human.Line(s.Source), op.FormatTime(s.Time), human.ShellArg(s.Source), s.ID, cat.Options())
	}

	for _, name := range cat.TargetsWithMore() {
		command := "coffer history --target " + human.ShellArg(name)

		// In a read-only session, --target is only the starting point for finding targets.
		if m.ReadOnly != nil {
			command = "coffer find WORD"
		}
		c.note("  These backups are on %q. There are more on %q: %s%s", cat.Primary.Target.Name, name, command, cat.Options())
	}

	for _, name := range cat.Offline() {
		c.note("  %q is offline and may have more.", name)
	}
	if f.Host == "" {
		for _, name := range cat.Primary.Namesakes() {
			c.note("  There are more backups of %s: coffer history%s --from %s",
				cat.Primary.Host, cat.Options(), human.ShellArg(name))
		}
	}
	return err
}

// changesAt returns the changes to path, using the target that a restore of the path would read from.
func changesAt(ctx context.Context, cat *catalog.Catalog, path string) ([]catalog.ChangeSet, error) {
	v, err := cat.At(ctx, path, time.Time{})
	if err != nil {
		return nil, err
	}
	return v.Listing.Changes(ctx, path, time.Time{})
}

// formatTimes returns the time of each backup, formatted for display together in one list.
func formatTimes(all []catalog.ChangeSet) []string {
	times := make([]time.Time, len(all))
	for i, b := range all {
		times[i] = b.Time
	}
	return human.Times(times, time.Now())
}

// changeText lists changed, added, deleted and excluded files, at most three of each kind.
func changeText(c catalog.ChangeSet) string {
	kinds := []struct {
		verb  string
		names []string
	}{{"changed", c.Changed}, {"added", c.Added}, {"deleted", c.Deleted}, {"moved", c.Moved}, {"excluded", c.Excluded}}

	var parts []string
	for _, kind := range kinds {
		const most = 3
		switch n := len(kind.names); {
		case n == 0:
		case n > most:
			first := strings.Join(kind.names[:most-1], ", ")
			parts = append(parts, fmt.Sprintf("%s %s and %d more", kind.verb, first, n-most+1))
		default:
			parts = append(parts, kind.verb+" "+strings.Join(kind.names, ", "))
		}
	}
	return strings.Join(parts, ", ")
}
