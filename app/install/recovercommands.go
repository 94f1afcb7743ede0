package install

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"coffer/app/op"
	"coffer/internal/config"
	"coffer/machine/checkup"
	"coffer/machine/recovery"
)

// reviewCommands lists the commands in the recovered settings. If they are off because of a theft, it asks the user to
// approve them. Nothing but that answer turns them on.
func (r *recoveryRun) reviewCommands(ctx context.Context, s *op.Session, takeover *recovery.Takeover) error {
	m := takeover.Machine
	list := strings.Join(commandsIn(m.Settings), "\n")
	if list == "" {
		return nil
	}
	if len(checkup.Unapproved(m)) == 0 || !r.mayPrompt {
		s.Say("Your settings contain these commands:")
		for line := range strings.SplitSeq(list, "\n") {
			s.Detail("%s", line)
		}
		return nil
	}

	approved, err := s.ConfirmRisky(ctx, "Run these commands", "Leave them turned off", "Are all of these commands yours?\n"+
		"They come from the settings of the stolen computer, and would run on this one.\n"+list)
	if approved {
		takeover.ApproveCommands()
	}
	return err
}

// commandsIn describes each command that cfg makes coffer run, in one line. Quoting keeps a forged command from hiding
// behind control characters, or behind a quotation mark in the name of its folder.
func commandsIn(cfg *config.Settings) (lines []string) {
	for _, f := range cfg.Folders {
		source := strconv.Quote(f.Name)
		if f.User != "" {
			source += fmt.Sprintf(", as %q", f.User)
		}
		if f.Before != "" {
			lines = append(lines, fmt.Sprintf("Before %s: %q", source, f.Before))
		}
		if len(f.Command) > 0 {
			lines = append(lines, fmt.Sprintf("For %s: %q", source, f.Command))
		}
		if f.After != "" {
			lines = append(lines, fmt.Sprintf("After %s: %q", source, f.After))
		}
	}

	// The options are not shown, because they may contain a password.
	for _, t := range cfg.Targets {
		if at, _ := t.Location(); at.HasOptions() {
			lines = append(lines, fmt.Sprintf("For the target %q: rclone with options, which can start any program", t.Name))
		}
	}
	return lines
}
