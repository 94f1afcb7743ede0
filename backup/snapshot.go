package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/backup/chunk"
	"coffer/backup/pack"
	"coffer/backup/store"
	"coffer/backup/tree"
	"coffer/internal/human"
	"coffer/upstream"
)

// snapshotDoc is a Snapshot as it is stored. Paths are byte strings, because they need not be UTF-8.
type snapshotDoc struct {
	Version int               `cbor:"1,keyasint"`
	Time    time.Time         `cbor:"2,keyasint"`
	End     time.Time         `cbor:"3,keyasint"`
	Host    string            `cbor:"4,keyasint"`
	User    string            `cbor:"5,keyasint"`
	Source  string            `cbor:"6,keyasint"`
	Paths   [][]byte          `cbor:"7,keyasint"`
	Tags    []string          `cbor:"8,keyasint,omitempty"`
	Root    []byte            `cbor:"9,keyasint"` // a leaf with one entry
	Parent  []byte            `cbor:"10,keyasint,omitempty"`
	Program string            `cbor:"11,keyasint"`
	Stats   []int64           `cbor:"12,keyasint"`
	Partial bool              `cbor:"13,keyasint,omitempty"`
	Users   map[uint32]string `cbor:"14,keyasint,omitempty"`
	Groups  map[uint32]string `cbor:"15,keyasint,omitempty"`
	History [16]byte          `cbor:"16,keyasint"`
	First   []byte            `cbor:"17,keyasint,omitempty"` // name of the first version; only in later versions
	Changes uint64            `cbor:"18,keyasint,omitempty"` // number of earlier versions
	Origin  string            `cbor:"19,keyasint,omitempty"`
	Itself  bool              `cbor:"20,keyasint,omitempty"` // see Snapshot.itself

	Incomplete bool       `cbor:"21,keyasint,omitempty"`
	Beside     []chunk.ID `cbor:"22,keyasint,omitempty"` // chunks of half-read files
	Replaces   [][16]byte `cbor:"23,keyasint,omitempty"` // checkpoints that are not needed any more
	Settings   []byte     `cbor:"24,keyasint,omitempty"`
	Unrecorded bool       `cbor:"25,keyasint,omitempty"` // see Snapshot
	Later      int64      `cbor:"26,keyasint,omitempty"` // see Snapshot.order
	Earlier    []pastline `cbor:"27,keyasint,omitempty"` // see Snapshot
	Zone       int        `cbor:"28,keyasint,omitempty"` // offset of Time from UTC, in seconds
}

const snapshotVersion = 1

// statFields lists the numbers in the order in which they are stored; new ones are
// added at the end.
func statFields(s *Statistics) []*int64 {
	return []*int64{&s.Files, &s.Dirs, &s.Others, &s.Bytes, &s.New, &s.Changed, &s.Unchanged,
		&s.Read, &s.Added, &s.Uploaded, &s.Packs}
}

func (s *Snapshot) encode() ([]byte, error) {
	d := snapshotDoc{Version: snapshotVersion, Time: s.Time.UTC(), End: s.End.UTC(), Host: utf8(s.Host), User: utf8(s.User),
		Source: utf8(s.Source), Tags: s.Tags, Root: tree.One(&s.root), Program: s.Program, Partial: s.Partial,
		Users: s.users, Groups: s.groups, History: s.history, Origin: utf8(s.Origin), Itself: s.itself, Changes: s.generation,
		Incomplete: s.Incomplete, Beside: s.beside, Replaces: s.replaces, Settings: s.Settings,
		Unrecorded: s.unrecorded, Later: int64(s.later), Earlier: s.earlier}
	_, d.Zone = s.Time.Zone()
	if s.generation > 0 {
		d.First = s.first[:]
	}
	for _, p := range s.Paths {
		d.Paths = append(d.Paths, []byte(p))
	}
	if n, err := pack.ParseName(s.Parent); err == nil {
		d.Parent = n[:]
	}
	for _, f := range statFields(&s.Stats) {
		d.Stats = append(d.Stats, *f)
	}
	b, err := store.Encoding.Marshal(&d)
	if err != nil {
		return nil, fmt.Errorf("encoding a snapshot: %w", err)
	}
	return b, nil
}

