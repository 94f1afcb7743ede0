package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"coffer/app/op"
	"coffer/app/targets"
	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/recovery"
	"coffer/seal"
)

// trust says which backups a recovery may use. [recoveryRun.decideTrust] decides it once, and everything later follows it.
type trust struct {
	// stolenAt is when the user last had the old machine, or zero if it was not stolen. After a theft, later snapshots are ignored,
	// and files and settings come only from the first of targets.
	stolenAt time.Time
	targets  []config.Target

	// The vault has named these targets too, but they are not opened.
	unconfirmed []config.Target // the address may be an attacker's
	withoutKey  []config.Target // the user has no access key
}

func (t trust) stolen() bool { return !t.stolenAt.IsZero() }

// query selects the backups from which the files of plan are restored.
func (t trust) query(plan *recovery.Plan) (q catalog.Query) {
	if t.stolen() {
		q.Target = plan.Machine.Targets()[0].Name
	}
	for _, unused := range plan.UnusedTargets {
		q.UnusedTargets = append(q.UnusedTargets, unused.Name)
	}
	return q
}

// gaps warns that the targets which were not opened may have newer backups.
func (t trust) gaps(plan *recovery.Plan) (gaps []report.Gap) {
	// If the old machine's settings list a target, they confirm its address, and the plan reports a missing access key.
	unlisted := func(all []config.Target) []config.Target {
		return slices.DeleteFunc(slices.Clone(all), func(target config.Target) bool {
			return slices.ContainsFunc(plan.SavedTargets, target.SameAddress)
		})
	}

	withoutKey, unconfirmed := t.withoutKey, t.unconfirmed
	if t.stolen() {
		withoutKey, unconfirmed = nil, slices.Concat(unconfirmed, withoutKey)
	}

	for _, target := range unlisted(withoutKey) {
		gaps = append(gaps, plan.NoAccessKeyGap(target))
	}
	for _, target := range unlisted(unconfirmed) {
		gaps = append(gaps, report.Gap{
			Kind: report.Unconfirmed,
			Text: fmt.Sprintf("The address %q may be an attacker's, so its backups are not used.", cmp.Or(target.URL, target.Path)),
			Hint: plan.OpenHint(target),
		})
	}
	return gaps
}

// decideTrust asks whether the old machine was stolen, unless stolenAt already says so. After a theft, the user must confirm the
// addresses from the vault, which an attacker may have changed, and choose one target.
func (r *recoveryRun) decideTrust(ctx context.Context, s *op.Session, found foundBackups, stolenAt time.Time) (t trust, err error) {
	if stolenAt.IsZero() && r.mayPrompt {
		if stolenAt, err = r.askTheft(ctx, s); err != nil {
			return t, err
		}
	}
	if stolenAt.IsZero() {
		return trust{targets: slices.Clone(found.targets), withoutKey: found.withoutKey}, nil
	}

	t = trust{stolenAt: stolenAt, withoutKey: found.withoutKey}
	if t.targets, t.unconfirmed, err = r.confirmAddresses(ctx, s, found); err != nil {
		return t, err
	}
	t.targets, err = r.chooseTrustedTarget(ctx, s, t.targets, found.keys, stolenAt)
	return t, err
}

// chooseTrustedTarget moves the one target that a recovery after a theft will use to the front of candidates. Unless the user
// has named it already, it asks which of the targets that the keys open it should be. If nobody can be asked, it takes
// the first of them.
func (r *recoveryRun) chooseTrustedTarget(
	ctx context.Context, s *op.Session, candidates []config.Target, keys []seal.Key, stolenAt time.Time,
) ([]config.Target, error) {
	if r.Target != "" || r.foundTarget != nil || len(candidates) == 1 {
		return candidates, nil
	}

	beforeTheft := targets.Connector{AsOf: stolenAt}
	var choices []ask.Choice
	for i, t := range candidates {
		if _, err := beforeTheft.Inspect(ctx, s, t, keys...); err == nil {
			address := config.HideOptions(cmp.Or(t.URL, t.Dir()))
			choices = append(choices, ask.Choice{Value: strconv.Itoa(i), Name: t.Name, Detail: address})
		}
	}
	if len(choices) == 0 {
		return candidates, nil // opening the first target reports why
	}

	value := choices[0].Value
	if r.mayPrompt && len(choices) > 1 {
		var err error
		value, err = s.Pick(ctx, "Which backups can you trust?",
			"Choose a disk that the thief never had, or a locked bucket. coffer uses no other backups.", choices...)
		if err != nil {
			return nil, err
		}
	}
	i, _ := strconv.Atoi(value) // it is one of the choices
	return slices.Concat(candidates[i:i+1], candidates[:i], candidates[i+1:]), nil
}

