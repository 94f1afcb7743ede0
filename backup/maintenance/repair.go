package maintenance

import (
	"context"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

// RepairOptions configures a repair.
type RepairOptions struct {
	// ReadData makes the repair read all data. Otherwise, it finds only packs that are missing or have a wrong length.
	ReadData bool
	Subset   Subset // with ReadData: the packs to read

	// Others are other targets of the same backup key, which may have copies of damaged data.
	Others []*snapshot.Manager

	// GiveUp deletes unreadable snapshots and tombstones, and drops lost files from the other snapshots. No prune may
	// run at the same time.
	GiveUp bool

	// OnlyLoss, if set, is the [RepairReport.Loss] of an earlier repair. GiveUp then drops files only if exactly the same
	// chunks are still lost.
	OnlyLoss string

	Progress func(report.Progress)
}

// RepairReport is the result of a repair.
type RepairReport struct {
	Indexes         []string             `json:"indexes"`          // damaged or forged index objects that were replaced
	IndexedPacks    int                  `json:"indexed_packs"`    // packs that were added to the index from their footers
	Lost            []ObjectProblem      `json:"lost"`             // unreadable objects of which no copy was found
	DamagedPacks    []string             `json:"damaged_packs"`    // damaged or missing packs, which were removed
	FromCache       []string             `json:"from_cache"`       // damaged snapshots and tombstones that were replaced from the cache
	RecoveredChunks int                  `json:"recovered_chunks"` // chunks of damaged packs that were found elsewhere
	LostChunks      int                  `json:"lost_chunks"`      // lost chunks; the next backup stores those that its source still has
	Salvaged        []*snapshot.Snapshot `json:"salvaged"`         // copies of snapshots, without the lost files

	Loss string `json:"-"` // identifies the set of lost chunks, even if it is empty
}

// FoundDamage reports whether the repair has met a damaged or missing object.
func (r *RepairReport) FoundDamage() bool {
	return len(r.Indexes)+len(r.DamagedPacks)+len(r.FromCache)+len(r.Lost) > 0
}

// Repair replaces damaged data if it finds a copy: in other packs, in the undamaged parts of damaged packs, at other
// targets or in the cache of this machine. It stops with [report.ErrVersion] if a newer coffer has written an object.
func (m *Maintainer) Repair(ctx context.Context, o RepairOptions) (rep RepairReport, err error) {
	steps := []func(context.Context, *RepairOptions, *RepairReport) error{
		m.refuseNewer,
		m.repairDocuments,
		m.repairForged,
		m.repairPacks,
		m.repairChunks,
	}
	for _, step := range steps {
		if err := step(upstream.LongTask(ctx), &o, &rep); err != nil {
			return rep, fmt.Errorf("repairing: %w", err)
		}
	}
	return rep, nil
}

// refuseNewer returns [report.ErrVersion] if a newer coffer has written a document, a directory or a pack. It runs
// before the other steps change anything.
func (m *Maintainer) refuseNewer(ctx context.Context, _ *RepairOptions, _ *RepairReport) error {
	l, err := m.snapshots.Listing(ctx)
	if err != nil {
		return err
	}
	if err := l.CheckWritable(); err != nil {
		return err
	}
	if err := m.chunkStore.Refresh(ctx); err != nil {
		return err
	}
	if err := m.chunkStore.CheckIndexVersion(); err != nil {
		return err
	}

	readNode := func(ctx context.Context, id chunk.ID) ([]byte, error) {
		node, err := m.chunkStore.NodeData(ctx, id)
		if err != nil && !errors.Is(err, report.ErrVersion) {
			// The other steps repair or report it.
			return nil, snapshot.ErrSkip
		}
		return node, err
	}
	if _, err := m.snapshots.MissingChunks(ctx, readNode, l.Live...); err != nil {
		return err
	}

	v := m.newSurvey(m.chunkStore.ReadIndex)
	if err := v.build(ctx); err != nil {
		return err
	}
	return v.findNewerPacks(ctx)
}

// repairDocuments restores damaged snapshots and deletion records (tombstones) from the local cache. One that is not
// cached is reported as lost, or deleted if o.GiveUp allows it.
func (m *Maintainer) repairDocuments(ctx context.Context, o *RepairOptions, rep *RepairReport) error {
	if err := m.snapshots.RefreshTombstones(ctx); err != nil {
		return err
	}

	return m.badDocuments(ctx, func(dir string, name pack.Name, err error) error {
		if !errors.Is(err, report.ErrCorrupt) {
			return err
		}

		object := dir + name.String()
		if sealed := m.chunkStore.IntactCopy(dir, name); sealed != nil {
			rep.FromCache = append(rep.FromCache, object)
			return m.chunkStore.PutSealed(ctx, object, sealed)
		}

		// After ErrDiskIO, the disk may still recover.
		mayDelete := o.GiveUp && !errors.Is(err, store.ErrDiskIO)
		if !mayDelete {
			rep.Lost = append(rep.Lost, ObjectProblem{Object: object, Err: err.Error()})
			return nil
		}
		if dir == store.TombstoneDir {
			return m.dropTombstone(ctx, name)
		}

		// The snapshot must go, because a prune stops at an unreadable snapshot.
		return m.snapshots.Drop(ctx, &snapshot.Snapshot{Name: name})
	})
}

// repairForged deletes the index objects that misdescribe a pack.
func (m *Maintainer) repairForged(ctx context.Context, _ *RepairOptions, rep *RepairReport) (err error) {
	rep.Indexes, err = m.DropForgedIndexes(ctx, time.Time{})
	return err
}

// repairPacks rebuilds the index entries of unindexed packs from their footers. It then writes a tombstone for the
// damaged and missing packs, so that every machine stores their chunks again.
func (m *Maintainer) repairPacks(ctx context.Context, o *RepairOptions, rep *RepairReport) (err error) {
	options := CheckOptions{ReadData: o.ReadData, Subset: o.Subset}
	c := m.newChecker(&checkProgress{options: options, knownDamaged: m.snapshots.Damage().Packs(), started: time.Now()})
	stopProgress := report.PollProgress(o.Progress, c.progress)
	defer stopProgress()

	if err := m.snapshots.RefreshTombstones(ctx); err != nil {
		return err
	}
	for _, step := range []func(context.Context) error{c.build, c.readFooters, c.readPacks} {
		if err := step(ctx); err != nil {
			return err
		}
	}

	rep.IndexedPacks = len(c.unindexed)
	replaced, err := c.writeIndex(ctx, c.unindexed)
	rep.Indexes = append(rep.Indexes, replaced...)
	if err != nil || len(c.damaged) == 0 {
		return err
	}

	damaged := slices.SortedFunc(maps.Keys(c.damaged), pack.Name.Compare)
	for _, n := range damaged {
		rep.DamagedPacks = append(rep.DamagedPacks, store.PackName(n))

		// Neither an index object nor a footer says what this pack contained, so nobody can look for copies.
		if _, known := c.table.Number(n); !known {
			rep.Lost = append(rep.Lost, *c.problems[store.PackName(n)])
		}
	}
	return m.snapshots.WriteTombstone(ctx, damaged, nil)
}

// repairChunks finds the chunks that snapshots need and that no valid pack contains, and stores them again.
func (m *Maintainer) repairChunks(ctx context.Context, o *RepairOptions, rep *RepairReport) error {
	l, err := m.snapshots.Listing(ctx)
	if err != nil {
		return err
	}

	h := &recoverer{repo: m, others: o.Others}
	healed, lost, err := h.recoverChunks(ctx, l.Live)
	if err != nil {
		return err
	}
	rep.RecoveredChunks = healed
	rep.LostChunks = len(lost)
	rep.Loss = fingerprintOf(lost)

	expected := o.OnlyLoss == "" || o.OnlyLoss == rep.Loss
	if len(lost) > 0 && o.GiveUp && expected {
		rep.Salvaged, err = m.salvage(ctx, l.Live, lost)
	}
	return err
}

// fingerprintOf identifies a set of chunks. Their IDs are keyed hashes, so different sets have different sums.
func fingerprintOf(chunks map[chunk.ID]bool) string {
	var sum chunk.ID
	for id := range chunks {
		subtle.XORBytes(sum[:], sum[:], id[:])
	}
	return hex.EncodeToString(sum[:])
}
