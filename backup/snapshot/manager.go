package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/internal/human"
	"coffer/upstream"
)

var (
	// ErrNoSnapshot is a [report.ErrNotExist]: there is no such snapshot.
	ErrNoSnapshot error = store.NotExist("there is no such backup")
	// ErrBadSnapshot means that a snapshot is damaged. To remove it, pass its ID to [Manager.Forget].
	ErrBadSnapshot = errors.New("a snapshot cannot be opened")
	// ErrRollback means that the backend lacks snapshots that this machine has seen. [LocalState.AcceptLoss] accepts
	// the loss.
	ErrRollback = errors.New("the storage has reverted to an older state")
	// ErrAmbiguous means that the IDs of several snapshots begin with the given digits.
	ErrAmbiguous = errors.New("the ID matches several backups")
)

// Manager manages the snapshots in a repository. It is safe for concurrent use, including alongside other processes
// and machines. Store and LocalState are required.
type Manager struct {
	Store *store.Store
	*LocalState

	// SaveLock is the path of a lock file through which immediate prunes wait for the backups of this machine to save their
	// snapshots. If it is empty, they do not wait.
	SaveLock string

	// OnShare, unless it is nil, reports whether the repository is on a mount that may cache listings.
	OnShare func() bool

	decoded     decodedCache
	losses      atomic.Int64 // missing snapshots and damaged objects at the last backup
	sharedShare atomic.Bool  // see [Manager.ListsLate]

	tombstones struct {
		sync.Mutex
		read map[pack.Name]*Tombstone
	}
}

// Snapshots returns all snapshots, oldest first.
//
// It returns the readable snapshots along with ErrBadSnapshot if one is damaged, ErrRollback if one that this machine
// has seen is missing, or [report.ErrVersion] if one needs a newer coffer.
func (m *Manager) Snapshots(ctx context.Context) ([]*Snapshot, error) {
	l, err := m.Listing(ctx)
	if err != nil {
		return nil, err
	}
	return newestVersions(l.Live), l.Err()
}

// SnapshotsAsOf is like [Manager.Snapshots] but ignores snapshots uploaded after t. It includes snapshots that are marked as
// deleted but not yet pruned, since an attacker may have deleted them. With a zero t, it is the same as Snapshots.
func (m *Manager) SnapshotsAsOf(ctx context.Context, t time.Time) ([]*Snapshot, error) {
	if t.IsZero() {
		return m.Snapshots(ctx)
	}
	l, forgotten, err := m.listAll(ctx)
	if err != nil {
		return nil, err
	}

	forgotten = slices.DeleteFunc(forgotten, (*Snapshot).IsCheckpoint)
	all := slices.Concat(l.Live, forgotten)
	all = slices.DeleteFunc(all, func(s *Snapshot) bool { return !s.uploadedBy(t) })
	return newestVersions(all), l.Err()
}

// RecordDamagedSnapshots lists the snapshots, and records those that are damaged. See [LocalState.RecordDamage].
func (m *Manager) RecordDamagedSnapshots(ctx context.Context) error {
	l, err := m.Listing(ctx)
	if err != nil {
		return err
	}
	for _, bad := range l.Damaged {
		m.RecordDamage([]string{store.SnapshotDir + bad.Name.String()}, nil)
	}
	return nil
}

// CachedSnapshots returns the locally cached snapshots, oldest first, without contacting the backend. It skips deleted
// snapshots and damaged cache entries.
func (m *Manager) CachedSnapshots(ctx context.Context) []*Snapshot {
	// A canceled context prevents fetching anything that is not cached.
	ctx, cancel := context.WithCancel(ctx)
	cancel()

	for _, name := range m.Store.CachedNames("tombstones") {
		// A damaged cached copy cannot be fetched again offline, so the error is ignored.
		_, _ = m.loadTombstone(ctx, name)
	}

	// Upload times are needed to tell a stolen machine's genuine snapshots from those written after the theft.
	stored := m.uploadTimes()

	var all []*Snapshot
	for _, name := range m.Store.CachedNames("snapshots") {
		s, err := m.snapshot(ctx, name)
		if err == nil && !m.Store.Removed(name) {
			s.setUploadTime(stored[name])
			all = append(all, s)
		}
	}
	return newestVersions(all)
}

