package recovery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/setup"
	"coffer/upstream"
)

// A Plan is the second stage of a recovery: the old machine's settings, adapted to this one. They come from its latest
// snapshot under the newest key, on any reachable target or, after a theft, on the first.
type Plan struct {
	// Machine has these settings and the keys. Its targets include offline ones and the UnusedTargets, and start with the
	// one from which the settings were read.
	Machine *machine.Machine

	SavedTargets  []config.Target // the targets as the settings in the backup name them
	UnusedTargets []config.Target // targets that a restore reads, but that get no backups, because the settings lack them

	Gaps        []report.Gap // why backups may be missing, although the configured targets do not show it
	ListingGaps []report.Gap // configured targets that are offline or damaged; a restore finds these gaps itself

	// MovedAway means that one of the Gaps names a place to which the backups have moved.
	MovedAway bool

	// LostEndpointKeys are the access keys of the S3 gateway that were dropped, because their secrets are unknown. A backup
	// has no secrets while its key is being replaced.
	LostEndpointKeys []string

	// UnknownSettings lists the settings from a newer coffer that were dropped.
	UnknownSettings []string

	readOnly bool
	last     *snapshot.Snapshot // that has the settings
	listings []*catalog.Listing // of Machine's reachable targets
	settings *config.Settings   // without defaults
	text     string             // of the settings in the backup
}

// A Prompter answers the questions that arise while a [Plan] is made. An error from any method ends the recovery.
type Prompter interface {
	// PreferUntrusted reports whether to use later, which has an older key than last and may therefore be forged.
	PreferUntrusted(ctx context.Context, last, later *snapshot.Snapshot) (bool, error)

	// ConfirmOldKey returns an error unless the user trusts last, which has an older key than theirs. It is not called
	// after a theft.
	ConfirmOldKey(ctx context.Context, last *snapshot.Snapshot) error

	// SupplyAccessKey fills in the access key, if the user has one, for a bucket in the old machine's settings.
	SupplyAccessKey(ctx context.Context, t *config.Target) (supplied bool, err error)

	// SupplyCA may replace the ca_file of such a bucket, because that file is missing.
	SupplyCA(t *config.Target) error
}

// OpenReadOnly opens the backups of old, which must be one of s.Machines. Unlike [Search.TakeOver], it keeps the backup key,
// the settings and the access keys in memory only. Other state goes into dir, an empty directory that the caller must remove
// afterwards.
func (s *Search) OpenReadOnly(ctx context.Context, old *catalog.Listing, prompter Prompter, dir string) (*Plan, error) {
	p := &planner{Search: s, prompter: prompter, stateDir: dir, readOnly: true}
	plan, err := p.plan(ctx, old)
	if err != nil {
		return nil, err
	}
	if err := snapshot.BecomeSuccessor(dir, plan.last, s.StolenAt); err != nil {
		return nil, fmt.Errorf("selecting the backups of %q: %w", plan.last.Host, err)
	}

	m := plan.Machine
	m.Settings.Host = plan.last.Host
	if !s.StolenAt.IsZero() {
		m.Settings.Targets = m.Settings.Targets[:1]
		if plan.Machine, err = m.With(m.Settings); err != nil {
			return nil, err
		}
	}
	return plan, ctx.Err()
}

// planner turns a [Search] into a [Plan], extending the search as it learns of more targets.
type planner struct {
	*Search
	prompter Prompter
	stateDir string
	readOnly bool            // nothing is written to the targets, or next to the settings file
	secrets  map[string]bool // names of the secret files that it has written
}

