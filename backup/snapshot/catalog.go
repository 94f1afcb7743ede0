package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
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
	// ErrBadSnapshot means that a snapshot is damaged. To remove it, pass its ID to [Catalog.Forget].
	ErrBadSnapshot = errors.New("a snapshot cannot be opened")
	// ErrRollback means that the backend lacks snapshots that this machine has seen. [Memory.Accept] accepts the loss.
	ErrRollback = errors.New("the storage has reverted to an older state")
	// ErrAmbiguous means that the IDs of several snapshots begin with the given digits.
	ErrAmbiguous = errors.New("the ID matches several backups")
)

// Catalog manages the snapshots in a repository. It is safe for concurrent use, including alongside other processes
// and machines. Store and Memory are required.
type Catalog struct {
	Store *store.Store
	*Memory

	tombstones struct {
		sync.Mutex
		read map[pack.Name]*Tombstone
	}
}

// Snapshots returns all snapshots, oldest first.
//
// It returns the readable snapshots along with ErrBadSnapshot if one is damaged, ErrRollback if one that this machine
// has seen is missing, or [report.ErrVersion] if one needs a newer coffer.
func (c *Catalog) Snapshots(ctx context.Context) ([]*Snapshot, error) {
	l, err := c.Listing(ctx)
	if err != nil {
		return nil, err
	}
	return newestVersions(l.Counted), l.Err()
}

// Rewind is like [Catalog.Snapshots] but ignores snapshots uploaded after t. It includes snapshots that are marked as
// deleted but not yet pruned, since an attacker may have deleted them. With a zero t, it is the same as Snapshots.
func (c *Catalog) Rewind(ctx context.Context, t time.Time) ([]*Snapshot, error) {
	if t.IsZero() {
		return c.Snapshots(ctx)
	}
	l, forgotten, err := c.listAll(ctx)
	if err != nil {
		return nil, err
	}

	forgotten = slices.DeleteFunc(forgotten, (*Snapshot).Temporary)
	all := slices.Concat(l.Counted, forgotten)
	all = slices.DeleteFunc(all, func(s *Snapshot) bool { return !s.storedBy(t) })
	return newestVersions(all), l.Err()
}

// NoteDamagedSnapshots lists the snapshots, and records those that are damaged. See [Memory.NoteDamage].
func (c *Catalog) NoteDamagedSnapshots(ctx context.Context) error {
	l, err := c.Listing(ctx)
	if err != nil {
		return err
	}
	for _, bad := range l.Damaged {
		c.NoteDamage([]string{store.SnapshotDir + bad.Name.String()}, nil)
	}
	return nil
}

// Remembered returns the locally cached snapshots, oldest first, without contacting the backend. It skips deleted
// snapshots and damaged cache entries.
func (c *Catalog) Remembered(ctx context.Context) []*Snapshot {
	// A canceled context prevents fetching anything that is not cached.
	ctx, cancel := context.WithCancel(ctx)
	cancel()

	for _, name := range c.Store.CachedNames("tombstones") {
		// A damaged cached copy cannot be fetched again offline, so the error is ignored.
		_, _ = c.loadTombstone(ctx, name)
	}

	// Upload times are needed to tell a stolen machine's genuine snapshots from those written after the theft.
	stored := c.storedTimes()

	var all []*Snapshot
	for _, name := range c.Store.CachedNames("snapshots") {
		s, err := c.snapshot(ctx, name)
		if err == nil && !c.Store.Removed(name) {
			s.setStored(stored[name])
			all = append(all, s)
		}
	}
	return newestVersions(all)
}

// Listing groups the snapshots at a target by state. A snapshot is live ("counted") unless a tombstone lists it.
type Listing struct {
	Counted []*Snapshot  // no tombstone lists them
	Removed []pack.Name  // still there, but a tombstone lists them
	Damaged []BadObject  // snapshots that cannot be decrypted
	Newer   []BadObject  // snapshots that only a newer coffer can read
	Missing []SeenObject // snapshots that this machine has seen, and that are gone

	stored       map[pack.Name]time.Time // when the backend received each listed snapshot
	unread       []unread                // describes Damaged, Newer and Missing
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
	if len(l.Newer) > 0 {
		err = joinErrors(l.Newer[0].Err, err)
	}
	if len(l.Damaged) > 0 {
		err = joinErrors(fmt.Errorf("%w: %w", ErrBadSnapshot, l.Damaged[0].Err), err)
	}

	// A listingError tells [MayHide] which snapshots are affected. With an unreadable tombstone, this is unknown.
	if err == nil || l.tombstoneErr != nil {
		return err
	}
	return &listingError{error: err, unread: l.unread}
}

