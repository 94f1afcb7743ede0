package snapshot

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"coffer/backup/internal/field"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/upstream"
)

// Waiting is how long a removed pack stays before a prune deletes it. Younger packs are not removed.
const Waiting = 24 * time.Hour

// ErrBadTombstone means that a tombstone cannot be read, so it is unknown which packs are valid.
var ErrBadTombstone = errors.New("a tombstone cannot be opened")

// Tombstone names packs and snapshots that count as deleted, even if the backend still has them. A tombstone is never
// revoked.
type Tombstone struct {
	Name     pack.Name
	Written  time.Time   // see [Catalog.writeTime]
	Replaces []pack.Name // tombstones that this one contains and replaces
	Names    []pack.Name // sorted
}

// Encode returns two lists. Each is a uvarint count, then the names.
func (x *Tombstone) Encode() []byte {
	var b []byte
	for _, names := range [][]pack.Name{x.Replaces, x.Names} {
		b = binary.AppendUvarint(b, uint64(len(names)))
		for _, n := range names {
			b = append(b, n[:]...)
		}
	}
	return b
}

// DecodeTombstone parses the result of [Tombstone.Encode]. b is authentic, so each error is ErrVersion.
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

// WriteTombstone stores a tombstone that names packs and snapshots. It sorts names. replaces are older tombstones,
// whose names the new tombstone contains.
func (c *Catalog) WriteTombstone(ctx context.Context, names, replaces []pack.Name) error {
	slices.SortFunc(names, pack.Name.Compare)
	tombstone := Tombstone{Names: slices.Compact(names), Replaces: replaces}
	name, sealed, err := c.Store.PutDoc(ctx, store.TombstoneDir, tombstone.Encode())
	if err != nil {
		return err
	}

	c.Store.PutCached("tombstones", name, sealed)
	c.Store.MarkRemoved(tombstone.Names)
	return nil
}

// ReadTombstones reads all tombstones. Afterwards, the store knows which packs are valid. If some tombstones do not
// open, the error is ErrBadTombstone and names one of them. The readable tombstones are still returned.
func (c *Catalog) ReadTombstones(ctx context.Context) ([]*Tombstone, error) {
	listed := make(map[pack.Name]upstream.Info)
	err := c.Store.List(ctx, store.TombstoneDir, func(name pack.Name, info upstream.Info) { listed[name] = info })
	if err != nil {
		return nil, err
	}

	c.tombstones.Lock()
	defer c.tombstones.Unlock()

	var all []*Tombstone
	var unreadable error
	known := make(map[pack.Name]*Tombstone, len(listed))
	for name, info := range listed {
		tombstone := c.tombstones.read[name]
		if tombstone == nil {
			tombstone, err = c.loadTombstone(ctx, name)
			if errors.Is(err, report.ErrNotExist) {
				// A prune has replaced it by another tombstone.
				continue
			}
			if err != nil {
				// A damaged tombstone must not hide a newer one.
				if !errors.Is(unreadable, report.ErrVersion) {
					unreadable = fmt.Errorf("%w: %w", ErrBadTombstone, err)
				}
				continue
			}
		}
		known[name] = tombstone

		// Each caller gets a copy, because a prune reads Written without the lock.
		dated := *tombstone
		dated.Written = c.writeTime(name, info)
		all = append(all, &dated)
	}

	c.tombstones.read = known
	for _, kind := range []string{"tombstones", "waited"} {
		c.Store.TrimCache(kind, slices.Collect(maps.Keys(listed)))
	}
	return all, unreadable
}

// loadTombstone reads one tombstone, from the cache if possible, and marks its names as removed.
func (c *Catalog) loadTombstone(ctx context.Context, name pack.Name) (*Tombstone, error) {
	payload, err := c.Store.CachedDoc(ctx, store.TombstoneDir, name)
	if err != nil {
		return nil, err
	}
	tombstone, err := DecodeTombstone(name, payload)
	if err != nil {
		return nil, store.Damaged(store.TombstoneDir+name.String(), err)
	}

	c.Store.MarkRemoved(tombstone.Names)
	return tombstone, nil
}

// NoteTombstones is like ReadTombstones, for callers that can continue if a tombstone does not open.
func (c *Catalog) NoteTombstones(ctx context.Context) error {
	_, err := c.ReadTombstones(ctx)
	if errors.Is(err, ErrBadTombstone) {
		return nil
	}
	return err
}

// writeTime returns when the waiting period of a tombstone begins. Usually, this is when the backend received it.
//
// If the backend lists late, data is lost unless at least an hour passes, and ModTime comes from the clock of another
// machine. So this machine waits twice for half the period, beginning when it first reads the tombstone. A clock that
// jumps can shorten only one half.
func (c *Catalog) writeTime(name pack.Name, info upstream.Info) time.Time {
	if !c.Store.Backend().ListsLate() {
		return info.ModTime
	}

	// The age of a file in the cache measures each half.
	_, inSecondHalf := c.Store.GetCached("waited", name)
	if !inSecondHalf && c.Store.CachedFor("tombstones", name) >= Waiting/2 {
		c.Store.PutCached("waited", name, nil)
	}

	// In the first half, the file "waited" does not exist, so the tombstone seems to be half a period old. It seems to
	// be a whole period old when this file has reached the age of half a period.
	return time.Now().Add(-Waiting/2 - c.Store.CachedFor("waited", name))
}