// plan finds the latest snapshot of the old machine, and returns the plan for its settings. These may name more targets,
// which may have a later snapshot, so it makes a new plan for each one until nothing newer turns up.
//
// If the user accepts a possibly forged snapshot, its key is recorded as active for the targets that hold it.
func (p *planner) plan(ctx context.Context, old *catalog.Listing) (plan *Plan, err error) {
	stolen := !p.StolenAt.IsZero()

	// If the time of theft is known, later snapshots are ignored, so an old key needs no confirmation.
	choice := latestChoice{prompter: p.prompter, trustsOldKey: stolen}
	mine := []*catalog.Listing{old}
	for {
		last, err := choice.latest(ctx, mine)
		if err != nil {
			return nil, err
		}
		if plan != nil && last.ID == plan.last.ID {
			break
		}

		if err := choice.confirmKey(ctx, mine, last); err != nil {
			return nil, err
		}
		if plan, err = p.planFrom(ctx, old, last); err != nil {
			return nil, err
		}
		if stolen {
			break // only the chosen target counts
		}

		// In the next round, also consider this machine's snapshots on the targets from this configuration.
		for _, all := range slices.Concat(p.listFormerAddresses(ctx), plan.listings) {
			mine = slices.Insert(mine, 0, lineageIn(all, last))
		}
	}

	if err := plan.adoptTargets(choice.useUntrusted); err != nil {
		return nil, err
	}
	plan.Gaps = append(plan.Gaps, p.targetGaps(plan)...)
	if stolen {
		plan.Gaps = slices.Concat(plan.Gaps, p.rewrittenGaps(ctx, plan.last, plan.listings[0]), p.unchosenGaps(ctx, plan))
	} else {
		plan.Gaps = append(plan.Gaps, p.movedGaps(ctx, plan)...)
	}
	return plan, nil
}

// latestChoice picks the old machine's latest snapshot in each round of [planner.plan]. It asks each of its
// questions at most once.
type latestChoice struct {
	prompter       Prompter
	askedUntrusted bool
	useUntrusted   bool // the user prefers a later snapshot that may be forged
	trustsOldKey   bool
}

// latest returns the latest snapshot in listings that coffer or the user trusts.
func (c *latestChoice) latest(ctx context.Context, listings []*catalog.Listing) (_ *snapshot.Snapshot, err error) {
	trusted, untrusted := catalog.Latest(listings)
	if untrusted == nil {
		return trusted, nil
	}
	if !c.askedUntrusted {
		if c.useUntrusted, err = c.prompter.PreferUntrusted(ctx, trusted, untrusted); err != nil {
			return nil, err
		}
		c.askedUntrusted = true
	}
	if c.useUntrusted {
		return untrusted, nil
	}
	return trusted, nil
}

// confirmKey asks the user if last has an older key, because an attacker may have deleted the snapshots with the new one.
func (c *latestChoice) confirmKey(ctx context.Context, listings []*catalog.Listing, last *snapshot.Snapshot) error {
	hasOldKey := func(l *catalog.Listing) bool { return l.Repo(last) != nil && l.Repo(last).KeyAge > 0 }
	if c.trustsOldKey || c.useUntrusted || !slices.ContainsFunc(listings, hasOldKey) {
		return nil
	}
	c.trustsOldKey = true
	return c.prompter.ConfirmOldKey(ctx, last)
}

// lineageIn returns a copy of l with only the snapshots of last's machine, its predecessors and its successors.
func lineageIn(l *catalog.Listing, last *snapshot.Snapshot) *catalog.Listing {
	own := *l
	own.Snapshots = slices.DeleteFunc(slices.Clone(l.Snapshots), func(s *snapshot.Snapshot) bool {
		return !s.Continues(last) && !last.Continues(s)
	})
	return &own
}

// adoptTargets marks the targets that hold plan.last as in use, even if its settings do not say so. With activateKey, they
// also switch to its key, which keeps the restore from treating the user's choice as untrusted.
func (plan *Plan) adoptTargets(activateKey bool) error {
	for _, l := range plan.listings {
		i := slices.IndexFunc(l.Snapshots, func(s *snapshot.Snapshot) bool { return s.ID == plan.last.ID })
		if i < 0 {
			continue
		}
		plan.UnusedTargets = slices.DeleteFunc(plan.UnusedTargets, func(t config.Target) bool { return t.Name == l.Target.Name })
		if !activateKey {
			continue
		}
		if err := l.Target.Update(func(s *machine.State) { s.ActiveRepo = l.Repo(l.Snapshots[i]).ID }); err != nil {
			return fmt.Errorf("recording the key of %q: %w", l.Target.Name, err)
		}
	}
	return nil
}