func decodeSnapshot(n pack.Name, b []byte) (*Snapshot, error) {
	var d snapshotDoc
	if err := store.Decoding.Unmarshal(b, &d); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if d.Version != snapshotVersion {
		return nil, fmt.Errorf("snapshot version %d: %w", d.Version, ErrVersion)
	}
	top, _, err := tree.Decode(d.Root)
	if err != nil || len(top) != 1 || top[0].Type != tree.Dir {
		return nil, fmt.Errorf("root of snapshot: %w (%v)", ErrCorrupt, err)
	}
	s := &Snapshot{ID: n.String(), name: n, Time: d.Time.In(time.FixedZone("", d.Zone%(24*3600))), End: d.End,
		Host: d.Host, User: d.User, Source: d.Source, Tags: d.Tags,
		Program: d.Program, Partial: d.Partial, root: top[0], users: d.Users, groups: d.Groups,
		History: pack.Name(d.History).String(), history: d.History, first: n, Origin: d.Origin, itself: d.Itself,
		Incomplete: d.Incomplete, beside: d.Beside, replaces: d.Replaces, Settings: d.Settings,
		unrecorded: d.Unrecorded, later: time.Duration(d.Later), earlier: d.Earlier}
	if len(d.First) == len(n) {
		s.first, s.generation = pack.Name(d.First), d.Changes
	}
	for _, p := range d.Paths {
		s.Paths = append(s.Paths, string(p))
	}
	if len(d.Parent) == len(n) {
		s.Parent = pack.Name(d.Parent).String()
	}
	for i, f := range statFields(&s.Stats) {
		if i < len(d.Stats) {
			*f = d.Stats[i]
		}
	}
	return s, nil
}

// order returns the time by which s is sorted. It grows with each backup of a machine, whatever its clock says.
func (s *Snapshot) order() time.Time { return s.Time.Add(s.later) }

// OldestFirst compares snapshots. Those of one machine are in the order in which it began them, also across targets.
func OldestFirst(a, b *Snapshot) int {
	return cmp.Or(a.order().Compare(b.order()), cmp.Compare(a.ID, b.ID))
}

// Snapshots returns all snapshots, oldest first.
//
// If a snapshot cannot be read, the error is ErrBadSnapshot. If one is missing that this machine has seen, the error is
// ErrRollback. In both cases, the other snapshots are returned, too.
func (r *Repo) Snapshots(ctx context.Context) ([]*Snapshot, error) {
	l, err := r.list(ctx)
	if err != nil {
		return nil, err
	}
	return shown(l.counted), l.problem()
}

// Rewind is like [Repo.Snapshots], but ignores the snapshots that the storage received after t. It includes forgotten
// backups that still exist, because a thief may have forgotten them. A zero t changes nothing.
func (r *Repo) Rewind(ctx context.Context, t time.Time) ([]*Snapshot, error) {
	if t.IsZero() {
		return r.Snapshots(ctx)
	}
	l, forgotten, err := r.listAll(ctx)
	if err != nil {
		return nil, err
	}
	forgotten = slices.DeleteFunc(forgotten, func(s *Snapshot) bool { return s.Incomplete })
	return shown(slices.DeleteFunc(append(l.counted, forgotten...), func(s *Snapshot) bool { return !s.storedBy(t) })), l.problem()
}

// Remembered returns the snapshots that this machine has seen, oldest first. It reads them from the cache and makes no
// request.
func (r *Repo) Remembered(ctx context.Context) (all []*Snapshot) {
	ctx, cancel := context.WithCancel(ctx)
	cancel() // so that a snapshot outside the cache is not fetched
	for _, n := range r.st.KeptNames("removals") {
		if b, err := r.st.CachedDoc(ctx, store.RemovalDir, n); err == nil {
			if x, err := decodeRemoval(n, b); err == nil {
				r.st.Remove(x.names)
			}
		}
	}
	for _, n := range r.st.KeptNames("snapshots") {
		if s, err := r.snapshot(ctx, n); err == nil && !r.st.Removed(n) {
			all = append(all, s)
		}
	}
	return shown(all)
}

// listing contains the snapshots of a target, by their state.
type listing struct {
	counted   []*Snapshot // no removal names them
	removed   []pack.Name // still there, but a removal names them
	damaged   []badObject // snapshots that cannot be decrypted or parsed
	missing   []seenObject
	stored    map[pack.Name]time.Time // when the storage received each listed snapshot
	unchecked error                   // not nil: a removal cannot be read, so it is unknown which snapshots count
}

// badObject is an object that does not open, and why.
type badObject struct {
	name pack.Name
	err  error
}

// problem returns an error if the listing is not complete.
func (l *listing) problem() error {
	err := l.unchecked
	if len(l.missing) > 0 {
		oldest := slices.MinFunc(l.missing, func(a, b seenObject) int { return cmp.Compare(a.Time, b.Time) })
		err = also(fmt.Errorf("%w: it lacks %s, the oldest from %s", ErrRollback, human.Count(len(l.missing), "backup"), human.When(time.Unix(oldest.Time, 0), time.Now())), err)
	}
	if len(l.damaged) > 0 {
		err = also(fmt.Errorf("%w: %w", ErrBadSnapshot, l.damaged[0].err), err)
	}
	return err
}

// also joins two errors. The second may be nil.
func also(err, second error) error {
	if second == nil {
		return err
	}
	return fmt.Errorf("%w; %w", err, second)
}

