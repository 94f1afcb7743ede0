package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/upstream"
)

var (
	// ErrUnconfirmed means that a snapshot was stored but may not be safe, because an unreadable tombstone might mark
	// some of its data for deletion. Repeating the backup does not help.
	ErrUnconfirmed = errors.New("the backup was stored but not confirmed")

	// ErrOvertaken means that a prune deleted data that the snapshot needs, so it has to be read from the source
	// again.
	ErrOvertaken = errors.New("a prune removed data that this run relied on")
)

// Attempts is the number of times that a run tries to publish a snapshot.
const Attempts = 10

// Publisher publishes the snapshots of one run. It is not safe for concurrent use.
type Publisher struct {
	All       []*Snapshot // snapshots that existed at the beginning, and those of this run
	ListErr   error       // [Listing.Err] at the beginning: All may lack snapshots
	LostPacks int         // number of packs of the index that were found missing or torn at the beginning

	catalog *Catalog

	// These are the values of [store.Store.Losses] when all chunks of this run's complete snapshots, and of its
	// checkpoints, were last known to be stored. While the value stays the same, confirm need not walk a snapshot.
	completeLosses   int
	checkpointLosses int

	history    pack.Name
	earlier    []ancestor
	unrecorded bool          // see [Snapshot]
	skipRecord bool          // do not record that this machine wrote the next snapshot
	later      time.Duration // for the next snapshot; see [Snapshot.Order]
}

// unknownLosses differs from every value of [store.Store.Losses].
const unknownLosses = -1

// Begin prepares the repository for a backup run and returns a Publisher for its snapshots. It loads the repository's
// metadata, checks for lost data ([store.Store.ComparePacks]) and repairs interrupted writes. It also picks the ID that
// identifies this machine in the new snapshots.
func (c *Catalog) Begin(ctx context.Context) (*Publisher, error) {
	// A checkpoint may contain directories that the run has not read, so confirm must walk the first one.
	p := &Publisher{catalog: c, checkpointLosses: unknownLosses}
	l, err := p.readAll(ctx)
	if err != nil {
		return nil, err
	}

	repaired, err := c.Store.RepairForBackup(ctx)
	if err != nil {
		return nil, err
	}
	if repaired {
		l, err = p.readAll(ctx)
		if err != nil {
			return nil, err
		}
	}

	// A damaged snapshot must not stop new backups.
	p.ListErr = l.Err()
	if p.ListErr != nil {
		c.Log.Warn("some snapshots cannot be read", zap.Error(p.ListErr))
	}

	// Another process may have found these, or this one before a restart.
	for name := range c.Damage().Packs() {
		c.Store.MarkLost(name)
	}

	p.completeLosses = c.Store.Losses()
	p.All = l.Counted
	return p, p.chooseHistory(ctx)
}

// readAll reads the tombstones, the snapshots and the index, and adds the number of lost packs to p.LostPacks. It
// reads the tombstones first because they determine which snapshots and packs must be treated as deleted.
func (p *Publisher) readAll(ctx context.Context) (*Listing, error) {
	c := p.catalog
	l, err := c.Listing(ctx)
	if err != nil {
		return nil, err
	}
	if err := c.Store.Refresh(ctx); err != nil {
		return nil, err
	}

	lost, err := c.Store.ComparePacks(ctx)
	if lost > 0 {
		c.Log.Warn("packs are missing or truncated; storing their files again", zap.Int("packs", lost))
	}
	p.LostPacks += lost
	return l, err
}

// Stamp sets the history ID and the logical timestamp ([Snapshot.Order]) of s to the values that the next
// [Publisher.Save] will assign, without publishing s.
func (p *Publisher) Stamp(s *Snapshot) {
	s.later = p.later
	s.History = p.history.String()
}

// Save publishes s as a new snapshot of this machine. s may be a checkpoint, a snapshot of a backup in progress.
//
// Earlier checkpoints of the same source become obsolete, but must survive until s is safely stored. Save therefore
// only notes them locally. The next snapshot then releases them for pruning, through its Replaces field.
func (p *Publisher) Save(ctx context.Context, s *Snapshot) error {
	p.Stamp(s)

	// The next snapshot of this run must be newer.
	p.later++

	p.catalog.view(func(m *machineState) { s.Replaces = slices.Clone(m.Replaced) })
	if err := p.Publish(ctx, s); err != nil {
		return err
	}

	_ = p.catalog.update(func(m *machineState) {
		for _, other := range p.All {
			isCheckpoint := other != s && other.Temporary() && other.Of(s.Source, s.Path) && other.CheckWritable() == nil
			if isCheckpoint && slices.Contains(m.Wrote, other.version()) && !slices.Contains(m.Replaced, other.Name) {
				m.Replaced = append(m.Replaced, other.Name)
			}
		}
	})
	return nil
}

