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
	"golang.org/x/sync/errgroup"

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

	// ErrConcurrentPrune means that a prune deleted data that the snapshot needs, so it has to be read from the source
	// again.
	ErrConcurrentPrune = errors.New("a prune removed data that this run relied on")

	// errNotStoredAgain means that a snapshot needs packs which are marked for deletion, and that copying their chunks
	// has failed, for example because the target is full.
	errNotStoredAgain = errors.New("storing pruned data again")
)

// MaxPublishAttempts is the number of times that a run tries to publish a snapshot.
const MaxPublishAttempts = 10

// Publisher publishes the snapshots of one run. It is not safe for concurrent use.
type Publisher struct {
	Snapshots []*Snapshot // snapshots that existed at the beginning, and those of this run
	ListErr   error       // [Listing.Err] at the beginning: Snapshots may lack snapshots
	LostPacks int         // number of packs of the index that were found missing or torn at the beginning

	manager *Manager

	// lossCount is [store.Store.LossCount] at the beginning. While it stays the same, confirm need not walk a snapshot.
	// After a loss it walks every one, because each may rely on other chunks.
	lossCount int

	// A checkpoint may contain directories that the run has not read, so confirm must walk the first one.
	checkpointWalked bool

	machineID    pack.Name
	predecessors []predecessor
	unrecorded   bool          // see [Snapshot]
	skipRecord   bool          // do not record that this machine wrote the next snapshot
	orderOffset  time.Duration // for the next snapshot; see [Snapshot.Order]
}

// unknownLosses differs from every value of [store.Store.LossCount].
const unknownLosses = -1

// NewPublisher prepares the repository for a backup run and returns a Publisher for its snapshots. It loads the repository's
// metadata, checks for lost data ([store.Store.VerifyPackSizes]) and repairs interrupted writes. It also picks the ID that
// identifies this machine in the new snapshots.
func (m *Manager) NewPublisher(ctx context.Context) (*Publisher, error) {
	p := &Publisher{manager: m}
	l, err := p.readAll(ctx)
	if err != nil {
		return nil, err
	}

	repaired, err := m.Store.RepairForBackup(ctx)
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
		m.Log.Warn("some snapshots cannot be read", zap.Error(p.ListErr))
	}

	// Another process may have found these, or this one before a restart.
	for name := range m.Damage().Packs() {
		m.Store.MarkLost(name)
	}

	p.lossCount = m.Store.LossCount()
	p.Snapshots = l.Live
	return p, p.chooseMachineID(ctx)
}

// readAll reads the tombstones, the snapshots and the index, and adds the number of lost packs to p.LostPacks. It
// reads the tombstones first because they determine which snapshots and packs must be treated as deleted.
func (p *Publisher) readAll(ctx context.Context) (*Listing, error) {
	m := p.manager
	l, err := m.Listing(ctx)
	if err != nil {
		return nil, err
	}
	if err := m.Store.Refresh(ctx); err != nil {
		return nil, err
	}

	// Whatever has deleted snapshots or damaged some objects may have taken other packs too.
	if n := int64(len(l.Missing) + len(m.Damage().Objects)); m.losses.Swap(n) < n {
		m.Store.DistrustPacks()
	}
	lost, err := m.Store.VerifyPackSizes(ctx)
	if lost > 0 {
		// A prune may have marked and deleted these packs since the tombstones were read.
		if l, err = m.Listing(ctx); err == nil {
			err = m.Store.Refresh(ctx)
		}
		lost = m.Store.CountAbsent()
	}
	if lost > 0 {
		m.Log.Warn("packs are missing or truncated; storing their files again", zap.Int("packs", lost))
	}
	p.LostPacks += lost
	return l, err
}

// Stamp sets the machine ID and the logical timestamp ([Snapshot.Order]) of s to the values that the next
// [Publisher.Save] will assign, without publishing s.
func (p *Publisher) Stamp(s *Snapshot) {
	s.orderOffset = p.orderOffset
	s.MachineID = p.machineID.String()
}

// Save publishes s as a new snapshot of this machine. s may be a checkpoint, a snapshot of a backup in progress.
//
// Earlier checkpoints of the same source become obsolete, but must survive until s is safely stored. Save therefore
// only notes them locally. The next snapshot then releases them for pruning, through its Replaces field.
func (p *Publisher) Save(ctx context.Context, s *Snapshot) error {
	p.Stamp(s)

	// The next snapshot of this run must be newer.
	p.orderOffset++

	p.manager.view(func(m *machineState) { s.Replaces = slices.Clone(m.Replaced) })
	if err := p.publishLocked(ctx, s); err != nil {
		return err
	}

	_ = p.manager.update(func(m *machineState) {
		for _, other := range p.Snapshots {
			isCheckpoint := other != s && other.IsCheckpoint() && other.IsOf(s.Source, s.Path) && other.CheckWritable() == nil
			if isCheckpoint && slices.Contains(m.Written, other.fingerprint()) && !slices.Contains(m.Replaced, other.Name) {
				m.Replaced = append(m.Replaced, other.Name)
			}
		}
	})
	return nil
}