// planFrom returns the plan for the settings in last. If they list nothing to back up, the folders are inferred from the
// snapshots of old.
func (p *planner) planFrom(ctx context.Context, old *catalog.Listing, last *snapshot.Snapshot) (*Plan, error) {
	// The target with the last backup comes first, so that it wins over a copy of itself.
	if i := slices.IndexFunc(p.targets, func(c *candidateTarget) bool { return c.has(last) }); i > 0 {
		p.targets = slices.Concat(p.targets[i:i+1], p.targets[:i], p.targets[i+1:])
	}

	plan, err := p.importSettings(ctx, last.Settings)
	if err != nil {
		return nil, fmt.Errorf("reading the settings in the backup: %w", err)
	}
	plan.last = last

	// The old machine may have kept its state elsewhere. The service of this machine looks in these folders.
	plan.settings.StateDir = p.stateDir
	plan.settings.CacheDir = p.local.CacheDir
	plan.settings.Control = p.local.Control
	if len(plan.settings.Folders) == 0 {
		plan.settings.Folders = foldersFromBackups(old)
	}

	if plan.Machine, err = p.openWithKeys(ctx, plan); err != nil {
		return nil, fmt.Errorf("opening the backups with their settings: %w", err)
	}
	if plan.listings, err = p.list(ctx, plan); err != nil {
		return nil, err
	}
	return plan, nil
}

// list returns the listings of the plan's reachable targets and records the failures in plan.ListingGaps. The first target
// must be reachable. After a theft, the restore reads no other target, so their failures are recorded in plan.Gaps instead.
func (p *planner) list(ctx context.Context, plan *Plan) (found []*catalog.Listing, err error) {
	targets := plan.Machine.Targets()
	listings, errs := p.listTargets(ctx, targets)
	for i, t := range targets {
		all, err := listings[i], errs[i]
		if err != nil && i == 0 {
			return nil, err
		}

		gaps := &plan.ListingGaps
		if i > 0 && !p.StolenAt.IsZero() {
			gaps = &plan.Gaps
		}
		if errors.Is(err, upstream.ErrNoLogin) {
			err = t.Explain(err)
		}
		if err != nil {
			*gaps = append(*gaps, listingGap(t.Name, err, nil))
			continue
		}
		if all.Err != nil {
			*gaps = append(*gaps, listingGap(t.Name, all.Err, advice.Do("", action.Repair)))
		}
		found = append(found, all)
	}
	return found, nil
}

// openWithKeys returns a Machine with the plan's settings and the keys. The keys are saved to disk unless the session is
// read-only. It also records the ID of the first target, which must be reachable.
func (p *planner) openWithKeys(ctx context.Context, plan *Plan) (*machine.Machine, error) {
	m, err := p.prepare(ctx, plan)
	if err != nil {
		return nil, err
	}

	// An interrupted recovery may have left IDs for different targets with the same names, which would fail
	// verification.
	for _, t := range m.Targets() {
		if err := os.RemoveAll(t.StateDir()); err != nil {
			return nil, err
		}
	}

	first := m.Targets()[0]
	id := p.targets[0].id
	profile, err := keyring.LoadProfile(ctx, first.Backend(), p.keys[0].Repository(id), m.Settings.Host)
	if err != nil {
		return nil, err
	}
	if p.readOnly {
		m.Ring = keyring.InMemory(profile, p.keys...)
	} else if err := m.Ring.StartRecovery(profile, p.keys...); err != nil {
		return nil, err
	}
	return m, first.SaveID(id)
}

// prepare returns a Machine that is configured with plan.settings but has no key yet.
func (p *planner) prepare(ctx context.Context, plan *Plan) (*machine.Machine, error) {
	resolved, err := plan.settings.Completed(filepath.Dir(p.file))
	if err != nil {
		return nil, err
	}
	plan.Gaps = append(plan.Gaps, p.setBucketsAsOf(ctx, resolved)...)
	if !p.readOnly {
		return setup.NewMachine(p.file, resolved)
	}

	resolved.CacheDir = ""
	for i := range resolved.Targets {
		resolved.Targets[i].ReadOnly = true
	}

	// Like the service, a read-only session keeps no lock file open, because the caller removes the state directory.
	m, err := machine.New(p.file, resolved, nil, machine.Options{Service: true})
	if err != nil {
		return nil, err
	}
	m.ReadOnly = &machine.ReadOnlySession{AsOf: p.StolenAt}
	return m, nil
}