// list reads all snapshots, and finds those that this machine has seen and that are missing now.
func (r *Repo) list(ctx context.Context) (*listing, error) {
	l := &listing{stored: make(map[pack.Name]time.Time)}
	if _, l.unchecked = r.readRemovals(ctx); l.unchecked != nil && !errors.Is(l.unchecked, errBadRemoval) {
		return nil, l.unchecked
	}
	var counting []pack.Name
	if err := r.st.List(ctx, store.SnapshotDir, func(n pack.Name, i upstream.Info) {
		if l.stored[n] = i.ModTime; r.st.Removed(n) {
			l.removed = append(l.removed, n)
		} else {
			counting = append(counting, n)
		}
	}); err != nil {
		return nil, err
	}
	r.st.KeepOnly("snapshots", slices.Concat(counting, l.removed))
	if err := r.readSnapshots(ctx, l, counting); err != nil {
		return nil, err
	}
	if err := r.findMissing(ctx, l); err != nil {
		return nil, err
	}
	r.memory.saw(l.counted, l.missing, r.st.Removed)
	return l, nil
}

// listAll is like list, and also reads the forgotten snapshots that still exist.
func (r *Repo) listAll(ctx context.Context) (l *listing, forgotten []*Snapshot, err error) {
	if l, err = r.list(ctx); err != nil {
		return nil, nil, err
	}
	gone := &listing{stored: l.stored}
	err = r.readSnapshots(ctx, gone, l.removed)
	return l, gone.counted, err
}

// readSnapshots reads snapshots and adds them to l.counted, or to l.damaged if they do not open.
func (r *Repo) readSnapshots(ctx context.Context, l *listing, names []pack.Name) error {
	found, errs := make([]*Snapshot, len(names)), make([]error, len(names))
	var g errgroup.Group
	g.SetLimit(store.Fetchers)
	for i, n := range names {
		g.Go(func() error {
			found[i], errs[i] = r.snapshot(ctx, n)
			return ctx.Err()
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for i, err := range errs {
		switch {
		case err == nil:
			found[i].stored = l.stored[names[i]]
			l.counted = append(l.counted, found[i])
		case errors.Is(err, ErrNotExist): // deleted since it was listed
		case errors.Is(err, ErrCorrupt), errors.Is(err, ErrVersion):
			l.damaged = append(l.damaged, badObject{names[i], err})
		default:
			return err
		}
	}
	return nil
}

// findMissing looks for snapshots that this machine has seen, but that the storage did not list. Another machine may
// have removed them just now. If not, findMissing requests each by its name, because the list may be late.
func (r *Repo) findMissing(ctx context.Context, l *listing) error {
	r.memory.view(func(m *machineState) {
		for _, o := range m.Seen {
			if _, listed := l.stored[o.Name]; !listed && !r.st.Removed(o.Name) {
				l.missing = append(l.missing, o)
			}
		}
	})
	if len(l.missing) == 0 {
		return nil
	}
	if _, err := r.readRemovals(ctx); err != nil && !errors.Is(err, errBadRemoval) {
		return err
	}
	var names []pack.Name
	for _, o := range l.missing {
		if !r.st.Removed(o.Name) {
			names = append(names, o.Name)
		}
	}
	listed := len(l.counted)
	err := r.readSnapshots(ctx, l, names)
	l.missing = slices.DeleteFunc(l.missing, func(o seenObject) bool {
		return r.st.Removed(o.Name) || slices.ContainsFunc(l.counted[listed:], func(s *Snapshot) bool { return s.name == o.Name })
	})
	return err
}

// snapshot reads one snapshot, from the cache if possible.
func (r *Repo) snapshot(ctx context.Context, n pack.Name) (*Snapshot, error) {
	plain, err := r.st.CachedDoc(ctx, store.SnapshotDir, n)
	if err != nil {
		return nil, err
	}
	s, err := decodeSnapshot(n, plain)
	if err != nil {
		return nil, store.Damaged(store.SnapshotDir+n.String(), err)
	}
	return s, nil
}

// Find returns the snapshot whose ID begins with id. If id is "latest" or empty, it returns the newest complete
// snapshot of a source, or of any source if source is empty. If snapshots are missing, a newer one may have existed.
// Then Find also returns an ErrRollback.
func (r *Repo) Find(ctx context.Context, id, source string) (*Snapshot, error) {
	all, err := r.Snapshots(ctx)
	all = slices.DeleteFunc(all, func(s *Snapshot) bool { return source != "" && s.Source != source })
	if (id == "latest" || id == "") && len(all) > 0 {
		if !errors.Is(err, ErrRollback) {
			err = nil
		}
		for _, s := range slices.Backward(all) {
			if !s.Incomplete {
				return s, err
			}
		}
		return all[len(all)-1], err
	}
	found, none := byID(all, id)
	if none != nil {
		return nil, cmp.Or(err, none)
	}
	return found[0], nil
}
