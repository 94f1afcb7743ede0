package maintenance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

// RepairOptions say how thorough a repair is.
type RepairOptions struct {
	ReadData bool                // read all data; otherwise, only packs that are missing or have a wrong length are found
	Part     Part                // with ReadData: the packs to read
	Others   []*snapshot.Catalog // other targets of the same backup key, which may have copies of damaged data
	GiveUp   bool                // delete unreadable snapshots and tombstones, and lost files in other snapshots; no prune may run meanwhile
	Progress func(report.Progress)
}

// RepairReport says what a repair did.
type RepairReport struct {
	Indexes []string             `json:"indexes"` // damaged index objects that were replaced
	Packs   int                  `json:"packs"`   // packs that were missing in the index, and were added from their footers
	Lost    []ObjectProblem      `json:"lost"`    // unreadable objects of which no copy was found
	Again   []string             `json:"again"`   // damaged or missing packs, which were removed
	Cached  []string             `json:"cached"`  // damaged snapshots and tombstones that were replaced from the cache
	Healed  int                  `json:"healed"`  // chunks of damaged packs that were found elsewhere
	Chunks  int                  `json:"chunks"`  // lost chunks; the next backup stores those that its source still has
	GivenUp []*snapshot.Snapshot `json:"givenUp"` // copies of snapshots, without the lost files
}

// Repair replaces damaged data if it finds a copy: in other packs, in the undamaged parts of damaged packs, at other
// targets or in the cache of this machine.
func (m *Maintainer) Repair(ctx context.Context, o RepairOptions) (rep RepairReport, err error) {
	for _, step := range []func(context.Context, *RepairOptions, *RepairReport) error{
		m.repairDocuments, m.repairPacks, m.repairChunks,
	} {
		if err := step(upstream.LongTask(ctx), &o, &rep); err != nil {
			return rep, fmt.Errorf("repairing: %w", err)
		}
	}
	return rep, nil
}

// repairDocuments replaces damaged tombstones and snapshots by the copies in the cache.
func (m *Maintainer) repairDocuments(ctx context.Context, o *RepairOptions, rep *RepairReport) error {
	if err := m.catalog.NoteTombstones(ctx); err != nil {
		return err
	}
	return m.badDocuments(ctx, func(dir string, n pack.Name, err error) error {
		if !errors.Is(err, report.ErrCorrupt) && !errors.Is(err, report.ErrVersion) { // damage can change the version
			return err
		}
		name := dir + n.String()
		switch sealed := m.storage.IntactCopy(dir, n); {
		case sealed != nil:
			rep.Cached = append(rep.Cached, name)
			return m.storage.PutSealed(ctx, name, sealed)
		case !o.GiveUp || !errors.Is(err, report.ErrCorrupt) || errors.Is(err, store.ErrBroken):
			rep.Lost = append(rep.Lost, ObjectProblem{Object: name, Err: err.Error()})
			return nil
		case dir == store.TombstoneDir:
			return m.dropTombstone(ctx, n)
		}
		return m.catalog.Drop(ctx, &snapshot.Snapshot{Name: n}) // a prune stops at an unreadable snapshot
	})
}

// repairPacks describes the packs that no readable index object describes. It removes packs that are damaged or
// missing, so that every machine stores their chunks again.
func (m *Maintainer) repairPacks(ctx context.Context, o *RepairOptions, rep *RepairReport) (err error) {
	c := m.newChecker(&checkProgress{options: CheckOptions{ReadData: o.ReadData, Part: o.Part}, started: time.Now()})
	defer report.Every(o.Progress, c.progress)()
	if err := m.catalog.NoteTombstones(ctx); err != nil {
		return err
	}
	for _, step := range []func(context.Context) error{c.build, c.readFooters, c.readPacks} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	rep.Packs = len(c.unindexed)
	if rep.Indexes, err = c.writeIndex(ctx, c.unindexed); err != nil || len(c.damaged) == 0 {
		return err
	}
	damaged := slices.SortedFunc(maps.Keys(c.damaged), pack.Name.Compare)
	for _, n := range damaged {
		rep.Again = append(rep.Again, store.PackName(n))
		if _, known := c.table.Number(n); !known {
			rep.Lost = append(rep.Lost, *c.problems[store.PackName(n)])
		}
	}
	return m.catalog.WriteTombstone(ctx, damaged, nil)
}

// repairChunks finds the chunks that snapshots need and that no valid pack contains, and stores them again.
func (m *Maintainer) repairChunks(ctx context.Context, o *RepairOptions, rep *RepairReport) error {
	l, err := m.catalog.Listing(ctx)
	if err != nil {
		return err
	}
	healed, lost, err := (&healer{m, o.Others}).heal(ctx, l.Counted)
	if err != nil {
		return err
	}
	rep.Healed, rep.Chunks = healed, len(lost)
	if len(lost) > 0 && o.GiveUp {
		rep.GivenUp, err = m.giveUp(ctx, l.Counted, lost)
	}
	return err
}
