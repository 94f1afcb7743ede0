package maintenance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/internal/table"
	"coffer/backup/report"
	"coffer/seal"
	"coffer/upstream"
)

// survey compares the index objects of a target with the packs that exist. Prune, check and repair begin with a survey.
// Its table does not change afterwards, whatever other runs do. It only shares its memory with the table of the Store.
type survey struct {
	repo *Maintainer
	read func(context.Context, pack.Name) ([]byte, error) // reads an index object, from the cache or from the backend

	indexes   map[pack.Name]*indexObject
	packs     map[pack.Name]listedPack // packs that exist
	table     *table.Table             // also contains packs that do not exist, with the state Lost
	unindexed []*pack.Manifest         // see readFooters

	mu       sync.Mutex
	problems map[string]*ObjectProblem // by object
	damaged  map[pack.Name]bool        // packs that are certainly missing or damaged
}

// listedPack is the part of an [upstream.Info] that a survey keeps for each pack.
type listedPack struct {
	Size    int64
	ModTime time.Time
}

// indexObject is an index object that the backend lists.
type indexObject struct {
	upstream.Info
	err      error // why it does not open
	packs    []int // numbers in the table
	replaces []pack.Name
	replaced bool // a readable index object replaces it
}

func (m *Maintainer) newSurvey(read func(context.Context, pack.Name) ([]byte, error)) *survey {
	return &survey{repo: m, read: read, table: m.storage.EmptyTable(),
		problems: make(map[string]*ObjectProblem), damaged: make(map[pack.Name]bool)}
}

// build builds the table. The caller has read the tombstones. take lists index objects before packs, because a backup
// writes packs first. So each pack in a listed index object is also in the list of packs, unless it was lost or
// deleted.
func (v *survey) build(ctx context.Context) error {
	if err := v.repo.storage.Refresh(ctx); err != nil {
		return err
	}
	err := v.repo.storage.ListIndex(ctx, func(listed map[pack.Name]upstream.Info) error {
		v.table = v.repo.storage.EmptyTable()
		v.indexes = make(map[pack.Name]*indexObject)
		v.packs = make(map[pack.Name]listedPack)
		if err := v.repo.storage.List(ctx, store.PackDir, v.notePack); err != nil {
			return err
		}
		return v.repo.storage.EachIndex(ctx, slices.Collect(maps.Keys(listed)), v.read, func(n pack.Name, x *pack.Index, err error) error {
			v.indexes[n] = &indexObject{Info: listed[n], err: err}
			if err == nil {
				v.indexes[n].replaces = x.Replaces
				for _, rec := range x.Manifests {
					v.indexes[n].packs = append(v.indexes[n].packs, v.add(rec))
				}
			}
			return nil
		})
	})
	if err != nil {
		return err
	}
	for _, x := range v.indexes {
		for _, n := range x.replaces {
			if old := v.indexes[n]; old != nil {
				old.replaced = true
			}
		}
	}
	for _, x := range v.indexes {
		if x.err != nil && !x.replaced {
			v.problem(x.Name, x.err)
		}
	}
	for n := range v.table.Packs() {
		if err := v.examine(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

// notePack records that a pack exists.
func (v *survey) notePack(n pack.Name, i upstream.Info) {
	v.packs[n] = listedPack{Size: i.Size, ModTime: i.ModTime}
}

// add adds a pack to the table, and returns its number.
func (v *survey) add(rec *pack.Manifest) int {
	state := table.Valid
	if v.repo.storage.Removed(rec.Name) {
		state = table.Removed
	}
	return v.table.Add(rec, state)
}

// examine marks pack n of the table as lost if it is missing or has a wrong length. It first requests a valid pack by
// name, because the list may be late.
func (v *survey) examine(ctx context.Context, n int) error {
	name, size := v.table.Name(n), seal.SealedSize(int64(v.table.Size(n)))
	if v.packs[name].Size == size {
		return nil
	}
	if v.table.State(n) == table.Valid {
		i, err := v.repo.storage.Backend().Head(ctx, store.PackName(name))
		switch {
		case errors.Is(err, upstream.ErrNotExist):
			err = report.ErrNotExist
		case errors.Is(err, upstream.ErrDamaged):
			err = fmt.Errorf("%w: %w", report.ErrCorrupt, err)
		case err != nil:
			return fmt.Errorf("looking for %s: %w", store.PackName(name), err)
		default:
			v.notePack(name, i)
			if i.Size == size {
				return nil
			}
			err = fmt.Errorf("%d bytes, want %d: %w", i.Size, size, report.ErrCorrupt)
		}
		v.packProblem(name, err)
	}
	v.table.SetState(n, table.Lost)
	return nil
}

// readFooters adds the packs that no index object describes. A running or killed backup wrote them, or
// an index object was lost.
func (v *survey) readFooters(ctx context.Context) error {
	for n, i := range v.packs {
		if _, known := v.table.Number(n); known {
			continue
		}

		// A power cut has interrupted its write, so nothing relies on it. It takes no room.
		if i.Size == 0 {
			delete(v.packs, n)
			continue
		}

		rec, err := v.repo.storage.Footer(ctx, n, upstream.Info{Name: store.PackName(n), Size: i.Size})
		switch {
		case err == nil:
			v.unindexed = append(v.unindexed, rec)
			v.add(rec)
			v.repo.storage.AddUnindexed(rec)
		case errors.Is(err, report.ErrNotExist):
			delete(v.packs, n)
		case !errors.Is(err, report.ErrCorrupt):
			return err
		case !v.repo.storage.Removed(n):
			v.packProblem(n, err)
		}
	}
	return nil
}

// eachManifest calls fn once with the number and the record of each pack in the table.
func (v *survey) eachManifest(ctx context.Context, fn func(int, *pack.Manifest) error) error {
	seen := make([]bool, v.table.Packs())
	each := func(records []*pack.Manifest) error {
		for _, rec := range records {
			if n, ok := v.table.Number(rec.Name); ok && !seen[n] {
				seen[n] = true
				if err := fn(n, rec); err != nil {
					return err
				}
			}
		}
		return nil
	}
	if err := each(v.unindexed); err != nil {
		return err
	}
	names := slices.DeleteFunc(slices.Collect(maps.Keys(v.indexes)), func(n pack.Name) bool { return v.indexes[n].err != nil })
	return v.repo.storage.EachIndex(ctx, names, v.repo.storage.ReadIndex, func(_ pack.Name, x *pack.Index, err error) error {
		if err != nil {
			return err
		}
		return each(x.Manifests)
	})
}

// problem records the first error of an object.
func (v *survey) problem(object string, err error) *ObjectProblem {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.problems[object] == nil {
		v.problems[object] = &ObjectProblem{Object: object, Err: err.Error()}
	}
	return v.problems[object]
}

// packProblem records that a pack cannot be read.
func (v *survey) packProblem(n pack.Name, err error) {
	v.problem(store.PackName(n), err)
	if report.IsLost(err) {
		v.repo.storage.MarkLost(n)
		v.mu.Lock()
		defer v.mu.Unlock()
		v.damaged[n] = true
	}
}

// report adds the problems to a list that does not have them yet, sorted by object.
func (v *survey) report(list []ObjectProblem) []ObjectProblem {
	for _, p := range list {
		delete(v.problems, p.Object)
	}
	for _, object := range slices.Sorted(maps.Keys(v.problems)) {
		list = append(list, *v.problems[object])
	}
	return list
}
