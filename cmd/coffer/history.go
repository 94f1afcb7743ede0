package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/app"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/history"
)

func (a *cli) historyCommand() *cobra.Command {
	var f fromFlags
	cmd := &cobra.Command{
		Use:   "history [PATH]",
		Short: "List backups and what changed in each",
		Long: `List backups, newest first, or the changes to PATH if one is given. The second column is the
backup ID, which you can pass to "coffer restore --at" and "coffer forget".`,
		Example: "  coffer history\n  coffer history ~/Recipes",
		Args:    arguments(0, 1),
		RunE: a.onOrVisit(&f, a.withVisitGaps(func(ctx context.Context, m *machine.Machine, args []string) error {
			return a.showHistory(ctx, m, firstArg(args), &f)
		})),
	}
	addFromFlags(cmd, &f.From)
	f.addVisit(cmd)
	return cmd
}

// showHistory implements "coffer history". It lists the backups at one target or, if path is not empty, the changes
// to that path. It then prints notes about backups that the list omits: those encrypted with an older key, stored at
// other targets, or made under a similar machine name.
func (a *cli) showHistory(ctx context.Context, m *machine.Machine, path string, f *fromFlags) error {
	h, err := a.OpenHistory(ctx, m, f.From)
	if err != nil {
		return err
	}

	var all []history.Changed
	if path == "" {
		all, err = h.Main.Summary(ctx)
	} else {
		all, err = changesAt(ctx, h, h.Resolve(ctx, app.Absolute(path)))
	}
	if err != nil {
		return app.ExplainNotBackedUp(ctx, h, app.Absolute(path), time.Time{}, err)
	}

	t := a.table()
	shown := moments(all)
	for i, b := range all {
		changes := changeText(b)
		if changes == "" {
			// This is the first backup, or only times and permissions changed.
			changes = human.Count(b.Files, "file") + ", " + human.Size(b.Bytes)
		}
		if path == "" {
			changes = strings.TrimSuffix(b.Folder+"\t"+changes+"\t"+b.Name, "\t")
		}
		fmt.Fprintf(t, "%s\t%.8s\t%s\n", shown[i], b.ID, human.Printable(changes))
	}
	err = errors.Join(a.answer(all), t.Flush(), h.Main.Problem)

	for _, s := range h.Doubtful {
		a.note("! A backup of %s from %s may be forged, so it is left out. "+
			"If it is yours: coffer restore %s --at %.8s%s",
			s.Source, shownTime(s.Time), human.ShellWord(s.Source), s.ID, h.Options())
	}

	for _, name := range h.Fuller() {
		command := "coffer history --target " + human.ShellWord(name)

		// In a read-only session, --target is only the starting point for finding targets.
		if m.Visit != nil {
			command = "coffer find WORD"
		}
		a.note("  These backups are on %q. There are more on %q: %s%s", h.Main.Target.Name, name, command, h.Options())
	}

	for _, name := range h.Offline() {
		a.note("  %q is not responding and may have more.", name)
	}
	for _, name := range h.Main.Hosts {
		if f.Host == "" && strings.HasPrefix(name, h.Main.Host+" ") {
			// This is another machine, or this one before it lost its state folder.
			a.note("  There are more backups of %s: coffer history%s --from %s",
				h.Main.Host, h.Options(), human.ShellWord(name))
		}
	}
	return err
}

// changesAt returns the change history of path, using the target that a restore of the path would read from.
func changesAt(ctx context.Context, h *history.History, path string) ([]history.Changed, error) {
	v, err := h.At(ctx, path, time.Time{})
	if err != nil {
		return nil, err
	}
	return v.In.Changes(ctx, path, time.Time{})
}

// moments returns the time of each backup, formatted for display together in one list.
func moments(all []history.Changed) []string {
	times := make([]time.Time, len(all))
	for i, b := range all {
		times[i] = b.Time
	}
	return human.Moments(times, time.Now())
}

// changeText lists changed, added, deleted and left-out files, at most three of each kind.
func changeText(c history.Changed) string {
	kinds := []struct {
		verb  string
		names []string
	}{{"changed", c.Changed}, {"added", c.Added}, {"deleted", c.Deleted}, {"left out", c.LeftOut}}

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
