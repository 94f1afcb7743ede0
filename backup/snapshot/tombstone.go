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

// DecodeTombstone parses the result of [Tombstone.Encode].
func DecodeTombstone(name pack.Name, b []byte) (*Tombstone, error) {
	x := &Tombstone{Name: name}
	d := field.NewReader(b, report.ErrCorrupt)
	for _, names := range []*[]pack.Name{&x.Replaces, &x.Names} {
		for range d.Length(len(name)) {
			*names = append(*names, pack.Name(d.Bytes(len(name))))
		}
	}
	return x, d.End()
}

// WriteTombstone writes a tombstone of packs and snapshots. replaces are older tombstones, which this one contains.
func (c *Catalog) WriteTombstone(ctx context.Context, names, replaces []pack.Name) error {
	slices.SortFunc(names, pack.Name.Compare)
	x := Tombstone{Names: slices.Compact(names), Replaces: replaces}
	n, sealed, err := c.Store.PutDoc(ctx, store.TombstoneDir, x.Encode())
	if err != nil {
		return err
	}
	c.Store.Keep("tombstones", n, sealed)
	c.Store.MarkRemoved(x.Names)
	return nil
}

// ReadTombstones reads all tombstones. Afterwards, the store knows which packs are valid. If some tombstones do not open, the
// error names one of them, and the readable tombstones are still returned.
func (c *Catalog) ReadTombstones(ctx context.Context) (all []*Tombstone, err error) {
	listed := make(map[pack.Name]upstream.Info)
	if err := c.Store.List(ctx, store.TombstoneDir, func(n pack.Name, i upstream.Info) { listed[n] = i }); err != nil {
		return nil, err
	}
	c.tombstones.Lock()
	defer c.tombstones.Unlock()
	known := make(map[pack.Name]*Tombstone, len(listed))
	for n, i := range listed {
		x := c.tombstones.read[n]
		if x == nil {
			b, rerr := c.Store.CachedDoc(ctx, store.TombstoneDir, n)
			if errors.Is(rerr, report.ErrNotExist) { // a prune replaced it by another one
				continue
			}
			if rerr == nil {
				x, rerr = DecodeTombstone(n, b)
			}
			if rerr != nil {
				err = fmt.Errorf("%w: %w", ErrBadTombstone, rerr)
				continue
			}
			c.Store.MarkRemoved(x.Names)
		}
		x.Written = c.writeTime(n, i)
		known[n] = x
		all = append(all, x)
	}
	c.tombstones.read = known
	for _, kind := range []string{"tombstones", "waited"} {
		c.Store.KeepOnly(kind, slices.Collect(maps.Keys(listed)))
	}
	return all, err
}

// NoteTombstones is like ReadTombstones, for callers that can continue if a tombstone does not open.
func (c *Catalog) NoteTombstones(ctx context.Context) error {
	if _, err := c.ReadTombstones(ctx); !errors.Is(err, ErrBadTombstone) {
		return err
	}
	return nil
}

// writeTime returns when the waiting period of a tombstone begins. Usually, this is when the backend received it.
//
// If the backend lists late, data is lost unless at least an hour passes, and ModTime comes from the clock of another
// machine. So this machine waits twice for half the period, beginning when it first reads the tombstone. A clock that
// jumps can shorten only one half.
func (c *Catalog) writeTime(n pack.Name, i upstream.Info) time.Time {
	if !c.Store.Backend().ListsLate() {
		return i.ModTime
	}
	if _, waited := c.Store.Kept("waited", n); !waited && c.Store.KeptFor("tombstones", n) >= Waiting/2 {
		c.Store.Keep("waited", n, nil)
	}
	return time.Now().Add(-Waiting/2 - c.Store.KeptFor("waited", n))
}

// ErrBadTombstone means that a tombstone cannot be read, so it is unknown which packs are valid.
var ErrBadTombstone = errors.New("a tombstone cannot be opened")