// CheckWritable returns [report.ErrVersion] if a snapshot or tombstone was written by a newer coffer. This release
// then cannot tell which data is still needed and must not forget, prune or repair anything, though new backups are
// safe.
func (l *Listing) CheckWritable() error {
	if errors.Is(l.tombstoneErr, report.ErrVersion) {
		return l.tombstoneErr
	}
	if len(l.Newer) > 0 {
		return l.Newer[0].Err
	}
	for _, s := range l.Counted {
		if err := s.CheckWritable(); err != nil {
			return err
		}
	}
	return nil
}

// rollbackError returns an ErrRollback that describes the missing snapshots.
func rollbackError(missing []SeenObject) error {
	oldest := slices.MinFunc(missing, func(a, b SeenObject) int { return cmp.Compare(a.Time, b.Time) })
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
// record ([Memory]), and then updates that record. Unreadable or missing objects do not fail the call; check
// [Listing.Err] for them.
func (c *Catalog) Listing(ctx context.Context) (*Listing, error) {
	_, err := c.ReadTombstones(ctx)
	if err != nil && !errors.Is(err, ErrBadTombstone) {
		return nil, err
	}
	l := &Listing{stored: make(map[pack.Name]time.Time), tombstoneErr: err}

	var counting []pack.Name
	err = c.Store.List(ctx, store.SnapshotDir, func(name pack.Name, info upstream.Info) {
		l.stored[name] = info.ModTime
		if c.Store.Removed(name) {
			l.Removed = append(l.Removed, name)
		} else {
			counting = append(counting, name)
		}
	})
	if err != nil {
		return nil, err
	}
	c.Store.TrimCache("snapshots", slices.Concat(counting, l.Removed))

	if err := c.readSnapshots(ctx, l, counting); err != nil {
		return nil, err
	}
	if err := c.findMissing(ctx, l); err != nil {
		return nil, err
	}

	c.view(func(m *machineState) {
		for _, o := range slices.Concat(l.Damaged, l.Newer) {
			l.unread = append(l.unread, m.describe(o.Name, l.Counted))
		}
		for _, o := range l.Missing {
			l.unread = append(l.unread, m.describe(o.Name, l.Counted))
		}
	})
	c.noteListing(l.Counted, l.Missing, c.Store.Removed)
	return l, nil
}

// listAll is like Listing, but also returns the forgotten snapshots: those marked as deleted but not yet pruned.
func (c *Catalog) listAll(ctx context.Context) (l *Listing, forgotten []*Snapshot, err error) {
	l, err = c.Listing(ctx)
	if err != nil {
		return nil, nil, err
	}

	removed, err := c.ReadRemoved(ctx, l)
	if err != nil {
		return nil, nil, err
	}

	// An attacker may have forgotten the newest snapshot, so the caller must learn that it is unreadable.
	for _, o := range removed.Newer {
		l.Newer = append(l.Newer, o)
		l.unread = append(l.unread, unread{})
	}
	return l, removed.Counted, nil
}

// Forgotten returns the readable snapshots that are marked as deleted but not yet pruned. Their data may be gone.
func (c *Catalog) Forgotten(ctx context.Context) ([]*Snapshot, error) {
	_, forgotten, err := c.listAll(ctx)
	return forgotten, err
}

// ReadRemoved reads the snapshots that are marked as deleted but still stored (l.Removed), from the cache if
// possible. It returns a separate Listing, with the readable snapshots in its Counted field.
func (c *Catalog) ReadRemoved(ctx context.Context, l *Listing) (*Listing, error) {
	removed := &Listing{stored: l.stored}
	if err := c.readSnapshots(ctx, removed, l.Removed); err != nil {
		return nil, err
	}
	return removed, nil
}

// readSnapshots reads snapshots and adds them to l.Counted, l.Damaged or l.Newer.
func (c *Catalog) readSnapshots(ctx context.Context, l *Listing, names []pack.Name) error {
	found := make([]*Snapshot, len(names))
	errs := make([]error, len(names))

	var g errgroup.Group
	g.SetLimit(store.Fetchers)
	for i, n := range names {
		g.Go(func() error {
			found[i], errs[i] = c.snapshot(ctx, n)
			return ctx.Err()
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}

	for i, err := range errs {
		switch {
		case err == nil:
			found[i].setStored(l.stored[names[i]])
			l.Counted = append(l.Counted, found[i])
		case errors.Is(err, report.ErrNotExist):
			// A prune has deleted it since it was listed.
		case errors.Is(err, report.ErrVersion):
			l.Newer = append(l.Newer, BadObject{names[i], err})
		case errors.Is(err, report.ErrCorrupt):
			l.Damaged = append(l.Damaged, BadObject{names[i], err})
		default:
			return err
		}
	}
	return nil
}

// awaitChanges waits until other processes' changes are visible on a backend whose listings lag.
func (c *Catalog) awaitChanges(ctx context.Context) error {
	if !c.Store.Backend().ListsLate() {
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
func (c *Catalog) findMissing(ctx context.Context, l *Listing) error {
	c.view(func(m *machineState) {
		for _, o := range m.Seen {
			_, listed := l.stored[o.Name]
			if !listed && !c.Store.Removed(o.Name) {
				l.Missing = append(l.Missing, o)
			}
		}
	})
	if len(l.Missing) == 0 {
		return nil
	}

	// Another local process may have just written or seen a snapshot that is not listed yet. There is no need to wait
	// if all of them were already missing from an earlier listing.
	if slices.ContainsFunc(l.Missing, func(o SeenObject) bool { return !o.Missing }) {
		if err := c.awaitChanges(ctx); err != nil {
			return err
		}
	}
	if err := c.NoteTombstones(ctx); err != nil {
		return err
	}

	var names []pack.Name
	for _, o := range l.Missing {
		if !c.Store.Removed(o.Name) {
			names = append(names, o.Name)
		}
	}

	// readSnapshots appends the snapshots that it finds to l.Counted. They are not missing after all.
	listed := len(l.Counted)
	err := c.readSnapshots(ctx, l, names)

	foundByName := l.Counted[listed:]
	l.Missing = slices.DeleteFunc(l.Missing, func(o SeenObject) bool {
		found := slices.ContainsFunc(foundByName, func(s *Snapshot) bool { return s.Name == o.Name })
		return found || c.Store.Removed(o.Name)
	})
	return err
}

// snapshot reads one snapshot, from the cache if possible.
func (c *Catalog) snapshot(ctx context.Context, n pack.Name) (*Snapshot, error) {
	plain, err := c.Store.CachedDoc(ctx, store.SnapshotDir, n)
	if err != nil {
		return nil, err
	}
	s, err := decodeSnapshot(n, plain)
	if err != nil {
		return nil, store.Damaged(store.SnapshotDir+n.String(), err)
	}
	return s, nil
}

// CofferOrigin is the prefix of Origin in snapshots copied from another coffer repository.
const CofferOrigin = "coffer:"

// Originals returns the snapshots that may be copied to another repository, oldest first. It omits checkpoints, as
// well as any snapshot that an attacker may have forged. If the boolean argument is true, it includes forgotten
// snapshots, which are marked as deleted but not yet pruned. If some snapshots are missing or damaged, Originals
// returns the rest along with an error.
func (c *Catalog) Originals(ctx context.Context, forgotten bool) (originals []*Snapshot, err error) {
	l, removed, err := c.listAll(ctx)
	if err != nil {
		return nil, err
	}
	if forgotten {
		l.Counted = append(l.Counted, removed...)
	}

	lasting := slices.DeleteFunc(newestVersions(l.Counted), (*Snapshot).Temporary)
	return c.WithoutForged(lasting), l.Err()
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
	exported.Beside = nil
	exported.replaced = nil
	return exported
}

// IsObject reports whether the object with this name, relative to the repository, is a snapshot.
func IsObject(name string) bool {
	return strings.HasPrefix(name, store.SnapshotDir)
}
