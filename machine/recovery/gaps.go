package recovery

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// targetGaps returns a warning for each reason why the recovery may miss some backups, such as a replaced key or an
// unreadable target.
func (s *Search) targetGaps(plan *Plan) (gaps []report.Gap) {
	useNewKey := advice.Say("The paper key from that day also opens the later backups.")
	if !plan.readOnly {
		useNewKey = useNewKey.Do("Enter it, then restore again", action.Recover.With(action.PaperKey("-")))
	}
	if n := s.newerKey; !n.Since.IsZero() {
		text := fmt.Sprintf("This key was replaced %s, on %q.", human.When(n.Since, time.Now()), n.Host)
		gaps = append(gaps, report.Gap{Kind: report.ReplacedKey, Text: text, Hint: useNewKey})
	}

	for _, c := range s.failed {
		switch {
		case slices.ContainsFunc(plan.SavedTargets, c.SameAddress):
			// It is configured, so it was either found elsewhere or is already in plan.ListingGaps or plan.Gaps.
		case errors.Is(c.err, keyring.ErrNotSetUp):
			// It is reachable but has no backups.
		case s.belongsToOtherUser(c, plan.last):
			// It is not the user's.
		case !errors.Is(c.err, seal.ErrKey):
			gaps = append(gaps, listingGap(c.Name, c.err, plan.OpenHint(c.Target)))
		case c.profile.Host == plan.last.Host && c.profile.Created.After(plan.Machine.Ring.Profile().Created):
			// Host names are not unique, so nothing tells whether the user has run setup again or these are a neighbour's.
			gaps = append(gaps, report.Gap{
				Kind: report.ReplacedKey,
				Text: fmt.Sprintf("%q has backups that your key does not open. A computer that is also called %q started them %s.",
					c.Name, plan.last.Host, human.When(c.profile.Created, time.Now())),
				Hint: useNewKey.Say("If they are someone else's, you have all your backups."),
			})
		}
	}
	return gaps
}

// belongsToOtherUser reports whether the unreadable target c belongs to someone else on the same storage. Host names need
// not be unique, so it looks for other evidence: a permission error, or a different key.
//
// A different key counts only if it predates the user's last backup. A newer one could mean that the user ran setup
// again.
func (s *Search) belongsToOtherUser(c *candidateTarget, last *snapshot.Snapshot) bool {
	isNeighbour := slices.ContainsFunc(s.targets, func(own *candidateTarget) bool { return setup.SameStorage(own.Target, c.Target) })
	usedAlongside := errors.Is(c.err, seal.ErrKey) && c.profile.Created.Before(last.Time)
	return isNeighbour && (usedAlongside || errors.Is(c.err, fs.ErrPermission))
}

// OpenHint explains how to access the backups on t, which is not one of the machine's targets.
func (plan *Plan) OpenHint(t config.Target) advice.Hint {
	address := "PLACE"
	if at, _ := t.Location(); t.URL != "" && !at.HasOptions() {
		address = t.URL
	}
	if plan.readOnly {
		return advice.Sayf("To read it, connect it and add%s", action.Options{action.Target(address)})
	}
	return advice.Do("Connect it and add it", action.AddTarget.For(address))
}

// NoAccessKeyGap builds the warning that the bucket t could not be checked for newer backups because its access key is
// unknown.
func (plan *Plan) NoAccessKeyGap(t config.Target) report.Gap {
	return listingGap(t.Name, s3.ErrNoAccessKey, plan.OpenHint(t))
}

// addUnknownKind records a warning that a folder or target was skipped because its type needs a newer version of
// coffer.
func (plan *Plan) addUnknownKind(what string) {
	plan.Gaps = append(plan.Gaps, report.Gap{
		Kind: report.NewerFormat,
		Text: fmt.Sprintf("This coffer does not support the type of %s. It was not restored, so files may be missing.", what),
		Hint: report.UpdateHint,
	})
}

// listingGap builds the warning that the named target may have newer backups, because listing its snapshots failed
// with err.
func listingGap(name string, err error, hint advice.Hint) report.Gap {
	gap := report.Gap{Kind: report.Offline, Text: fmt.Sprintf("There may be a newer backup: %v.", err), Hint: hint}
	switch {
	case errors.Is(err, upstream.ErrNoLogin):
		gap = catalog.LoginGap(name, err)
		gap.Hint = gap.Hint.Then(hint)
	case errors.Is(err, upstream.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		gap.Text = fmt.Sprintf("%q is offline and may have newer backups.", name)
	case errors.Is(err, report.ErrVersion):
		gap.Kind = report.NewerFormat
		gap.Hint = report.UpdateHint
	case !machine.IsInaccessible(err):
		gap.Kind = report.Damage
	}
	return gap
}
