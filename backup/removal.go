package backup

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

// removal names packs and snapshots that count as deleted, even if the storage still has them. A removal is never
// revoked.
type removal struct {
	name     pack.Name
	written  time.Time   // see [Repo.writeTime]
	replaces []pack.Name // removals that this one contains and replaces
	names    []pack.Name // sorted
}

// encode returns two lists. Each is a uvarint count, then the names.
func (x *removal) encode() []byte {
	var b []byte
	for _, names := range [][]pack.Name{x.replaces, x.names} {
		b = binary.AppendUvarint(b, uint64(len(names)))
		for _, n := range names {
			b = append(b, n[:]...)
		}
	}
	return b
}

func decodeRemoval(name pack.Name, b []byte) (*removal, error) {
	x := &removal{name: name}
	d := field.NewReader(b, ErrCorrupt)
	for _, names := range []*[]pack.Name{&x.replaces, &x.names} {
		for range d.Length(len(name)) {
			*names = append(*names, pack.Name(d.Bytes(len(name))))
		}
	}
	return x, d.End()
}

// remove writes a removal of packs and snapshots. replaces are older removals, which this one contains.
func (r *Repo) remove(ctx context.Context, names, replaces []pack.Name) error {
	slices.SortFunc(names, pack.Name.Compare)
	x := removal{names: slices.Compact(names), replaces: replaces}
	if _, _, err := r.st.PutDoc(ctx, store.RemovalDir, x.encode()); err != nil {
		return err
	}
	r.st.Remove(x.names)
	return nil
}

// readRemovals reads all removals. Afterwards, the store knows which packs are valid. If some removals do not open, the
// error names one of them, and the readable removals are still returned.
func (r *Repo) readRemovals(ctx context.Context) (all []*removal, err error) {
	listed := make(map[pack.Name]upstream.Info)
	if err := r.st.List(ctx, store.RemovalDir, func(n pack.Name, i upstream.Info) { listed[n] = i }); err != nil {
		return nil, err
	}
	r.removals.Lock()
	defer r.removals.Unlock()
	known := make(map[pack.Name]*removal, len(listed))
	for n, i := range listed {
		x := r.removals.read[n]
		if x == nil {
			b, rerr := r.st.CachedDoc(ctx, store.RemovalDir, n)
			if errors.Is(rerr, ErrNotExist) { // a prune replaced it by another one
				continue
			}
			if rerr == nil {
				x, rerr = decodeRemoval(n, b)
			}
			if rerr != nil {
				err = fmt.Errorf("%w: %w", errBadRemoval, rerr)
				continue
			}
			r.st.Remove(x.names)
		}
		x.written = r.writeTime(n, i)
		known[n] = x
		all = append(all, x)
	}
	r.removals.read = known
	for _, kind := range []string{"removals", "waited"} {
		r.st.KeepOnly(kind, slices.Collect(maps.Keys(listed)))
	}
	return all, err
}

// writeTime returns when the waiting period of a removal begins. Usually, this is when the storage received it.
//
// If the storage lists late, data is lost unless at least an hour passes, and ModTime comes from the clock of another
// machine. So this machine waits twice for half the period, beginning when it first reads the removal. A clock that
// jumps can shorten only one half.
func (r *Repo) writeTime(n pack.Name, i upstream.Info) time.Time {
	if !r.bucket.ListsLate() {
		return i.ModTime
	}
	if _, waited := r.st.Kept("waited", n); !waited && r.st.KeptFor("removals", n) >= waiting/2 {
		r.st.Keep("waited", n, nil)
	}
	return time.Now().Add(-waiting/2 - r.st.KeptFor("waited", n))
}

// errBadRemoval means that a removal cannot be read, so it is unknown which packs are valid.
var errBadRemoval = errors.New("a removal cannot be opened")
