package install

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"coffer/app/op"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine/catalog"
)

// chooseMachine selects the machine whose backups to use, and asks the user if several match --from. In
// non-interactive mode, all matches but one must have been replaced.
func (r *recoveryRun) chooseMachine(ctx context.Context, s *op.Session, machines []*catalog.Listing) (*catalog.Listing, error) {
	var named []*catalog.Listing
	var names []string
	for _, l := range machines {
		names = append(names, l.Name)
		if r.From == "" || r.From == l.Host || r.From == l.Name {
			named = append(named, l)
		}
	}
	if len(named) == 0 {
		return nil, errhint.With(op.Usagef("there are no backups of %q", r.From),
			"There are backups of "+strings.Join(names, ", ")+".")
	}
	if len(named) == 1 {
		return named[0], nil
	}

	question := "Which computer does this one replace?"
	if r.connector.ReadOnly {
		question = "Which computer's backups do you want?"
	}
	if !r.mayPrompt {
		return onlyCurrentMachine(named, question)
	}

	var choices []ask.Choice
	for _, l := range named {
		choices = append(choices, machineChoice(l))
	}
	if !r.connector.ReadOnly {
		choices = append(choices, choiceNotReplacement)
	}
	value, err := s.Pick(ctx, question, "", choices...)
	if err != nil {
		return nil, err
	}
	if value == choiceNotReplacement.Value {
		return nil, errNotReplacement
	}
	return named[slices.IndexFunc(choices, func(c ask.Choice) bool { return c.Value == value })], nil
}

// warnOfBranches mentions the machines that have continued the same backups as the chosen one. An old laptop that is
// switched on again has the latest backup, although its successor has the newer files.
func warnOfBranches(s *op.Session, old oldMachine) {
	last := func(l *catalog.Listing) *snapshot.Snapshot { return l.Snapshots[len(l.Snapshots)-1] }
	for _, l := range old.Machines {
		if l != old.listing && !l.Replaced && !l.OldKey && last(l).SharesLineage(last(old.listing)) {
			text := fmt.Sprintf("%q continued the same backups until %s, and may have other files.", l.Name, op.FormatTime(last(l).Time))
			s.Tell(ask.Warning, text, advice.Do("To look at them", action.Find.With(action.From(l.Name))))
		}
	}
}

// machineChoice returns the menu entry for a machine. Its value includes the ID of the last snapshot, because an
// attacker can give two machines the same name.
func machineChoice(l *catalog.Listing) ask.Choice {
	files, bytes, last := l.Totals()
	c := ask.Choice{Value: l.Name + " " + l.Snapshots[len(l.Snapshots)-1].ID, Name: l.Name, Icon: "computer"}
	c.Detail = fmt.Sprintf("last saved %s: %s (%s) in %s",
		op.FormatTime(last), human.Count(files, "file"), human.Size(bytes), strings.Join(l.Sources(), ", "))

	// An attacker with the old key could have invented this machine.
	if l.OldKey {
		c.Warning = "only with an older key"
	}
	return c
}

// onlyCurrentMachine returns the one machine that has not been replaced. Otherwise it fails with the question, and lists the
// answers.
func onlyCurrentMachine(machines []*catalog.Listing, question string) (*catalog.Listing, error) {
	current := slices.DeleteFunc(slices.Clone(machines), func(l *catalog.Listing) bool { return l.Replaced })
	if len(current) == 1 {
		return current[0], nil
	}

	hint := advice.Say(question + " Add one of these:")
	if len(current) == 0 {
		current = machines // forged snapshots may claim to replace each other
	}
	for _, l := range current {
		c := machineChoice(l)
		line := fmt.Sprintf("--from %s, %s", human.ShellArg(l.Name), c.Detail)
		if c.Warning != "" {
			line += " (" + c.Warning + ")"
		}
		hint = hint.Say(line)
	}
	return nil, errhint.Advise(op.Usagef("there are backups of several computers"), hint)
}
