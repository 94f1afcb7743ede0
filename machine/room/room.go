// Package room analyzes a target's space usage and proposes what could be deleted. It deletes nothing itself.
package room

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/machine/catalog"
)

// Kind classifies choices.
type Kind string

// The kinds of choices.
const (
	Expired    Kind = "expired"     // snapshots that the retention policy no longer keeps, and data that none needs
	Move       Kind = "move"        // nothing is deleted, because the backups move to a bigger disk
	Exclude    Kind = "exclude"     // nothing is deleted, but a file or folder that did not fit is no longer backed up
	Hourly     Kind = "hourly"      // those that it would not keep without its hourly rule
	Old        Kind = "old"         // those that the 30-day promise does not need
	OldKey     Kind = "old key"     // those that snapshots with a newer key have replaced
	MachineOld Kind = "machine old" // those of a replaced or another machine, except its last ones
	Machine    Kind = "machine"     // the same, including its last ones
	Range      Kind = "range"       // consecutive snapshots of a source that share much data
	Path       Kind = "path"        // a file or folder in all snapshots of this machine

	// Only the service knows the uploads of the S3 gateway, so [Analyze] leaves these kinds to its caller.
	AbandonedUploads Kind = "abandoned uploads" // the unfinished uploads that have been idle for a long time
	AllUploads       Kind = "all uploads"       // all unfinished uploads
)

// kindOrder lists the kinds in the order in which an analysis presents them, after it has put those first that lose nothing.
var kindOrder = []Kind{Expired, Move, Exclude, Hourly, Old, OldKey, MachineOld, Machine, Range, Path}

// maxRanges limits the choices of the kind Range in each repository.
const maxRanges = 2

// Choice is one way to free space. Choices overlap, so their sizes do not add up.
type Choice struct {
	Kind  Kind
	Bytes int64 // an estimate, because a prune keeps packs that are mostly in use

	// NotEnough means that Bytes is less than the [Analysis.Shortfall].
	NotEnough bool

	Repo     *machine.Repository
	Deletion      // its snapshots are sorted oldest first
	Loss     Loss // empty for the kind Expired, since the retention policy deletes those snapshots anyway
}

// Analysis describes the space at a target.
type Analysis struct {
	Used    int64 // by the backups that this machine's keys open
	Free    int64 // math.MaxInt64 if unknown
	Choices []Choice

	// Shortfall is how much more space a full target needs, before compression and deduplication. It is 0 if unknown.
	Shortfall int64
}

// Analyze reports the space used on t and suggests ways to free some. It has to read the directories of all snapshots.
// For each folder on this machine, the suggestions always keep the last complete snapshot. The first choice is always
// of the kind Expired or Move.
func Analyze(ctx context.Context, t *machine.Target) (*Analysis, error) {
	repos, err := t.Repositories().Writable(ctx)
	if err != nil {
		return nil, err
	}
	free, err := t.Backend().Free(ctx)
	if err != nil {
		return nil, fmt.Errorf("asking %q for its free space: %w", t.Name, err)
	}

	analysis := &Analysis{Free: free, Choices: []Choice{{Kind: Move}}}
	for _, repo := range repos {
		s := analyzer{target: t, repo: repo}
		err := s.run(ctx)
		if repo.Retired() && errors.Is(err, report.ErrVersion) {
			continue // see [machine.Repository.Retired]
		}
		if err != nil {
			return nil, repo.Explain(err)
		}
		analysis.Used += repo.Store.Used()
		analysis.Choices = append(analysis.Choices, s.choices...)
	}

	all, err := takeInventory(ctx, t)
	if err != nil {
		return nil, err
	}
	for i, c := range analysis.Choices {
		if !c.Recommended() {
			if analysis.Choices[i].Loss, err = all.assessLoss(ctx, t.Machine, c.Deletion); err != nil {
				return nil, err
			}
		}
	}

	full := t.Space().Full()
	if full {
		analysis.addShortfall(ctx, t)
	}
	for i, c := range analysis.Choices {
		analysis.Choices[i].NotEnough = c.Kind != Move && c.Bytes < analysis.Shortfall
	}
	slices.SortStableFunc(analysis.Choices, func(a, b Choice) int {
		return cmp.Or(cmp.Compare(a.rank(full), b.rank(full)), cmp.Compare(b.Bytes, a.Bytes))
	})
	return analysis, ctx.Err()
}

// Recommended reports whether c keeps every snapshot that the retention policy keeps.
func (c Choice) Recommended() bool {
	return slices.Contains([]Kind{Expired, Move, Exclude, AbandonedUploads, AllUploads}, c.Kind)
}

// rank orders the choices. On a full target, a bigger disk comes first, because a backup that runs out of space deletes
// expired data by itself, and each incomplete backup leaves a little more of it. Deletions that are not enough come last.
func (c Choice) rank(full bool) int {
	if full && c.Kind == Move {
		return -1
	}
	if c.NotEnough && !c.Recommended() {
		return 2*len(kindOrder) + slices.Index(kindOrder, c.Kind)
	}
	if c.Loss.Any() {
		return len(kindOrder) + slices.Index(kindOrder, c.Kind)
	}
	return slices.Index(kindOrder, c.Kind)
}

// analyzer collects the ways to free space in one repository.
type analyzer struct {
	target   *machine.Target
	repo     *machine.Repository
	all, own []*snapshot.Snapshot
	choices  []Choice
}