// Saved reports whether s still exists with all its data. If an error prevents the check, it returns false.
func (p *Publisher) Saved(ctx context.Context, s *Snapshot) bool {
	whole, _, err := p.confirm(ctx, s)
	return err == nil && whole
}

// Publish writes the snapshot s and then verifies that all its chunks are in packs that are not marked for deletion.
// After that, a concurrent prune cannot destroy the data: a pack is marked by one prune and deleted only by a later
// prune, which will see s and rescue its chunks. FORMAT.md has the proof.
func (p *Publisher) Publish(ctx context.Context, s *Snapshot) error {
	// A forged snapshot may have a zero history ID. When it is copied or rewritten, it must not receive this
	// machine's ID.
	var none pack.Name
	storedWithNone := s.History == none.String()
	if s.history == none && !storedWithNone {
		s.history = p.history
		s.History = p.history.String()
		s.earlier = p.earlier
		s.Unrecorded = p.unrecorded
	}

	// If the snapshot or its data is gone, store the missing chunks again, and write another version of the snapshot.
	for range Attempts {
		if err := p.Write(ctx, s); err != nil {
			return err
		}

		whole, missing, err := p.confirm(ctx, s)
		if errors.Is(err, ErrBadTombstone) {
			return fmt.Errorf("%w: %w", ErrUnconfirmed, err)
		}
		if err != nil {
			return err
		}
		if whole {
			p.catalog.noteListing([]*Snapshot{s}, nil, p.catalog.Store.Removed)
			p.All = append(p.All, s)
			return nil
		}

		if err := p.catalog.storeAgain(ctx, missing); err != nil {
			return err
		}
	}
	return errors.New("the storage keeps losing newly written snapshots")
}

// Write uploads the snapshot s under a new ID, which it sets in s. If s was stored before, Write increments
// s.Generation so that the new object supersedes the old one.
func (p *Publisher) Write(ctx context.Context, s *Snapshot) error {
	if err := s.CheckWritable(); err != nil {
		return err
	}

	c := p.catalog
	if s.Name != (pack.Name{}) {
		s.Generation++
	}
	payload, err := p.encode(s)
	if err != nil {
		return err
	}
	decoded, err := decodeSnapshot(s.Name, payload)
	if err != nil {
		return fmt.Errorf("writing a snapshot that a reader would refuse: %v", err)
	}
	s.vouchers = decoded.vouchers

	name, sealed := c.Store.SealDoc(store.SnapshotDir, payload)
	s.Name = name
	s.ID = name.String()
	if s.Generation == 0 {
		s.First = name
	}

	// Record the snapshot first, because even a failed request may store it.
	_ = c.update(func(m *machineState) {
		v := s.version()
		if !p.skipRecord && !slices.Contains(m.Wrote, v) {
			m.Wrote = append(m.Wrote, v)
		}
	})

	if err := c.Store.PutSealed(ctx, store.SnapshotDir+s.ID, sealed); err != nil {
		return err
	}
	c.Store.PutCached("snapshots", name, sealed)
	return nil
}

// encode serializes s. To a trusted snapshot from a stolen machine, it adds a MAC ([voucher]) that distinguishes the
// snapshot from an attacker's forgeries.
func (p *Publisher) encode(s *Snapshot) ([]byte, error) {
	payload, err := s.encode()
	if err != nil || p.skipRecord || !s.ofStolenAncestor(p.earlier) {
		return payload, err
	}
	return withVoucher(payload, voucherMAC(p.history, payload))
}

