package recovery

import (
	"context"
	"path/filepath"
	"slices"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/s3keys"
)

// A Takeover is a [Plan] that this machine has begun to carry out. It has the keys and the old machine's snapshots, so that
// the caller can restore files, but no settings file until [Takeover.Finish].
type Takeover struct {
	*Plan
	search      *Search
	pastBuckets []*catalog.Listing // the versioned buckets, which are read as they were at the time of the theft
}

// TakeOver makes this machine the successor of old, which must be one of s.Machines. It saves the keys and the secrets from
// the backup, and may be called only once.
//
// After a theft, it also brings back the snapshots that the attacker deleted, except in versioned buckets, and generates
// a new key without activating it.
func (s *Search) TakeOver(ctx context.Context, old *catalog.Listing, prompter Prompter) (*Takeover, error) {
	p := &planner{Search: s, prompter: prompter, stateDir: s.local.StateDir, secrets: make(map[string]bool)}
	plan, err := p.plan(ctx, old)
	if err != nil {
		return nil, err
	}
	if err := snapshot.BecomeSuccessor(plan.Machine.Settings.StateDir, plan.last, s.StolenAt); err != nil {
		return nil, err
	}

	t := &Takeover{Plan: plan, search: s}
	if !s.StolenAt.IsZero() {
		if err := t.undoTheft(ctx); err != nil {
			return nil, err
		}
	}
	return t, ctx.Err()
}

// undoTheft is the part of [Search.TakeOver] that concerns a stolen machine.
func (t *Takeover) undoTheft(ctx context.Context) error {
	if err := t.Machine.Targets()[0].Update(func(s *machine.State) { s.RecoverySource = true }); err != nil {
		return err
	}
	for _, listing := range t.listings {
		if !listing.Target.AsOf.IsZero() {
			t.pastBuckets = append(t.pastBuckets, listing)
			continue
		}
		for _, repo := range listing.Repos {
			if err := republish(ctx, repo, listing); err != nil {
				t.Gaps = append(t.Gaps, notRecoveredGap(repo.Name, err, nil))
			}
		}
	}
	_, err := t.Machine.Ring.Next()
	return err
}

// ApproveCommands turns on the commands in the settings that [Takeover.Finish] will write.
func (t *Takeover) ApproveCommands() {
	for i := range t.settings.Folders {
		t.settings.Folders[i].Unapproved = false
	}
}

// A Result is what the user must know about a finished [Takeover], in addition to its [Plan].
type Result struct {
	Gaps []report.Gap // what an attacker has deleted from versioned buckets, and could not be brought back

	// LostCAFiles are the ca_file settings that were dropped, because the file is missing and the target was reached
	// without it.
	LostCAFiles []string
}

// Finish completes the recovery once the files are back. It undoes an attacker's changes to the versioned buckets, and then
// writes the settings file, without the [Plan.UnusedTargets]. If it fails before that, the recovery can be restarted.
func (t *Takeover) Finish(ctx context.Context) (r Result, err error) {
	if r.Gaps, err = t.rollBackBuckets(ctx); err != nil {
		return r, err
	}

	settings := *t.settings
	settings.Targets = slices.DeleteFunc(slices.Clone(settings.Targets), func(target config.Target) bool {
		return slices.Contains(t.UnusedTargets, target)
	})
	for i := range settings.Targets {
		if lost := t.keepCA(&settings.Targets[i]); lost != "" {
			r.LostCAFiles = append(r.LostCAFiles, lost)
		}
	}

	// The recovery moved its own target to the front, so restore the original order.
	position := func(target config.Target) int {
		if i := slices.IndexFunc(t.SavedTargets, func(saved config.Target) bool { return saved.Name == target.Name }); i >= 0 {
			return i
		}
		return len(t.SavedTargets)
	}
	slices.SortStableFunc(settings.Targets, func(a, b config.Target) int { return position(a) - position(b) })

	resolved, err := settings.Completed(filepath.Dir(t.search.file))
	if err != nil {
		return r, err
	}
	if err := config.WritePreserving(t.search.file, t.text, &settings); err != nil {
		return r, err
	}
	if err := s3keys.Inherit(t.search.file, resolved.StateDir); err != nil {
		return r, err
	}
	return r, keyring.At(resolved.StateDir).FinishRecovery()
}

// keepCA gives target its backed-up ca_file if the recovery has reached it without one, perhaps through a variable that the
// service lacks. If not even the restore has brought that file back, keepCA returns its name instead.
func (t *Takeover) keepCA(target *config.Target) (lost string) {
	i := slices.IndexFunc(t.SavedTargets, target.SameAddress)
	if i < 0 || target.CAFile != "" || t.SavedTargets[i].CAFile == "" {
		return ""
	}

	saved := t.SavedTargets[i].CAFile
	if !t.search.hasFile(saved) {
		return saved
	}
	target.CAFile = saved
	return ""
}