// Listing groups the snapshots at a target by state. A snapshot is live unless a tombstone lists it.
type Listing struct {
	Live        []*Snapshot     // no tombstone lists them
	Removed     []pack.Name     // still there, but a tombstone lists them
	Damaged     []BadObject     // snapshots that cannot be decrypted
	NewerFormat []BadObject     // snapshots that only a newer coffer can read
	Missing     []KnownSnapshot // snapshots that this machine has seen, and that are gone

	uploadTimes  map[pack.Name]time.Time // when the backend received each listed snapshot
	unreadable   []unreadableSnapshot    // describes Damaged, NewerFormat and Missing
	tombstoneErr error                   // a tombstone cannot be read, so it is unknown which snapshots count
}

// BadObject is an object that could not be opened, with the reason.
type BadObject struct {
	Name pack.Name
	Err  error
}

// Err returns an error if the listing is not complete.
func (l *Listing) Err() error {
	err := l.tombstoneErr
	if len(l.Missing) > 0 {
		err = joinErrors(rollbackError(l.Missing), err)
	}
	if len(l.NewerFormat) > 0 {
		err = joinErrors(l.NewerFormat[0].Err, err)
	}
	if len(l.Damaged) > 0 {
		err = joinErrors(fmt.Errorf("%w: %w", ErrBadSnapshot, l.Damaged[0].Err), err)
	}

	// A listingError tells [MayHide] which snapshots are affected. With an unreadable tombstone, this is unknown.
	if err == nil || l.tombstoneErr != nil {
		return err
	}
	return &listingError{error: err, unreadable: l.unreadable}
}

// CheckWritable returns [report.ErrVersion] if a snapshot or tombstone was written by a newer coffer. This release
// then cannot tell which data is still needed and must not forget, prune or repair anything, though new backups are
// safe.
func (l *Listing) CheckWritable() error {
	if errors.Is(l.tombstoneErr, report.ErrVersion) {
		return l.tombstoneErr
	}
	if len(l.NewerFormat) > 0 {
		return l.NewerFormat[0].Err
	}
	for _, s := range l.Live {
		if err := s.CheckWritable(); err != nil {
			return err
		}
	}
	return nil
}

// rollbackError returns an ErrRollback that describes the missing snapshots.
func rollbackError(missing []KnownSnapshot) error {
	oldest := slices.MinFunc(missing, func(a, b KnownSnapshot) int { return cmp.Compare(a.Time, b.Time) })
	count := human.Count(len(missing), "backup")
	when := human.When(time.Unix(oldest.Time, 0), time.Now())
	return fmt.Errorf("%w: it is missing %s, the oldest from %s", ErrRollback, count, when)
}

// joinErrors joins two errors. The second may be nil.
func joinErrors(err, second error) error {
	if second == nil {
		return err
	}
	return fmt.Errorf("%w; %w", err, second)
}