// confirm reports whether s exists, has no tombstone and has all its chunks in valid packs. It also returns any
// missing chunks. These are steps 4 and 5 of "Publishing a snapshot" in FORMAT.md.
func (p *Publisher) confirm(ctx context.Context, s *Snapshot) (whole bool, missing ChunkSet, err error) {
	c := p.catalog
	if _, err := c.ReadTombstones(ctx); err != nil {
		return false, nil, err
	}
	if err := c.Store.Refresh(ctx); err != nil {
		return false, nil, err
	}
	if err := c.Store.Confirm(ctx); err != nil {
		return false, nil, err
	}

	_, err = c.Store.Backend().Head(ctx, store.SnapshotDir+s.ID)
	gone := errors.Is(err, upstream.ErrNotExist) || errors.Is(err, upstream.ErrDamaged)
	if err != nil && !gone {
		return false, nil, fmt.Errorf("confirming the snapshot: %w", err)
	}

	missing, err = p.missingChunks(ctx, s)
	if err != nil {
		return false, nil, err
	}
	whole = len(missing) == 0 && !gone && !c.Store.Removed(s.Name)
	return whole, missing, nil
}

// missingChunks returns the chunks that s needs but the repository lacks. To save time, it skips the search if no pack
// file has been lost or marked for deletion since the last successful check.
func (p *Publisher) missingChunks(ctx context.Context, s *Snapshot) (ChunkSet, error) {
	c := p.catalog

	// Losses counts the packs that have stopped being valid. checked is this count at the last successful check.
	checked := &p.completeLosses
	if s.Incomplete {
		checked = &p.checkpointLosses
	}
	losses := c.Store.Losses()
	if losses == *checked {
		return nil, nil
	}

	missing, err := c.Lacking(ctx, c.Store.NodeData, s)
	if isOutOfReach(err) {
		return nil, fmt.Errorf("%w: %w", ErrOvertaken, err)
	}
	if err != nil {
		return nil, err
	}

	if len(missing) == 0 {
		*checked = losses
	}
	return missing, nil
}

// isOutOfReach reports whether err means that a chunk is unusable and must be stored again. The chunk is either lost or
// readable only by a newer version of coffer.
func isOutOfReach(err error) bool { return report.IsLost(err) || errors.Is(err, report.ErrVersion) }

// storeAgain rescues the given chunks by copying them into new packs from packs that a prune has marked for deletion.
// It returns ErrOvertaken if the old packs have already been deleted.
func (c *Catalog) storeAgain(ctx context.Context, missing ChunkSet) error {
	lost, err := c.Recover(ctx, missing, c.Store.Chunk)
	if isOutOfReach(err) {
		return fmt.Errorf("%w: %w", ErrOvertaken, err)
	}
	if err != nil {
		return err
	}
	if len(lost) > 0 {
		return fmt.Errorf("%w: %w", ErrOvertaken, c.Store.Missing(lost[0]))
	}
	return nil
}

// inStoredOrder sorts chunks by their last known location, so that a segment shared by many small chunks is fetched
// only once.
func (c *Catalog) inStoredOrder(chunks ChunkSet) []chunk.ID {
	// Unknown chunks have the zero location, so they come first.
	locations := make(map[chunk.ID]store.Location, len(chunks))
	for id := range chunks {
		locations[id], _ = c.Store.Lookup(id)
	}

	return slices.SortedFunc(maps.Keys(chunks), func(a, b chunk.ID) int {
		x, y := locations[a], locations[b]
		return cmp.Or(cmp.Compare(x.Pack, y.Pack), cmp.Compare(x.Segment, y.Segment), cmp.Compare(x.Off, y.Off))
	})
}

// Fetcher returns the content of a chunk, like [store.Store.Chunk].
type Fetcher func(ctx context.Context, id chunk.ID, ahead bool) ([]byte, error)

// Recover gets chunks from fetch and stores them again. It returns the chunks that fetch could not find.
func (c *Catalog) Recover(ctx context.Context, missing ChunkSet, fetch Fetcher) (lost []chunk.ID, err error) {
	w := c.Store.NewWriter(ctx)
	for _, id := range c.inStoredOrder(missing) {
		data, err := fetch(ctx, id, false)
		if report.IsLost(err) {
			lost = append(lost, id)
			continue
		}
		if err != nil {
			w.Fail(err)
			break
		}

		if err := writeChunk(w, id, data, missing[id]); err != nil {
			w.Fail(err)
			break
		}
	}
	return lost, w.Finish()
}

// writeChunk passes a node of a directory, or a chunk of a file, to w.
func writeChunk(w *store.Writer, id chunk.ID, data []byte, isNode bool) error {
	if isNode {
		return w.Tree(id, data)
	}

	job := store.NewJob(chunk.Flat(data))
	job.Add(data, nil, nil)
	return w.Submit(job)
}
