package snapshot

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/field"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/upstream"
)

// GracePeriod is the grace period between listing a pack in a tombstone and deleting it. It is also the minimum age at
// which a prune removes a pack.
const GracePeriod = 24 * time.Hour

// ErrBadTombstone means that a tombstone cannot be read, so it is unknown which packs are valid.
var ErrBadTombstone = errors.New("a tombstone cannot be opened")

// Tombstone lists packs and snapshots that are considered deleted, even if the backend still has them. It is never
// revoked.
type Tombstone struct {
	Name     pack.Name
	Written  time.Time   // see [Manager.graceStart]
	Replaces []pack.Name // tombstones that this one contains and replaces
	Names    []pack.Name // sorted
}

// Encode encodes Replaces and Names, each as a uvarint count followed by the names.
func (t *Tombstone) Encode() []byte {
	var b []byte
	for _, names := range [][]pack.Name{t.Replaces, t.Names} {
		b = binary.AppendUvarint(b, uint64(len(names)))
		for _, n := range names {
			b = append(b, n[:]...)
		}
	}
	return b
}

// DecodeTombstone parses the result of [Tombstone.Encode]. Since b has been authenticated, a failure implies a newer
// format and is reported as ErrVersion.
func DecodeTombstone(name pack.Name, b []byte) (*Tombstone, error) {
	x := &Tombstone{Name: name}
	d := field.NewReader(b, report.ErrVersion)
	for _, names := range []*[]pack.Name{&x.Replaces, &x.Names} {
		for range d.Length(len(name)) {
			*names = append(*names, pack.Name(d.Bytes(len(name))))
		}
	}
	return x, d.End()
}

// WriteTombstone stores a tombstone, which marks the named packs and snapshots as removed. It sorts the names in
// place. The last argument lists the older tombstones that the new one replaces.
func (m *Manager) WriteTombstone(ctx context.Context, names, replaces []pack.Name) error {
	slices.SortFunc(names, pack.Name.Compare)
	tombstone := Tombstone{Names: slices.Compact(names), Replaces: replaces}
	name, sealed, err := m.Store.PutDoc(ctx, store.TombstoneDir, tombstone.Encode())
	if err != nil {
		return err
	}

	m.Store.PutCached("tombstones", name, sealed)
	m.Store.MarkRemoved(tombstone.Names)
	return nil
}

// ReadTombstones reads all tombstones and tells the store which packs they remove. If any cannot be opened, it
// returns the rest along with an ErrBadTombstone that identifies one of them.
func (m *Manager) ReadTombstones(ctx context.Context) ([]*Tombstone, error) {
	listed := make(map[pack.Name]upstream.Info)
	err := m.Store.List(ctx, store.TombstoneDir, func(name pack.Name, info upstream.Info) { listed[name] = info })
	if err != nil {
		return nil, err
	}

	m.tombstones.Lock()
	defer m.tombstones.Unlock()

	names := slices.Collect(maps.Keys(listed))
	found, errs := m.loadTombstones(ctx, names)

	var all []*Tombstone
	var unreadable error
	known := make(map[pack.Name]*Tombstone, len(listed))
	for i, name := range names {
		if errors.Is(errs[i], report.ErrNotExist) {
			// A prune has merged it into another tombstone.
			continue
		}
		if errs[i] != nil {
			// Do not let a damaged tombstone mask an ErrVersion.
			if !errors.Is(unreadable, report.ErrVersion) {
				unreadable = fmt.Errorf("%w: %w", ErrBadTombstone, errs[i])
			}
			continue
		}
		known[name] = found[i]

		// Each caller gets a copy, because a prune reads Written without the lock.
		dated := *found[i]
		dated.Written = m.graceStart(name, listed[name])
		all = append(all, &dated)
	}

	m.tombstones.read = known
	for _, kind := range []string{"tombstones", "waited"} {
		m.Store.TrimCache(kind, names)
	}
	return all, unreadable
}

// loadTombstones returns the tombstone or the error for each name, and reads the unknown ones concurrently. The caller holds
// m.tombstones.
func (m *Manager) loadTombstones(ctx context.Context, names []pack.Name) ([]*Tombstone, []error) {
	found := make([]*Tombstone, len(names))
	errs := make([]error, len(names))

	var g errgroup.Group
	g.SetLimit(store.Fetchers)
	for i, name := range names {
		if found[i] = m.tombstones.read[name]; found[i] != nil {
			continue
		}
		g.Go(func() error {
			found[i], errs[i] = m.loadTombstone(ctx, name)
			return nil
		})
	}
	_ = g.Wait() // the errors are in errs
	return found, errs
}

// loadTombstone reads one tombstone, from the cache if possible, and marks its names as removed.
func (m *Manager) loadTombstone(ctx context.Context, name pack.Name) (*Tombstone, error) {
	payload, err := m.Store.CachedDoc(ctx, store.TombstoneDir, name)
	if err != nil {
		return nil, err
	}
	tombstone, err := DecodeTombstone(name, payload)
	if err != nil {
		return nil, store.ReadError(store.TombstoneDir+name.String(), err)
	}

	m.Store.MarkRemoved(tombstone.Names)
	return tombstone, nil
}

// RefreshTombstones refreshes the store's view of which packs and snapshots are marked as deleted. Unlike
// ReadTombstones, it ignores unreadable tombstones.
func (m *Manager) RefreshTombstones(ctx context.Context) error {
	_, err := m.ReadTombstones(ctx)
	if errors.Is(err, ErrBadTombstone) {
		return nil
	}
	return err
}

// graceStart returns when the grace period of a deletion marker (tombstone) began. The marked objects may be deleted
// only after that period. Normally it begins at the marker's upload time.
//
// On a backend with stale listings, deleting within an hour could lose data, so another machine's clock is not trusted.
// There, the period begins when this machine first read the marker. Its two halves are timed separately, so that a jump
// of the local clock can shorten only one.
func (m *Manager) graceStart(name pack.Name, info upstream.Info) time.Time {
	if !m.ListsLate() {
		return info.ModTime
	}

	// The age of a file in the cache measures each half.
	_, inSecondHalf := m.Store.GetCached("waited", name)
	if !inSecondHalf && m.Store.CachedFor("tombstones", name) >= GracePeriod/2 {
		m.Store.PutCached("waited", name, nil)
	}

	// Until the "waited" file exists, the tombstone appears half a period old. It reaches a full period once that
	// file is itself half a period old.
	return time.Now().Add(-GracePeriod/2 - m.Store.CachedFor("waited", name))
}
