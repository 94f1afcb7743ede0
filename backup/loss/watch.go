package loss

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// Options tell a [Watch] about the machine. The zero value judges each backup by the previous one in its repository.
type Options struct {
	Cache  *Cache
	Off    bool // notice nothing, for example because the source is no folder on a disk
	Accept bool // the user accepts all losses so far
	Often  bool // the source often loses files: notice only the loss of half of it, and garbled or absent files

	// Repos returns the other repositories of the machine. The Watch takes their snapshots from the cache.
	Repos func() []*snapshot.Catalog

	// OnDisk calls visit for the files that the next backups of all sources would save, until ctx is done. The calls
	// may be concurrent.
	OnDisk func(ctx context.Context, visit func(*tree.Entry))

	// Hidden reports whether the files that the directory dir has lost are out of reach, and not deleted. old is its
	// entry in a backup that began at the time since. Hidden may be nil.
	Hidden func(dir string, old *tree.Entry, since time.Time) bool

	// LeftOut and MountsMayGo are as in [Query].
	LeftOut     func(name string) bool
	MountsMayGo bool
}

// Watch judges the snapshots of one run of a backup. Only [Watch.Scanned] is safe for concurrent use.
type Watch struct {
	options   Options
	repo      *snapshot.Catalog
	publisher *snapshot.Publisher
	others    func() []*snapshot.Catalog
	cached    func(chunk.ID) []byte // the directories of the scan

	scanned differences
}

// NewWatch returns a Watch for a run in the repository repo.
func NewWatch(repo *snapshot.Catalog, run *snapshot.Publisher, o Options) *Watch {
	if o.Cache == nil {
		o.Cache = new(Cache)
	}
	if o.Repos == nil {
		o.Repos = func() []*snapshot.Catalog { return nil }
	}
	return &Watch{options: o, repo: repo, publisher: run, others: sync.OnceValue(o.Repos)}
}

// Scanned shows the Watch a directory that the scan has found changed. This is optional, but makes a judgment faster.
func (w *Watch) Scanned(old, fresh tree.Listing) {
	if !w.options.Off {
		w.scanned.add(old, fresh)
	}
}

// node reads a node of a directory of any backup. The id of a node depends only on its content and the key, so it does
// not matter which repository has it. Requests are the last resort.
func (w *Watch) node(ctx context.Context, id chunk.ID) ([]byte, error) {
	st := w.repo.Store
	if node := w.cached(id); node != nil {
		return node, nil
	}
	if node := st.CachedNode(id); node != nil {
		return node, nil
	}
	for _, other := range w.others() {
		if node := other.Store.CachedNode(id); node != nil {
			return node, nil
		}
	}

	// The repositories of other keys at this target answer, too. Other targets are never asked, because they may hang.
	for _, other := range w.others() {
		if st.Has(id, nil) || other.Store.Target() != st.Target() {
			continue
		}
		if node, err := other.Store.NodeData(ctx, id); err == nil {
			return node, nil
		}
	}
	return st.NodeData(ctx, id)
}

// sides returns a Side for each snapshot in all that has saved a folder and belongs to one of sources. It skips imports
// from other programs. st is the repository of all.
func (w *Watch) sides(st *store.Store, all []*snapshot.Snapshot, sources []string) (sides []Side) {
	key := KeyOf(st)
	for _, s := range all {
		// An import from another program is not comparable, because that program had other rules for leaving files out.
		imported := s.Origin != "" && !strings.HasPrefix(s.Origin, snapshot.CofferOrigin)
		if slices.Contains(sources, s.Source) && !s.Single && !imported {
			sides = append(sides, Side{Snapshot: s, Key: key, Node: w.node})
		}
	}
	return sides
}

// here returns this machine's backups of some sources in this repository, oldest first.
func (w *Watch) here(sources ...string) []Side {
	all := w.sides(w.repo.Store, w.repo.Own(w.publisher.All), sources)
	sortSides(all)
	return all
}

// everywhere is like here, but adds the backups in the other repositories. It takes these from the cache, and makes no
// request.
func (w *Watch) everywhere(ctx context.Context, sources ...string) []Side {
	all := w.here(sources...)
	for _, other := range w.others() {
		all = append(all, w.sides(other.Store, other.Past(other.Remembered(ctx)), sources)...)
	}
	sortSides(all)
	return all
}

// Begin finds the backup with which s is compared. cached returns the nodes that the scan knows, or nil. Call
// [Judgment.Judge] before s is published, and [Judgment.Commit] afterwards.
func (w *Watch) Begin(ctx context.Context, s *snapshot.Snapshot, cached func(chunk.ID) []byte) *Judgment {
	w.cached = cached
	w.publisher.Stamp(s)
	j := &Judgment{watch: w, now: Side{Snapshot: s, Key: KeyOf(w.repo.Store), Node: w.node}}
	if j.disabled() {
		return j
	}

	j.here = w.here(s.Source)
	j.state, _ = w.options.Cache.load(s.History, s.Source)

	// The cached state sums up the other targets. Their snapshots are needed only until a backup has written it.
	j.known = j.here
	if j.state.Last == nil {
		j.known = w.everywhere(ctx, s.Source)
	}
	j.state.absorb(snapshots(j.known))
	j.state.Ahead = s.Order().Sub(s.Time)

	j.previous = j.lastComplete(j.known)

	// The state may know a later backup at another target.
	last := j.state.Last.snapshot(s.History)
	if last != nil && (j.previous.Snapshot == nil || last.Order().After(j.previous.Order())) {
		j.previous = Side{Snapshot: last, Key: j.state.Last.Key, Node: w.node}
	}

	// A loss should begin at a backup in this repository, so that this target alone can undo it.
	twin := j.lastComplete(j.here)
	if twin.Snapshot != nil && twin.sameFiles(j.previous) {
		j.previous = twin
	}
	return j
}

func snapshots(sides []Side) []*snapshot.Snapshot {
	all := make([]*snapshot.Snapshot, len(sides))
	for i, s := range sides {
		all[i] = s.Snapshot
	}
	return all
}