func (an *analyzer) run(ctx context.Context) (err error) {
	an.all, err = an.repo.Snapshots(ctx)
	if err != nil {
		return err
	}
	an.own = an.repo.Own(an.all)

	for _, step := range []func(context.Context) error{an.expired, an.byAge, an.byKey, an.byMachine, an.byRange, an.byPath} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// offer suggests deleting the given snapshots, unless that frees too little space or repeats an earlier suggestion.
func (an *analyzer) offer(ctx context.Context, kind Kind, snapshots []*snapshot.Snapshot) error {
	snapshots = snapshot.WithoutSplitPairs(slices.SortedFunc(slices.Values(snapshots), snapshot.OldestFirst), an.all)
	repeats := func(c Choice) bool {
		return slices.EqualFunc(c.Snapshots, snapshots, func(a, b *snapshot.Snapshot) bool { return a.ID == b.ID })
	}
	if len(snapshots) == 0 || slices.ContainsFunc(an.choices, repeats) {
		return nil
	}

	bytes, err := an.repo.FreedBy(ctx, snapshots)
	ofOtherMachine := kind == Machine || kind == MachineOld
	if err != nil || bytes == 0 || (ofOtherMachine && !an.worthwhile(bytes)) {
		return err
	}
	an.choices = append(an.choices, Choice{Kind: kind, Bytes: bytes, Repo: an.repo, Snapshots: snapshots})
	return nil
}

// expired suggests applying the retention policy and pruning. That also frees the data of earlier deletions, such as an
// interrupted purge.
func (an *analyzer) expired(ctx context.Context) error {
	expired, err := an.target.Machine.ExpiredByPolicy(ctx, an.repo)
	if err != nil {
		return err
	}
	if err := an.offer(ctx, Expired, expired); err != nil {
		return err
	}

	unused, err := an.repo.Reclaimable(ctx)
	switch {
	case err != nil:
		return err
	case len(an.choices) > 0:
		an.choices[0].Bytes += unused
	case an.worthwhile(unused):
		an.choices = append(an.choices, Choice{Kind: Expired, Bytes: unused, Repo: an.repo})
	}
	return nil
}

// byAge suggests deleting the snapshots that would expire under each of two stricter retention policies.
func (an *analyzer) byAge(ctx context.Context) error {
	m := an.target.Machine
	inForce := m.PoliciesInForce()
	withoutHourly := config.Policies{Keep: inForce.WithHourly(new(0))}
	for source, own := range inForce.Sources {
		withoutHourly = withoutHourly.With(source, own.WithHourly(new(0)))
	}

	policies := map[Kind]config.Policies{
		Hourly: withoutHourly,
		Old:    {Hourly: new(config.PromisedDays), Within: config.Duration(config.PromisedDays * 24 * time.Hour)},
	}
	for _, kind := range []Kind{Hourly, Old} {
		expired, err := m.Expired(ctx, an.repo, policies[kind])
		if err != nil {
			return err
		}
		if err := an.offer(ctx, kind, expired); err != nil {
			return err
		}
	}
	return nil
}

func (an *analyzer) byKey(ctx context.Context) error {
	if !an.repo.Retired() {
		return nil
	}
	old, err := catalog.FindOldKeySnapshots(ctx, an.target, "")
	if err != nil {
		return err
	}

	elsewhere := func(x *snapshot.Snapshot) bool {
		return !slices.ContainsFunc(an.all, func(here *snapshot.Snapshot) bool { return here.ID == x.ID })
	}
	return an.offer(ctx, OldKey, slices.DeleteFunc(old.Replaced, elsewhere))
}

// byMachine suggests deleting the snapshots of other machines, which this machine's retention policy never expires.
func (an *analyzer) byMachine(ctx context.Context) error {
	_, needed := splitLast(an.own)
	byMachineID := make(map[string][]*snapshot.Snapshot)
	for _, x := range an.repo.OfOtherMachines(an.all) {
		byMachineID[x.MachineID] = append(byMachineID[x.MachineID], x)
	}

	for _, id := range slices.Sorted(maps.Keys(byMachineID)) {
		// Until this machine has backed up a folder, it relies on the snapshot of its predecessor.
		isNeeded := func(x *snapshot.Snapshot) bool { return slices.Contains(needed, x) }
		older, _ := splitLast(byMachineID[id])
		if err := an.offer(ctx, MachineOld, slices.DeleteFunc(older, isNeeded)); err != nil {
			return err
		}
		if err := an.offer(ctx, Machine, slices.DeleteFunc(byMachineID[id], isNeeded)); err != nil {
			return err
		}
	}
	return nil
}

// splitLast separates superseded snapshots from current ones, and returns them in that order. A snapshot is superseded
// once its source has a later, complete snapshot. The input must be sorted oldest first.
func splitLast(all []*snapshot.Snapshot) (older, last []*snapshot.Snapshot) {
	complete := make(map[string]bool)
	for _, s := range slices.Backward(all) {
		if complete[s.Source] {
			older = append(older, s)
			continue
		}
		last = append(last, s)
		complete[s.Source] = !s.Incomplete
	}
	return older, last
}

func (an *analyzer) byRange(ctx context.Context) error {
	costs, err := an.repo.Costliest(ctx, maxRanges)
	if err != nil {
		return err
	}
	for _, cost := range costs {
		if !an.worthwhile(cost.Bytes) {
			continue
		}
		if err := an.offer(ctx, Range, cost.Snapshots); err != nil {
			return err
		}
	}
	return nil
}

// worthwhile reports whether a deletion that frees this many bytes is worth suggesting. The threshold is 1% of the
// repository's size.
func (an *analyzer) worthwhile(bytes int64) bool { return bytes > an.repo.Store.Used()/100 }
