package snapshot

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"coffer/backup/field"
	"coffer/backup/pack"
	"coffer/backup/store"
	"coffer/upstream"
)

// Waiting is how long a removed pack stays before a prune deletes it. Younger packs are not removed.
const Waiting = 24 * time.Hour

// Removal names packs and snapshots that count as deleted, even if the storage still has them. A removal is never
// revoked.
type Removal struct {
	Name     pack.Name
	Written  time.Time   // see [Catalog.writeTime]
	Replaces []pack.Name // removals that this one contains and replaces
	Names    []pack.Name // sorted
}

// Encode returns two lists. Each is a uvarint count, then the names.
func (x *Removal) Encode() []byte {
	var b []byte
	for _, names := range [][]pack.Name{x.Replaces, x.Names} {
		b = binary.AppendUvarint(b, uint64(len(names)))
		for _, n := range names {
			b = append(b, n[:]...)
		}
	}
	return b
}

// DecodeRemoval parses the result of [Removal.Encode].
func DecodeRemoval(name pack.Name, b []byte) (*Removal, error) {
	x := &Removal{Name: name}
	d := field.NewReader(b, store.ErrCorrupt)
	for _, names := range []*[]pack.Name{&x.Replaces, &x.Names} {
		for range d.Length(len(name)) {
			*names = append(*names, pack.Name(d.Bytes(len(name))))
		}
	}
	return x, d.End()
}

// Remove writes a removal of packs and snapshots. replaces are older removals, which this one contains.
func (c *Catalog) Remove(ctx context.Context, names, replaces []pack.Name) error {
	slices.SortFunc(names, pack.Name.Compare)
	x := Removal{Names: slices.Compact(names), Replaces: replaces}
	n, sealed, err := c.Store.PutDoc(ctx, store.RemovalDir, x.Encode())
	if err != nil {
		return err
	}
	c.Store.Keep("removals", n, sealed)
	c.Store.Remove(x.Names)
	return nil
}

// ReadRemovals reads all removals. Afterwards, the store knows which packs are valid. If some removals do not open, the
// error names one of them, and the readable removals are still returned.
func (c *Catalog) ReadRemovals(ctx context.Context) (all []*Removal, err error) {
	listed := make(map[pack.Name]upstream.Info)
	if err := c.Store.List(ctx, store.RemovalDir, func(n pack.Name, i upstream.Info) { listed[n] = i }); err != nil {
		return nil, err
	}
	c.removals.Lock()
	defer c.removals.Unlock()
	known := make(map[pack.Name]*Removal, len(listed))
	for n, i := range listed {
		x := c.removals.read[n]
		if x == nil {
			b, rerr := c.Store.CachedDoc(ctx, store.RemovalDir, n)
			if errors.Is(rerr, store.ErrNotExist) { // a prune replaced it by another one
				continue
			}
			if rerr == nil {
				x, rerr = DecodeRemoval(n, b)
			}
			if rerr != nil {
				err = fmt.Errorf("%w: %w", ErrBadRemoval, rerr)
				continue
			}
			c.Store.Remove(x.Names)
		}
		x.Written = c.writeTime(n, i)
		known[n] = x
		all = append(all, x)
	}
	c.removals.read = known
	for _, kind := range []string{"removals", "waited"} {
		c.Store.KeepOnly(kind, slices.Collect(maps.Keys(listed)))
	}
	return all, err
}

// NoteRemovals is like ReadRemovals, for callers that can continue if a removal does not open.
func (c *Catalog) NoteRemovals(ctx context.Context) error {
	if _, err := c.ReadRemovals(ctx); !errors.Is(err, ErrBadRemoval) {
		return err
	}
	return nil
}

// writeTime returns when the waiting period of a removal begins. Usually, this is when the storage received it.
//
// If the storage lists late, data is lost unless at least an hour passes, and ModTime comes from the clock of another
// machine. So this machine waits twice for half the period, beginning when it first reads the removal. A clock that
// jumps can shorten only one half.
func (c *Catalog) writeTime(n pack.Name, i upstream.Info) time.Time {
	if !c.Store.Bucket().ListsLate() {
		return i.ModTime
	}
	if _, waited := c.Store.Kept("waited", n); !waited && c.Store.KeptFor("removals", n) >= Waiting/2 {
		c.Store.Keep("waited", n, nil)
	}
	return time.Now().Add(-Waiting/2 - c.Store.KeptFor("waited", n))
}

// ErrBadRemoval means that a removal cannot be read, so it is unknown which packs are valid.
var ErrBadRemoval = errors.New("a removal cannot be opened")
