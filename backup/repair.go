package backup

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"coffer/backup/pack"
	"coffer/backup/report"
	"coffer/backup/store"
)

// RepairOptions say how thorough a repair is.
type RepairOptions struct {
	ReadData bool    // read all data; otherwise, only packs that are missing or have a wrong length are found
	Others   []*Repo // other targets of the same backup key, which may have copies of damaged data
	GiveUp   bool    // delete unreadable snapshots and removals, and lost files in other snapshots; no prune may run meanwhile
	Progress func(Progress)
}

// RepairReport says what a repair did.
type RepairReport struct {
	Indexes []string    `json:"indexes"` // damaged index objects that were replaced
	Packs   int         `json:"packs"`   // packs that were missing in the index, and were added from their footers
	Lost    []Problem   `json:"lost"`    // unreadable objects of which no copy was found
	Again   []string    `json:"again"`   // damaged or missing packs, which were removed
	Cached  []string    `json:"cached"`  // damaged snapshots and removals that were replaced from the cache
	Healed  int         `json:"healed"`  // chunks of damaged packs that were found elsewhere
	Chunks  int         `json:"chunks"`  // lost chunks; the next backup stores those that its source still has
	GivenUp []*Snapshot `json:"givenUp"` // copies of snapshots, without the lost files
}

// Repair replaces damaged data if it finds a copy: in other packs, in the undamaged parts of damaged packs, at other
// targets or in the cache of this machine.
func (r *Repo) Repair(ctx context.Context, o RepairOptions) (rep RepairReport, err error) {
	for _, step := range []func(context.Context, *RepairOptions, *RepairReport) error{
		r.repairDocuments, r.repairIndex, r.repairPacks, r.repairChunks,
	} {
		if err := step(ctx, &o, &rep); err != nil {
			return rep, fmt.Errorf("repairing: %w", err)
		}
	}
	return rep, nil
}

// repairDocuments replaces damaged removals and snapshots by the copies in the cache.
func (r *Repo) repairDocuments(ctx context.Context, o *RepairOptions, rep *RepairReport) error {
	if _, err := r.readRemovals(ctx); err != nil && !errors.Is(err, errBadRemoval) {
		return err
	}
	for _, dir := range []string{store.RemovalDir, store.SnapshotDir} {
		names, err := r.st.ListNames(ctx, dir)
		if err != nil {
			return err
		}
		names = slices.DeleteFunc(names, r.st.Removed)
		for _, n := range names {
			name := dir + n.String()
			_, _, err := r.st.GetDoc(ctx, name)
			if err == nil || errors.Is(err, ErrNotExist) {
				continue
			}
			if !errors.Is(err, ErrCorrupt) && !errors.Is(err, ErrVersion) { // damage can change the version
				return err
			}
			sealed, kept := r.st.Kept(path.Base(dir), n)
			if _, oerr := r.st.OpenDoc(name, sealed); kept && oerr == nil {
				if err := r.st.PutSealed(ctx, name, sealed); err != nil {
					return err
				}
				rep.Cached = append(rep.Cached, name)
			} else if o.GiveUp && errors.Is(err, ErrCorrupt) {
				if dir == store.RemovalDir {
					err = r.dropRemoval(ctx, n)
				} else { // a prune stops at an unreadable snapshot
					err = r.forget(ctx, &Snapshot{name: n})
				}
				if err != nil {
					return err
				}
			} else {
				rep.Lost = append(rep.Lost, Problem{Object: name, Err: err.Error()})
			}
		}
	}
	return nil
}

// repairIndex writes an index object for the packs that no readable index object describes.
func (r *Repo) repairIndex(ctx context.Context, _ *RepairOptions, rep *RepairReport) error {
	p := &pruner{r: r, rep: &PruneReport{}}
	if _, err := r.readRemovals(ctx); err != nil && !errors.Is(err, errBadRemoval) {
		return err
	}
	if err := p.readIndexWith(ctx, r.st.FetchIndex); err != nil { // not from the cache, which would hide damage
		return err
	}
	defer p.close()
	replaced := make(map[pack.Name]bool)
	for _, x := range p.indexes {
		for _, n := range x.replaces {
			replaced[n] = true
		}
	}
	x := pack.Index{Records: p.records}
	for n, i := range p.indexes {
		if i.broken && !replaced[n] {
			x.Replaces = append(x.Replaces, n)
			rep.Indexes = append(rep.Indexes, i.Name)
		}
	}
	for n, i := range p.packs {
		if _, known := p.table.Number(n); !known && !r.st.Removed(n) {
			j := slices.IndexFunc(p.rep.Problems, func(x Problem) bool { return x.Object == i.Name })
			if j >= 0 {
				rep.Lost = append(rep.Lost, p.rep.Problems[j])
			}
		}
	}
	rep.Packs = len(x.Records)
	if len(x.Records)+len(x.Replaces) == 0 {
		return nil
	}
	_, _, err := r.st.PutIndex(ctx, &x)
	return err
}

// repairPacks removes packs that are damaged or missing, so that every machine stores their chunks again.
func (r *Repo) repairPacks(ctx context.Context, o *RepairOptions, rep *RepairReport) error {
	c := newChecker(r, &CheckOptions{ReadData: o.ReadData})
	defer report.Every(o.Progress, c.progress)()
	var counted CheckReport
	names, err := c.index(ctx, &counted)
	if err == nil && o.ReadData {
		err = c.readPacks(ctx, names)
	}
	if err != nil {
		return err
	}
	for _, p := range rep.Lost {
		c.lost[p.Object] = true
	}
	var lost []pack.Name
	for object := range c.lost {
		n, err := pack.ParseName(path.Base(object))
		if err == nil && store.PackName(n) == object && !r.st.Removed(n) {
			lost, rep.Again = append(lost, n), append(rep.Again, object)
		}
	}
	slices.Sort(rep.Again)
	if len(lost) == 0 {
		return nil
	}
	return r.remove(ctx, lost, nil)
}

// repairChunks finds the chunks that snapshots need and that no valid pack contains, and stores them again.
func (r *Repo) repairChunks(ctx context.Context, o *RepairOptions, rep *RepairReport) error {
	l, err := r.list(ctx)
	if err == nil {
		err = r.st.Reindex(ctx)
	}
	if err != nil {
		return err
	}
	healed, lost, err := (&healer{r, o.Others}).heal(ctx, l.counted)
	if err != nil {
		return err
	}
	rep.Healed, rep.Chunks = healed, len(lost)
	if len(lost) > 0 && o.GiveUp {
		rep.GivenUp, err = r.giveUp(ctx, l.counted, lost)
	}
	return err
}