// Listing reads all snapshots that are not marked as deleted. It detects missing snapshots by comparing with the local
// record ([LocalState]), and then updates that record. Unreadable or missing objects do not fail the call; check
// [Listing.Err] for them.
func (m *Manager) Listing(ctx context.Context) (*Listing, error) {
	_, err := m.ReadTombstones(ctx)
	if err != nil && !errors.Is(err, ErrBadTombstone) {
		return nil, err
	}
	l := &Listing{uploadTimes: make(map[pack.Name]time.Time), tombstoneErr: err}

	var live []pack.Name
	err = m.Store.List(ctx, store.SnapshotDir, func(name pack.Name, info upstream.Info) {
		l.uploadTimes[name] = info.ModTime
		if m.Store.Removed(name) {
			l.Removed = append(l.Removed, name)
		} else {
			live = append(live, name)
		}
	})
	if err != nil {
		return nil, err
	}
	cached := m.Store.TrimCache("snapshots", slices.Concat(live, l.Removed))
	m.decoded.trim(cached)

	if err := m.readSnapshots(ctx, l, live); err != nil {
		return nil, err
	}
	if err := m.findMissing(ctx, l); err != nil {
		return nil, err
	}

	m.view(func(state *machineState) {
		for _, o := range slices.Concat(l.Damaged, l.NewerFormat) {
			l.unreadable = append(l.unreadable, state.describe(o.Name, l.Live))
		}
		for _, o := range l.Missing {
			l.unreadable = append(l.unreadable, state.describe(o.Name, l.Live))
		}
	})
	m.noteListing(l.Live, l.Missing, m.Store.Removed)
	return l, nil
}

// listAll is like Listing, but also returns the forgotten snapshots: those marked as deleted but not yet pruned.
func (m *Manager) listAll(ctx context.Context) (l *Listing, forgotten []*Snapshot, err error) {
	l, err = m.Listing(ctx)
	if err != nil {
		return nil, nil, err
	}

	removed, err := m.ReadRemoved(ctx, l)
	if err != nil {
		return nil, nil, err
	}

	// An attacker may have forgotten the newest snapshot, so the caller must learn that it is unreadable.
	for _, o := range removed.NewerFormat {
		l.NewerFormat = append(l.NewerFormat, o)
		l.unreadable = append(l.unreadable, unreadableSnapshot{})
	}
	return l, removed.Live, nil
}

// Forgotten returns the readable snapshots that are marked as deleted but not yet pruned. Their data may be gone.
func (m *Manager) Forgotten(ctx context.Context) ([]*Snapshot, error) {
	_, forgotten, err := m.listAll(ctx)
	return forgotten, err
}

// ReadRemoved reads the snapshots that are marked as deleted but still stored (l.Removed), from the cache if
// possible. It returns a separate Listing, with the readable snapshots in its Live field.
func (m *Manager) ReadRemoved(ctx context.Context, l *Listing) (*Listing, error) {
	removed := &Listing{uploadTimes: l.uploadTimes}
	if err := m.readSnapshots(ctx, removed, l.Removed); err != nil {
		return nil, err
	}
	return removed, nil
}

