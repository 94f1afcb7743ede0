package install

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"coffer/app/getkey"
	"coffer/app/op"
	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/machine"
)

// BrowseReadOnly implements "Only look at my backups". It starts a read-only session, which the caller must end with
// [EndReadOnly].
func BrowseReadOnly(ctx context.Context, s *op.Session) (*machine.Machine, error) {
	return newRecovery(s, RecoverOptions{}, make(getkey.Recoveries)).browse(ctx, s)
}

func (r *recoveryRun) browse(ctx context.Context, s *op.Session) (*machine.Machine, error) {
	m, err := r.openReadOnly(ctx, s, action.OpenWebUI)
	if err != nil || len(m.ReadOnly.Gaps) == 0 {
		return m, err
	}

	// Opening the backups replaces the flow's messages, so show the gaps on a screen of their own first.
	var lines []string
	for _, g := range report.Distinct(m.ReadOnly.Gaps) {
		lines = append(lines, strings.TrimSpace(g.Text+" "+g.Hint.Line()))
	}
	q := ask.Question{
		Title:  "Some files may be missing or old",
		Text:   strings.Join(lines, "\n"),
		Button: "Show my backups",
	}
	if _, err := s.Ask(ctx, q); err != nil {
		return nil, errors.Join(err, EndReadOnly(m))
	}
	return m, nil
}

// StartReadOnly starts a read-only session on the backups specified by o or by the user. The caller must end it with
// [EndReadOnly]. command is what the user is doing, which hints suggest again with other options.
func StartReadOnly(ctx context.Context, s *op.Session, command action.Action, o RecoverOptions) (*machine.Machine, error) {
	return newRecovery(s, o, make(getkey.Recoveries)).openReadOnly(ctx, s, command)
}

func (r *recoveryRun) openReadOnly(ctx context.Context, s *op.Session, command action.Action) (m *machine.Machine, err error) {
	r.command = command
	r.connector.ReadOnly = true
	err = r.searchBackups(ctx, s, func(ctx context.Context, old oldMachine) error {
		dir, err := os.MkdirTemp("", "coffer-visit-")
		if err != nil {
			return fmt.Errorf("making a temporary folder: %w", err)
		}
		questions := &prompter{run: r, session: s}
		plan, err := old.OpenReadOnly(ctx, old.listing, questions, dir)
		if err != nil {
			return errors.Join(err, os.RemoveAll(dir))
		}

		noteUnknownSettings(s, plan.UnknownSettings)
		m = plan.Machine
		m.ReadOnly.Gaps = slices.Concat(questions.gaps, plan.Gaps, old.trusted.gaps(plan))
		m.ReadOnly.Options = r.options()
		return nil
	})
	if err != nil {
		return nil, err
	}
	return m, nil
}

// EndReadOnly removes the temporary directory of a read-only session.
func EndReadOnly(m *machine.Machine) error {
	if err := os.RemoveAll(m.Settings.StateDir); err != nil {
		return fmt.Errorf("removing the temporary folder: %w", err)
	}
	return nil
}

// options returns the options that the user has given to open the backups.
func (o RecoverOptions) options() (all action.Options) {
	add := func(option func(string) action.Option, value string) {
		if value != "" {
			all = append(all, option(value))
		}
	}
	add(action.Target, o.Target)
	add(action.PaperKey, o.PaperKey)
	add(action.Card, o.Password.Card)
	add(action.PasswordFile, o.Password.File)
	add(action.AsOf, o.AsOf)
	add(action.From, o.From)
	return all
}
