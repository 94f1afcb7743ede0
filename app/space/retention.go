package space

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"coffer/app/op"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
)

// ConfirmKeep puts the retention policies that keep less than the previous ones into force. It shows what that will delete,
// and asks unless yes is set. The snapshots expire with the next prune.
func ConfirmKeep(ctx context.Context, s *op.Session, m *machine.Machine, yes bool) error {
	if m.Settings.IgnoresKeep() {
		return errhint.Do(errors.New("[keep] has a value that coffer ignores, so no backups expire"), "See which", action.ShowStatus)
	}

	// After an upgrade, only the targets know the previous policy, so they are examined first.
	var effects []string
	for _, t := range m.Targets() {
		effects = append(effects, describeNewlyExpired(ctx, t))
	}
	reductions := m.UnconfirmedReductions()
	if len(reductions) == 0 {
		s.Say("There is nothing to confirm. coffer keeps %s.", m.Settings.Keep.Describe())
		return nil
	}

	var lines []string
	for _, r := range reductions {
		if r.Source != "" {
			lines = append(lines, "For "+r.Source+":")
		}
		lines = append(lines, "So far: "+r.From.Describe()+".", "From now on: "+r.To.Describe()+".")
	}
	if err := askToKeepLess(ctx, s, append(lines, effects...), yes); err != nil {
		return err
	}

	// A service that still had the previous settings would record their policy again.
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return err
	}
	if err := m.ConfirmReductions(reductions...); err != nil {
		return err
	}
	for _, r := range reductions {
		if r.Source == "" {
			s.Done("coffer now keeps %s.", r.To.Describe())
		} else {
			s.Done("For %s, coffer now keeps %s.", r.Source, r.To.Describe())
		}
	}
	return nil
}

func askToKeepLess(ctx context.Context, s *op.Session, lines []string, yes bool) error {
	if yes || !s.Interactive {
		sayLines(s, lines)
	}
	switch {
	case yes:
		return nil
	case !s.Interactive:
		return op.ErrNeedsConfirmation
	}

	sure, err := s.ConfirmRisky(ctx, "Delete older versions", "Keep my versions", "Keep fewer old versions?\n"+strings.Join(lines, "\n"))
	if err == nil && !sure {
		return op.ErrDeclined
	}
	return err
}

// describeNewlyExpired says how many snapshots at t the policy in the settings would delete, beyond those that expire anyway.
func describeNewlyExpired(ctx context.Context, t *machine.Target) string {
	expired, err := newlyExpired(ctx, t)
	switch {
	case err != nil:
		return fmt.Sprintf("%q will lose backups in the same way, but they cannot be counted now: %v.", t.Name, err)
	case len(expired) == 0:
		return fmt.Sprintf("No backup on %q is affected yet.", t.Name)
	}
	return fmt.Sprintf("%s on %q will be deleted permanently, starting with the one from %s.",
		human.Count(len(expired), "backup"), t.Name, op.FormatTime(slices.MinFunc(expired, snapshot.OldestFirst).Time))
}

func newlyExpired(ctx context.Context, t *machine.Target) (all []*snapshot.Snapshot, err error) {
	repos, err := t.Repositories().Writable(ctx)
	if err != nil {
		return nil, err
	}

	m := t.Machine
	for _, repo := range repos {
		// Even if nothing expires, this finds the previous policy.
		if _, err := m.Retention(ctx, repo); err != nil {
			return nil, err
		}
		expired, err := m.Expired(ctx, repo, m.Settings.Policies())
		if err == nil {
			expired, err = filterUnexpired(ctx, m, repo, expired)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, expired...)
	}
	return all, nil
}