// IsSaved reports whether s still exists with all its data. If an error prevents the check, it returns false.
func (p *Publisher) IsSaved(ctx context.Context, s *Snapshot) bool {
	exists, err := p.confirm(ctx, s)
	if err != nil || !exists[0] {
		return false
	}
	missing, err := p.missingChunks(ctx, s)
	return err == nil && len(missing) == 0
}

// Unsaved returns those of the given snapshots, which existed at the beginning, that need a chunk which no valid pack contains.
// A listed snapshot may never have been confirmed, because its run was interrupted or failed. Like [Publisher.Publish], Unsaved
// returns [ErrUnconfirmed] if it cannot tell which packs are valid.
func (p *Publisher) Unsaved(ctx context.Context, all []*Snapshot) (unsaved []*Snapshot, err error) {
	if len(all) > 0 && errors.Is(p.ListErr, ErrBadTombstone) {
		return nil, fmt.Errorf("%w: %w", ErrUnconfirmed, p.ListErr)
	}

	m := p.manager
	m.Store.Prefetch(ctx, Roots(all))
	missing, err := m.MissingChunks(ctx, m.Store.NodeData, all...)
	if err != nil && !isUnusable(err) {
		return nil, fmt.Errorf("checking earlier snapshots: %w", err)
	}
	if err == nil && len(missing) == 0 {
		return nil, nil
	}
	if len(all) == 1 {
		return all, nil
	}

	// The snapshots of one walk share the work, so it does not tell which of them lack data.
	for half := range slices.Chunk(all, (len(all)+1)/2) {
		found, err := p.Unsaved(ctx, half)
		if err != nil {
			return nil, err
		}
		unsaved = append(unsaved, found...)
	}
	return unsaved, nil
}

// Publish writes the snapshots and then verifies that all their chunks are in packs that are not marked for deletion.
// After that, a concurrent prune cannot destroy the data: a pack is marked by one prune and deleted only by a later
// prune, which will see the snapshots and rescue their chunks. FORMAT.md has the proof. Those that have been verified are appended
// to p.Snapshots, even if others fail.
//
// If a prune has taken data that cannot be stored again, Publish fails. It then deletes each snapshot that needs the data, unless
// it was stored before or a newer version of coffer may be able to read the data.
func (p *Publisher) Publish(ctx context.Context, all ...*Snapshot) error {
	isNew := make(map[*Snapshot]bool)
	for _, s := range all {
		isNew[s] = s.Name == (pack.Name{})
		p.setMachine(s)
	}

	// If a snapshot or its data is gone, store the missing chunks again, and write another version of the snapshot.
	var lost error
	for range MaxPublishAttempts {
		if err := p.Write(ctx, all...); err != nil {
			return errors.Join(lost, err)
		}
		exists, err := p.confirm(ctx, all...)
		if errors.Is(err, ErrBadTombstone) {
			err = fmt.Errorf("%w: %w", ErrUnconfirmed, err)
		}
		if err != nil {
			return errors.Join(lost, err)
		}

		saved, again, err := p.sortOut(ctx, all, exists, isNew)
		lost = cmp.Or(lost, err)
		if len(saved) > 0 {
			p.manager.noteListing(saved, nil, p.manager.Store.Removed)
			p.Snapshots = append(p.Snapshots, saved...)
		}
		if len(again) == 0 {
			return lost
		}
		all = again
	}
	return errors.Join(lost, errors.New("the storage keeps losing newly written snapshots"))
}

// setMachine makes s a snapshot of this machine, unless it has a machine ID.
func (p *Publisher) setMachine(s *Snapshot) {
	// A forged snapshot may have a zero machine ID. When it is copied or rewritten, it must not receive this
	// machine's ID.
	var none pack.Name
	storedWithNone := s.MachineID == none.String()
	if s.machineID == none && !storedWithNone {
		s.machineID = p.machineID
		s.MachineID = p.machineID.String()
		s.predecessors = p.predecessors
		s.Unrecorded = p.unrecorded
	}
}

