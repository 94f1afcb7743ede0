package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"coffer/backup/report"
	"coffer/internal/ask"
	"coffer/internal/human"
	"coffer/machine"
)

// visitHelp ends the help of each command that uses [app.onOrVisit].
const visitHelp = `

On a machine that is not set up, this command asks for the key, like "coffer recover", and
--target names a PLACE. It changes no backup, and leaves no key or settings on the machine.`

// addVisit adds the flags that open backups on a machine that is not set up.
func (f *fromFlags) addVisit(cmd *cobra.Command) {
	f.visit.addKey(cmd)
	cmd.Long += visitHelp
}

// onOrVisit is like [app.on]. On a machine that is not set up, it opens the backups as recover does, but only for
// reading, and only until do returns.
func (a *app) onOrVisit(from *fromFlags, do command) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		f := &from.visit
		hasFlags := f.hasKey() || f.rewind != ""
		if _, err := os.Lstat(a.configFile); !errors.Is(err, fs.ErrNotExist) {
			if hasFlags {
				err := usagef("--paper-key, --card, --password-file and --rewind are for a machine that is not set up")
				return hint(err, "To let this machine read the backups of another key: coffer recover --paper-key FILE")
			}
			return a.on(do)(cmd, args)
		}

		f.command = cmd.CommandPath()
		if !hasFlags && from.Target == "" {
			if err := a.offerVisit(f.command); err != nil {
				return err
			}
		}

		// The machine that visit returns has no other backups than the chosen ones.
		f.target = from.Target
		f.from = from.Host
		from.Target = ""
		from.Host = ""
		return a.visit(cmd.Context(), f, func(m *machine.Machine) error { return do(cmd.Context(), m, args) })
	}
}

// offerVisit tells the user that questions follow. It returns an error if nobody can answer them, or if another user of
// this machine has set coffer up.
func (a *app) offerVisit(command string) error {
	if err := a.belongsToOthers(); err != nil {
		return err
	}
	if !a.interactive() {
		return hint(a.explainSettings(fs.ErrNotExist), fmt.Sprintf(
			"To only read your backups, add --target PLACE and --paper-key FILE, or see: %s --help\n"+
				"To replace a lost machine: coffer recover\nTo begin new backups: coffer setup", command))
	}

	a.note("This machine is not set up, so coffer only reads your backups, and forgets the key afterwards.")
	a.note("  To replace a lost machine instead: coffer recover\n")
	return nil
}

// visit calls do with a machine that reads the backups which f and the user name.
func (a *app) visit(ctx context.Context, f *recoverFlags, do func(*machine.Machine) error) error {
	m, err := a.beginVisit(ctx, f)
	if err != nil {
		return err
	}

	err = do(m)
	if failed := endVisit(m); failed != nil {
		return errors.Join(err, failed)
	}
	return err
}

// lookOnly is the flow "Only look at my backups". It returns a machine that only reads. Call [endVisit] afterwards.
func (a *app) lookOnly(ctx context.Context) (*machine.Machine, error) {
	m, err := a.beginVisit(ctx, &recoverFlags{command: "coffer web"})
	if err != nil || len(m.Visit.Gaps) == 0 {
		return m, err
	}

	// The page of the backups replaces all lines that the flow has told, so the gaps get a screen of their own.
	var lines []string
	for _, g := range report.Distinct(m.Visit.Gaps) {
		lines = append(lines, strings.TrimSpace(g.Text+" "+g.Hint))
	}
	q := ask.Question{
		Title:  "Some files may be missing or old",
		Text:   strings.Join(lines, "\n"),
		Button: "Show my backups",
	}
	if _, err := a.question(ctx, q); err != nil {
		return nil, errors.Join(err, endVisit(m))
	}
	return m, nil
}

// beginVisit returns a machine that reads the backups which f and the user name. Call [endVisit] afterwards.
func (a *app) beginVisit(ctx context.Context, f *recoverFlags) (m *machine.Machine, err error) {
	a.visiting = true
	f.asks = a.interactive()
	err = a.searchBackups(ctx, f, func(ctx context.Context, s *search) error {
		dir, err := os.MkdirTemp("", "coffer-visit-")
		if err != nil {
			return fmt.Errorf("making a temporary folder: %w", err)
		}
		if m, err = s.Visit(ctx, s.chosen, dir); err != nil {
			return errors.Join(err, os.RemoveAll(dir))
		}

		a.noteUnknownSettings(s.UnknownSettings)
		m.Visit.Gaps = s.gaps()
		m.Visit.Flags = f.commandLine()
		return nil
	})
	if err != nil {
		// After Back, the user may choose a recovery instead.
		a.visiting = false
		return nil, err
	}
	return m, nil
}

// endVisit removes the temporary folder of a visit.
func endVisit(m *machine.Machine) error {
	if err := os.RemoveAll(m.Settings.StateDir); err != nil {
		return fmt.Errorf("removing the temporary folder: %w", err)
	}
	return nil
}

// commandLine returns the flags that the user has given to open the backups. Each begins with a space.
func (f *recoverFlags) commandLine() (flags string) {
	given := []struct{ name, value string }{
		{name: "target", value: f.target},
		{name: "paper-key", value: f.paperKey},
		{name: "card", value: f.password.card},
		{name: "password-file", value: f.password.file},
		{name: "rewind", value: f.rewind},
		{name: "from", value: f.from},
	}
	for _, flag := range given {
		if flag.value != "" {
			flags += fmt.Sprintf(" --%s %s", flag.name, human.ShellWord(flag.value))
		}
	}
	return flags
}

// withVisitGaps returns a command that first prints the gaps of a visit. They then decide its exit status, unless the
// user has stopped it. A restore does not need this, because its own gaps contain them.
func (a *app) withVisitGaps(do command) command {
	return func(ctx context.Context, m *machine.Machine, args []string) error {
		if m.Visit == nil || len(m.Visit.Gaps) == 0 {
			return do(ctx, m, args)
		}

		incomplete := a.conclude("", "", m.Visit.Gaps)
		if err := do(ctx, m, args); err != nil || ctx.Err() != nil {
			return err
		}
		return incomplete
	}
}