// readSnapshots reads snapshots and adds them to l.Live, l.Damaged or l.NewerFormat.
func (m *Manager) readSnapshots(ctx context.Context, l *Listing, names []pack.Name) error {
	found := make([]*Snapshot, len(names))
	errs := make([]error, len(names))

	var g errgroup.Group
	g.SetLimit(store.Fetchers)
	for i, n := range names {
		// A goroutine would cost more than the lookup.
		if found[i] = m.decoded.get(n); found[i] != nil {
			continue
		}
		g.Go(func() error {
			found[i], errs[i] = m.snapshot(ctx, n)
			return ctx.Err()
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}

	for i, err := range errs {
		switch {
		case err == nil:
			found[i].setUploadTime(l.uploadTimes[names[i]])
			l.Live = append(l.Live, found[i])
		case errors.Is(err, report.ErrNotExist):
			// A prune has deleted it since it was listed.
		case errors.Is(err, report.ErrVersion):
			l.NewerFormat = append(l.NewerFormat, BadObject{names[i], err})
		case errors.Is(err, report.ErrCorrupt):
			l.Damaged = append(l.Damaged, BadObject{names[i], err})
		default:
			return err
		}
	}
	m.noteOtherMachines(l.Live)
	return nil
}

// awaitChanges waits until other processes' changes are visible on a backend whose listings lag.
func (m *Manager) awaitChanges(ctx context.Context) error {
	if !m.Store.Backend().EventuallyConsistent() {
		return nil
	}

	select {
	case <-time.After(upstream.CacheAge):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// findMissing finds previously seen snapshots that have vanished from the backend, and stores them in l.Missing.
//
// Two checks prevent false alarms. It rereads the deletion markers, in case a snapshot was just deleted on purpose. It
// also requests each snapshot by name, in case the listing is stale.
func (m *Manager) findMissing(ctx context.Context, l *Listing) error {
	m.view(func(state *machineState) {
		for _, o := range state.Known {
			_, listed := l.uploadTimes[o.Name]
			if !listed && !m.Store.Removed(o.Name) {
				l.Missing = append(l.Missing, o)
			}
		}
	})
	if len(l.Missing) == 0 {
		return nil
	}

	// Another local process may have just written or seen a snapshot that is not listed yet. There is no need to wait
	// if all of them were already missing from an earlier listing.
	if slices.ContainsFunc(l.Missing, func(o KnownSnapshot) bool { return !o.Missing }) {
		if err := m.awaitChanges(ctx); err != nil {
			return err
		}
	}
	if err := m.RefreshTombstones(ctx); err != nil {
		return err
	}

	var names []pack.Name
	for _, o := range l.Missing {
		if !m.Store.Removed(o.Name) {
			names = append(names, o.Name)
		}
	}

	// readSnapshots appends the snapshots that it finds to l.Live. They are not missing after all.
	listed := len(l.Live)
	err := m.readSnapshots(ctx, l, names)

	foundByName := l.Live[listed:]
	l.Missing = slices.DeleteFunc(l.Missing, func(o KnownSnapshot) bool {
		found := slices.ContainsFunc(foundByName, func(s *Snapshot) bool { return s.Name == o.Name })
		return found || m.Store.Removed(o.Name)
	})
	return err
}

// snapshot reads one snapshot, from the cache if possible.
func (m *Manager) snapshot(ctx context.Context, n pack.Name) (*Snapshot, error) {
	if s := m.decoded.get(n); s != nil {
		return s, nil
	}

	plain, err := m.Store.CachedDoc(ctx, store.SnapshotDir, n)
	if err != nil {
		return nil, err
	}
	s, err := decodeSnapshot(n, plain)
	if err != nil {
		return nil, store.ReadError(store.SnapshotDir+n.String(), err)
	}
	m.decoded.put(s)
	return s, nil
}

// CofferOrigin is the prefix of Origin in snapshots copied from another coffer repository.
const CofferOrigin = "coffer:"

// Originals returns the snapshots that may be copied to another repository, oldest first. It omits checkpoints, as
// well as any snapshot that an attacker may have forged. If the boolean argument is true, it includes forgotten
// snapshots, which are marked as deleted but not yet pruned. If some snapshots are missing or damaged, Originals
// returns the rest along with an error.
func (m *Manager) Originals(ctx context.Context, forgotten bool) (originals []*Snapshot, err error) {
	l, removed, err := m.listAll(ctx)
	if err != nil {
		return nil, err
	}
	if forgotten {
		l.Live = append(l.Live, removed...)
	}

	lasting := slices.DeleteFunc(newestVersions(l.Live), (*Snapshot).IsCheckpoint)
	return m.WithoutForged(lasting), l.Err()
}

// Export returns a copy of s to be stored in another repository. It clears the IDs that are valid only in the current
// repository, and sets Origin, if empty, to identify the original snapshot.
func (s *Snapshot) Export() Snapshot {
	exported := *s
	exported.Origin = cmp.Or(s.Origin, CofferOrigin+s.First.String())
	exported.ID = ""
	exported.Name = pack.Name{}
	exported.Parent = ""
	exported.First = pack.Name{}
	exported.Generation = 0
	exported.Replaces = nil
	exported.HalfReadLists = nil
	exported.olderVersions = nil
	return exported
}

// IsObject reports whether the object with this name, relative to the repository, is a snapshot.
func IsObject(name string) bool {
	return strings.HasPrefix(name, store.SnapshotDir)
}