// sortOut divides written snapshots into those that are saved and those that must be written again, whose missing chunks it
// stores. It returns the first error of the remaining ones, and withdraws them if they are new. This is step 5 of "Publishing a
// snapshot" in FORMAT.md, and exists is the result of step 4.
func (p *Publisher) sortOut(
	ctx context.Context, all []*Snapshot, exists []bool, isNew map[*Snapshot]bool,
) (saved, again []*Snapshot, failed error) {
	// Judge all snapshots before repairing any, because the packs of a repair are not confirmed yet.
	missing := make([]ChunkSet, len(all))
	errs := make([]error, len(all))
	for i, s := range all {
		missing[i], errs[i] = p.missingChunks(ctx, s)
	}

	for i, s := range all {
		err := errs[i]
		if err == nil && exists[i] && len(missing[i]) == 0 {
			saved = append(saved, s)
			continue
		}

		if err == nil {
			maps.DeleteFunc(missing[i], func(id chunk.ID, _ bool) bool { return p.manager.Store.Has(id, nil) })
			err = p.manager.storeAgain(ctx, missing[i])
		}
		if err == nil {
			s.olderVersions = append(s.olderVersions, s.Name)
			again = append(again, s)
			continue
		}

		if isNew[s] {
			p.withdraw(ctx, s, err)
		}
		failed = cmp.Or(failed, err)
	}
	return saved, again, failed
}

// withdraw deletes the new snapshot s if the failure to publish it has left some of its data lost or marked for deletion,
// so that a damaged snapshot cannot pass for a complete one. Repeating the run would not reliably repair s, because the
// files may have changed or the target may be full.
func (p *Publisher) withdraw(ctx context.Context, s *Snapshot, failure error) {
	lacksData := errors.Is(failure, ErrConcurrentPrune) || errors.Is(failure, errNotStoredAgain)
	if !lacksData || errors.Is(failure, report.ErrVersion) {
		return
	}

	// Drop records its intention only for known snapshots. A concurrent listing could otherwise add a version as needed, and its
	// deletion would then be blamed on another machine.
	versions := []*Snapshot{s}
	for _, name := range s.olderVersions {
		older := *s
		older.Name = name
		versions = append(versions, &older)
	}
	_ = p.manager.update(func(m *machineState) { m.noteFound(versions, p.manager.Store.Removed) })

	if err := p.manager.Drop(ctx, s); err != nil {
		p.manager.Log.Warn("could not remove a partially saved snapshot", zap.Error(err))
	}
}

// Write uploads each snapshot under a new ID, which it sets in the snapshot. If one was stored before, Write increments its
// Generation so that the new object supersedes the old one.
func (p *Publisher) Write(ctx context.Context, all ...*Snapshot) (err error) {
	m := p.manager
	sealed := make([][]byte, len(all))
	for i, s := range all {
		if sealed[i], err = p.seal(s); err != nil {
			return err
		}
	}

	// Record the snapshots first, because even a failed request may store one.
	_ = m.update(func(state *machineState) {
		for _, s := range all {
			v := s.fingerprint()
			if !p.skipRecord && !slices.Contains(state.Written, v) {
				state.Written = append(state.Written, v)
			}
		}
	})

	return forEach(ctx, all, func(ctx context.Context, i int, s *Snapshot) error {
		if err := m.Store.PutSealed(ctx, store.SnapshotDir+s.ID, sealed[i]); err != nil {
			return err
		}
		m.Store.PutCached("snapshots", s.Name, sealed[i])
		return nil
	})
}

// forEach makes a request for each snapshot concurrently, and stops at the first error.
func forEach(ctx context.Context, all []*Snapshot, request func(context.Context, int, *Snapshot) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(store.Fetchers)
	for i, s := range all {
		g.Go(func() error {
			if err := context.Cause(ctx); err != nil {
				return err
			}
			return request(ctx, i, s)
		})
	}
	return g.Wait()
}

// seal gives s a new ID, and returns its encrypted object.
func (p *Publisher) seal(s *Snapshot) ([]byte, error) {
	if err := s.CheckWritable(); err != nil {
		return nil, err
	}

	if s.Name != (pack.Name{}) {
		s.Generation++
	}
	payload, err := p.encode(s)
	if err != nil {
		return nil, err
	}
	decoded, err := decodeSnapshot(s.Name, payload)
	if err != nil {
		return nil, fmt.Errorf("writing a snapshot that a reader would refuse: %v", err)
	}
	s.vouchers = decoded.vouchers

	name, sealed := p.manager.Store.SealDoc(store.SnapshotDir, payload)
	s.Name = name
	s.ID = name.String()
	if s.Generation == 0 {
		s.First = name
	}
	return sealed, nil
}

