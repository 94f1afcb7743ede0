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
	"coffer/machine/history"
)

// Kind classifies choices.
type Kind string

// The kinds of choices.
const (
	Expired    Kind = "expired"     // snapshots that the retention policy no longer keeps
	Hourly     Kind = "hourly"      // those that it would not keep without its hourly rule
	Old        Kind = "old"         // those that the 30-day promise does not need
	OldKey     Kind = "old key"     // those that snapshots with a newer key have replaced
	MachineOld Kind = "machine old" // those of a replaced or another machine, except its last ones
	Machine    Kind = "machine"     // the same, including its last ones
	Range      Kind = "range"       // consecutive snapshots of a source that share much data
	Path       Kind = "path"        // a file or folder in all snapshots of this machine
)

// offered lists the kinds in the order in which a survey presents them.
var offered = []Kind{Expired, Hourly, Old, OldKey, MachineOld, Machine, Range, Path}

// maxRanges limits the choices of the kind Range in each repository.
const maxRanges = 2

// Choice is one way to free space. Choices overlap, so their sizes do not add up.
type Choice struct {
	Kind  Kind
	Bytes int64 // an estimate, because a prune keeps packs that are mostly in use

	// Promised means that the only copy of a file from the last 30 days may be lost.
	Promised bool

	Repo      *machine.Repository
	Snapshots []*snapshot.Snapshot // oldest first; empty for the kind Path
	Path      string               // absolute
}

// Survey describes the space at a target.
type Survey struct {
	Used    int64 // by the backups that this machine's keys open
	Free    int64 // math.MaxInt64 if unknown
	Choices []Choice
}

// Measure reports the space used on t and suggests ways to free some. It has to read the directories of all snapshots.
// For each folder on this machine, the suggestions always keep the last complete snapshot.
func Measure(ctx context.Context, t *machine.Target) (*Survey, error) {
	repos, err := t.Repositories().Writable(ctx)
	if err != nil {
		return nil, err
	}
	free, err := t.Backend().Free(ctx)
	if err != nil {
		return nil, fmt.Errorf("asking %q for its free space: %w", t.Name, err)
	}

	survey := &Survey{Free: free}
	for _, repo := range repos {
		s := surveyor{target: t, repo: repo}
		err := s.run(ctx)
		if repo.Retired() && errors.Is(err, report.ErrVersion) {
			continue // see [machine.Repository.Retired]
		}
		if err != nil {
			return nil, repo.Explain(err)
		}
		survey.Used += repo.Store.Used()
		survey.Choices = append(survey.Choices, s.choices...)
	}

	slices.SortStableFunc(survey.Choices, func(a, b Choice) int {
		return cmp.Or(slices.Index(offered, a.Kind)-slices.Index(offered, b.Kind), cmp.Compare(b.Bytes, a.Bytes))
	})
	return survey, nil
}

// surveyor collects the ways to free space in one repository.
type surveyor struct {
	target   *machine.Target
	repo     *machine.Repository
	all, own []*snapshot.Snapshot
	promised map[string]bool
	choices  []Choice
}

func (s *surveyor) run(ctx context.Context) (err error) {
	s.all, err = s.repo.Snapshots(ctx)
	if err != nil {
		return err
	}
	s.own = s.repo.Own(s.all)
	s.promised = s.target.Machine.Promised(ctx, s.own)

	for _, step := range []func(context.Context) error{s.byAge, s.byKey, s.byMachine, s.byRange, s.byPath} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// offer suggests deleting the given snapshots, unless that frees too little space or repeats an earlier suggestion.
func (s *surveyor) offer(ctx context.Context, kind Kind, snapshots []*snapshot.Snapshot) error {
	snapshots = slices.SortedFunc(slices.Values(snapshots), snapshot.OldestFirst)
	repeats := func(c Choice) bool {
		return slices.EqualFunc(c.Snapshots, snapshots, func(a, b *snapshot.Snapshot) bool { return a.ID == b.ID })
	}
	if len(snapshots) == 0 || slices.ContainsFunc(s.choices, repeats) {
		return nil
	}

	bytes, err := s.repo.Frees(ctx, snapshots)
	endsHistory := kind == Machine || kind == MachineOld
	if err != nil || bytes == 0 || (endsHistory && !s.worthwhile(bytes)) {
		return err
	}
	ofOthers := len(s.repo.Own(snapshots)) < len(snapshots)
	promised := ofOthers || slices.ContainsFunc(snapshots, func(x *snapshot.Snapshot) bool { return s.promised[x.ID] })
	s.choices = append(s.choices, Choice{Kind: kind, Bytes: bytes, Promised: promised, Repo: s.repo, Snapshots: snapshots})
	return nil
}

// byAge suggests deleting the snapshots that would expire under the retention policy, or under each of two stricter
// ones.
func (s *surveyor) byAge(ctx context.Context) error {
	m := s.target.Machine
	current := machine.Keep(m.Settings.Keep)
	withoutHourly := current
	withoutHourly.Hourly = 0

	policies := map[Kind]snapshot.Keep{
		Expired: current,
		Hourly:  withoutHourly,
		Old:     {Hourly: config.PromisedDays, Within: config.PromisedDays * 24 * time.Hour},
	}
	for _, kind := range []Kind{Expired, Hourly, Old} {
		expired, err := m.Expire(ctx, s.repo, snapshot.ForgetOptions{Keep: policies[kind], DryRun: true})
		if err != nil {
			return err
		}
		if err := s.offer(ctx, kind, expired); err != nil {
			return err
		}
	}
	return nil
}

func (s *surveyor) byKey(ctx context.Context) error {
	if !s.repo.Retired() {
		return nil
	}
	old, err := history.FindOld(ctx, s.target, "")
	if err != nil {
		return err
	}

	elsewhere := func(x *snapshot.Snapshot) bool {
		return !slices.ContainsFunc(s.all, func(here *snapshot.Snapshot) bool { return here.ID == x.ID })
	}
	return s.offer(ctx, OldKey, slices.DeleteFunc(old.Replaced, elsewhere))
}

// byMachine suggests deleting the snapshots of other machines, which this machine's retention policy never expires.
func (s *surveyor) byMachine(ctx context.Context) error {
	_, needed := splitLast(s.own)
	byHistory := make(map[string][]*snapshot.Snapshot)
	for _, x := range s.repo.OfOtherHistories(s.all) {
		byHistory[x.History] = append(byHistory[x.History], x)
	}

	for _, id := range slices.Sorted(maps.Keys(byHistory)) {
		// Until this machine has backed up a folder, it relies on the snapshot of its predecessor.
		isNeeded := func(x *snapshot.Snapshot) bool { return slices.Contains(needed, x) }
		older, _ := splitLast(byHistory[id])
		if err := s.offer(ctx, MachineOld, slices.DeleteFunc(older, isNeeded)); err != nil {
			return err
		}
		if err := s.offer(ctx, Machine, slices.DeleteFunc(byHistory[id], isNeeded)); err != nil {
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

func (s *surveyor) byRange(ctx context.Context) error {
	costs, err := s.repo.Costliest(ctx, maxRanges)
	if err != nil {
		return err
	}
	for _, cost := range costs {
		if !s.worthwhile(cost.Bytes) {
			continue
		}
		if err := s.offer(ctx, Range, cost.Snapshots); err != nil {
			return err
		}
	}
	return nil
}

// worthwhile reports whether a deletion that frees this many bytes is worth suggesting. The threshold is 1% of the
// repository's size.
func (s *surveyor) worthwhile(bytes int64) bool { return bytes > s.repo.Store.Used()/100 }