// confirmAddresses asks the user, after a theft, to confirm each remote backup address supplied by the vault. The attacker
// could have planted the address of a server with forged, backdated snapshots.
//
// A target that the user rejects is dropped. If nobody can be asked, all such targets are returned as unconfirmed, for a
// later warning.
func (r *recoveryRun) confirmAddresses(
	ctx context.Context, s *op.Session, found foundBackups,
) (confirmed, unconfirmed []config.Target, err error) {
	for _, t := range found.targets {
		remote := t.URL != "" || strings.HasPrefix(filepath.ToSlash(t.Path), "//")
		switch {
		case !remote || !slices.Contains(found.fromVault, t):
			confirmed = append(confirmed, t)
		case !r.mayPrompt:
			unconfirmed = append(unconfirmed, t)
		default:
			yours, err := s.ConfirmRisky(ctx, "Use this address", "Do not use it", fmt.Sprintf("Is this address yours?\n"+
				"Your backups seem to be at %q, but an attacker may have changed this address.", cmp.Or(t.URL, t.Path)))
			if err != nil {
				return nil, nil, err
			}
			if yours {
				confirmed = append(confirmed, t)
			}
		}
	}

	if len(confirmed) == 0 {
		return nil, nil, r.unconfirmedAddressError(found.targets[0])
	}
	return confirmed, unconfirmed, nil
}

// unconfirmedAddressError returns the error that stops a recovery when t's address is unconfirmed and may belong to an
// attacker.
func (r *recoveryRun) unconfirmedAddressError(t config.Target) error {
	err := op.Usagef("the address %q may be an attacker's", cmp.Or(t.URL, t.Path))
	return errhint.Do(err, "Specify your own storage", r.command.With(action.Target("PLACE")))
}

// parseTheftTime parses the time when the user last had the old machine. "" means that it was not stolen.
func parseTheftTime(text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}

	// "Today" ends now, because the attacker may still be making backups.
	at, err := human.ParsePast(text, time.Now())
	if err != nil {
		return at, op.UsageError{Err: err}
	}
	return at, nil
}

// askTheft returns the time when the user last had the old machine, or the zero time if it was not stolen.
func (r *recoveryRun) askTheft(ctx context.Context, s *op.Session) (time.Time, error) {
	notStolen, stolen := ask.No("No, it was not stolen"), ask.Yes("Yes, someone else may have it")
	notStolen.Icon, stolen.Icon = "computer", "problem"
	choices := []ask.Choice{notStolen, stolen}
	if !r.connector.ReadOnly {
		choices = append(choices, choiceNotReplacement)
	}
	answer, err := s.Ask(ctx, ask.Question{
		Title:    "Was the old computer stolen?",
		Text:     "Whoever has it could have changed your later backups.",
		Choices:  ask.FixedChoices(choices...),
		Shortcut: ask.TypedYesOrNo,
	})

	switch {
	case err != nil, answer.First() == ask.Declined:
		return time.Time{}, err
	case answer.First() == choiceNotReplacement.Value:
		return time.Time{}, errNotReplacement
	}
	return askTheftTime(ctx, s, nil)
}

// askTheftTime asks when the user last had the stolen machine. If mistake is not nil, it is shown as the reason for
// asking again. An empty answer is rejected, because the zero time means "not stolen", and the attacker's snapshots
// would then be trusted.
func askTheftTime(ctx context.Context, s *op.Session, mistake error) (at time.Time, err error) {
	checkDay := func(day string) error {
		if day == "" {
			return errors.New("the day is missing")
		}
		_, err := parseTheftTime(day)
		return err
	}

	_, err = s.Ask(ctx, ask.Question{
		Title: "When did you last have it?",
		Text: "coffer ignores all backups that were stored later. Someone else may have used it on the same day, so add " +
			"the time if you know it.",
		Fields: []ask.Field{
			{Label: "Day", Example: "yesterday or 3 December", Check: checkDay},
			{Label: "Time, or blank for the whole day", Example: "18:00"},
		},
		Button:  "Ignore later backups",
		Mistake: mistake,
		Check: func(answer ask.Answer) (err error) {
			at, err = parseTheftTime(strings.TrimSpace(strings.Join(answer, " ")))
			return err
		},
	})
	return at, err
}

// adviseOnTheft warns at the end of a recovery if an attacker still has the current backup key. A non-interactive recovery
// cannot ask whether the old machine was stolen, so it prints what to do if it was.
func (r *recoveryRun) adviseOnTheft(s *op.Session, m *machine.Machine, trusted trust) {
	keyIsStolen := len(m.Ring.State().Next) > 0 // a new key was generated, but is not in use yet
	switch {
	case keyIsStolen && r.mayPrompt:
		s.Tell(ask.Warning, "The stolen computer still has your key.", advice.Do("To finish replacing it", action.EnterNewKey))
	case keyIsStolen:
		s.Tell(ask.Warning, "Whoever has the old computer has your key.", advice.Do("Lock them out now", action.ReplaceKey))
	case !trusted.stolen() && !r.mayPrompt:
		s.Suggest(advice.Do("Was the old computer stolen? Then these settings may be forged", action.TurnOff).
			Do("Then", action.Recover.With(action.AsOf("TIME"))))
	}
}