// encode serializes s. To a trusted snapshot from a stolen machine, it adds a MAC ([voucher]) that distinguishes the
// snapshot from an attacker's forgeries.
func (p *Publisher) encode(s *Snapshot) ([]byte, error) {
	payload, err := s.encode()
	if err != nil || p.skipRecord || !s.ofStolenPredecessor(p.predecessors) {
		return payload, err
	}
	return withVoucher(payload, voucherMAC(p.machineID, payload))
}

// confirm brings the states of all packs up to date, and reports for each snapshot whether it exists and has no tombstone. This is
// step 4 of "Publishing a snapshot" in FORMAT.md.
func (p *Publisher) confirm(ctx context.Context, all ...*Snapshot) (exists []bool, err error) {
	m := p.manager
	if _, err := m.ReadTombstones(ctx); err != nil {
		return nil, err
	}
	if err := m.Store.Refresh(ctx); err != nil {
		return nil, err
	}
	if err := m.Store.Confirm(ctx); err != nil {
		return nil, err
	}

	exists = make([]bool, len(all))
	err = forEach(ctx, all, func(ctx context.Context, i int, s *Snapshot) error {
		_, err := m.Store.Backend().Head(ctx, store.SnapshotDir+s.ID)
		gone := errors.Is(err, upstream.ErrNotExist) || errors.Is(err, upstream.ErrDamaged)
		if err != nil && !gone {
			return fmt.Errorf("confirming the snapshot: %w", err)
		}
		exists[i] = !gone && !m.Store.Removed(s.Name)
		return nil
	})
	return exists, err
}

// missingChunks returns the chunks that s needs but the repository lacks. To save time, it skips the search if no pack
// file has been lost or marked for deletion during the run.
func (p *Publisher) missingChunks(ctx context.Context, s *Snapshot) (ChunkSet, error) {
	m := p.manager
	firstCheckpoint := s.Incomplete && !p.checkpointWalked
	if m.Store.LossCount() == p.lossCount && !firstCheckpoint {
		return nil, nil
	}

	missing, err := m.MissingChunks(ctx, m.Store.NodeData, s)
	if isUnusable(err) {
		return nil, fmt.Errorf("%w: %w", ErrConcurrentPrune, err)
	}
	if err != nil {
		return nil, err
	}

	if firstCheckpoint && len(missing) == 0 {
		p.checkpointWalked = true
	}
	return missing, nil
}

// isUnusable reports whether err means that a chunk is unusable and must be stored again. The chunk is either lost or
// readable only by a newer version of coffer.
func isUnusable(err error) bool { return report.IsLost(err) || errors.Is(err, report.ErrVersion) }

// storeAgain rescues the given chunks by copying them into new packs from packs that a prune has marked for deletion.
// It returns ErrConcurrentPrune if the old packs have already been deleted.
func (m *Manager) storeAgain(ctx context.Context, missing ChunkSet) error {
	lost, err := m.RecoverChunks(ctx, missing, m.Store.Chunk)
	if isUnusable(err) {
		return fmt.Errorf("%w: %w", ErrConcurrentPrune, err)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errNotStoredAgain, err)
	}
	if len(lost) > 0 {
		return fmt.Errorf("%w: %w", ErrConcurrentPrune, m.Store.MissingChunkError(lost[0]))
	}
	return nil
}

// inStoredOrder sorts chunks by their last known location, so that a segment shared by many small chunks is fetched
// only once.
func (m *Manager) inStoredOrder(chunks ChunkSet) []chunk.ID {
	// Unknown chunks have the zero location, so they come first.
	locations := make(map[chunk.ID]store.Location, len(chunks))
	for id := range chunks {
		locations[id], _ = m.Store.Lookup(id)
	}

	return slices.SortedFunc(maps.Keys(chunks), func(a, b chunk.ID) int {
		x, y := locations[a], locations[b]
		return cmp.Or(cmp.Compare(x.Pack, y.Pack), cmp.Compare(x.Segment, y.Segment), cmp.Compare(x.Off, y.Off))
	})
}

// Fetcher returns the content of a chunk, like [store.Store.Chunk].
type Fetcher func(ctx context.Context, id chunk.ID, ahead bool) ([]byte, error)

// RecoverChunks gets chunks from fetch and stores them again. It returns the chunks that fetch could not find.
func (m *Manager) RecoverChunks(ctx context.Context, missing ChunkSet, fetch Fetcher) (lost []chunk.ID, err error) {
	w := m.Store.NewWriter(ctx)
	for _, id := range m.inStoredOrder(missing) {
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
		return w.AddNode(id, data)
	}

	job := store.NewJob(chunk.Incompressible(data))
	job.Add(data, nil, nil)
	return w.Submit(job)
}
