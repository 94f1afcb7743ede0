package maintenance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/internal/table"
	"coffer/backup/report"
	"coffer/seal"
	"coffer/upstream"
)

// survey compares a repository's index with the packs that exist, as the first step of a prune, check or repair. Its
// table shares memory with the Store's but is unaffected by concurrent operations.
type survey struct {
	repo *Maintainer
	read indexReader

	// indexedOnly lets the survey miss unindexed packs, so that it need not list the folders in which the index expects none.
	indexedOnly bool

	indexes   map[pack.Name]*indexObject
	packs     map[pack.Name]listedPack // packs that exist
	table     *table.Table             // also contains packs that do not exist, with the state Lost
	unindexed []*pack.Manifest         // see readFooters

	mu           sync.Mutex
	inconclusive error                     // the first problem for which isInconclusive is true
	problems     map[string]*ObjectProblem // by object
	damaged      map[pack.Name]bool        // packs that are certainly missing or damaged
}

// indexReader reads an index object, from the cache or from the backend.
type indexReader = func(context.Context, pack.Name) ([]byte, error)

// listedPack is the part of an [upstream.Info] that a survey keeps for each pack.
type listedPack struct {
	Size    int64
	ModTime int64 // Unix microseconds, which take a third of the memory of a time.Time
}

// indexObject is an index object that the backend lists.
type indexObject struct {
	upstream.Info
	err      error // why it cannot be opened
	packs    []int // numbers in the table
	replaces []pack.Name
	replaced bool // a readable index object replaces it
}

func (m *Maintainer) newSurvey(read indexReader) *survey {
	return &survey{
		repo:     m,
		read:     read,
		table:    m.chunkStore.EmptyTable(),
		problems: make(map[string]*ObjectProblem),
		damaged:  make(map[pack.Name]bool),
	}
}

// FindLostPacks marks the indexed packs that are missing or truncated as lost, so that [snapshot.Manager.MissingChunks]
// reports their chunks. It reads no pack, and changes nothing in the repository. The caller must have read the
// tombstones.
func (m *Maintainer) FindLostPacks(ctx context.Context) error {
	return m.newSurvey(m.chunkStore.ReadIndex).build(ctx)
}

// build loads the index into the survey's chunk table and compares it with the packs in the backend. The caller must
// have read the tombstones.
//
// Backups upload a pack before indexing it, so build lists the index first and the packs second. An indexed pack that
// is missing from the listing must therefore be lost or deleted, rather than still being uploaded.
func (s *survey) build(ctx context.Context) error {
	chunkStore := s.repo.chunkStore
	if err := chunkStore.Refresh(ctx); err != nil {
		return err
	}
	err := chunkStore.ListIndex(ctx, func(listed map[pack.Name]upstream.Info) error { return s.load(ctx, listed) })
	if err != nil {
		return err
	}

	s.examineIndexes()
	for n := range s.table.Packs() {
		if err := s.checkPackSize(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

// load lists the packs in the backend and reads the given index objects into a new chunk table. A damaged index
// object is only recorded in s.indexes, whereas an object written by a newer coffer is an error.
func (s *survey) load(ctx context.Context, listed map[pack.Name]upstream.Info) error {
	chunkStore := s.repo.chunkStore
	s.table = chunkStore.EmptyTable()
	s.indexes = make(map[pack.Name]*indexObject)
	s.packs = make(map[pack.Name]listedPack)
	if !s.indexedOnly {
		if err := chunkStore.List(ctx, store.PackDir, s.notePack); err != nil {
			return err
		}
		return s.loadIndexes(ctx, listed)
	}

	if err := s.loadIndexes(ctx, listed); err != nil {
		return err
	}
	indexed := make([]pack.Name, s.table.Packs())
	for n := range indexed {
		indexed[n] = s.table.Name(n)
	}
	return chunkStore.ListPacksNear(ctx, indexed, s.notePack)
}

// loadIndexes reads the given index objects into s.indexes and s.table.
func (s *survey) loadIndexes(ctx context.Context, listed map[pack.Name]upstream.Info) error {
	names := slices.Collect(maps.Keys(listed))
	return s.repo.chunkStore.EachIndex(ctx, names, s.read, func(name pack.Name, index *pack.Index, err error) error {
		if errors.Is(err, report.ErrVersion) {
			return err
		}

		object := &indexObject{Info: listed[name], err: err}
		s.indexes[name] = object
		if err != nil {
			return nil
		}

		object.replaces = index.Replaces
		for _, manifest := range index.Manifests {
			object.packs = append(object.packs, s.add(manifest))
		}
		return nil
	})
}

// examineIndexes marks the superseded index objects. Among the rest, it records a problem for each unreadable one.
func (s *survey) examineIndexes() {
	for _, object := range s.indexes {
		for _, name := range object.replaces {
			if old := s.indexes[name]; old != nil {
				old.replaced = true
			}
		}
	}

	for _, object := range s.indexes {
		if object.err != nil && !object.replaced {
			s.problem(object.Name, object.err)
		}
	}
}

// notePack records that a pack exists.
func (s *survey) notePack(n pack.Name, i upstream.Info) {
	s.packs[n] = listedPack{Size: i.Size, ModTime: i.ModTime.UnixMicro()}
}

// add adds a pack to the table, and returns its number.
func (s *survey) add(manifest *pack.Manifest) int {
	state := table.Valid
	if s.repo.chunkStore.Removed(manifest.Name) {
		state = table.Removed
	}
	return s.table.Add(manifest, state)
}

// checkPackSize marks pack number n as lost if it is missing from the backend or has the wrong size. Listings can be stale,
// so it confirms with a Head request before reporting a problem. Only valid packs are confirmed and reported, since a
// prune may have deleted others.
func (s *survey) checkPackSize(ctx context.Context, n int) error {
	name := s.table.Name(n)
	size := seal.SealedSize(int64(s.table.Size(n)))
	if s.packs[name].Size == size {
		return nil
	}
	if s.table.State(n) != table.Valid {
		s.table.SetState(n, table.Lost)
		return nil
	}

	// Parity may restore the length. If it does not, the pack is reported below.
	if _, listed := s.packs[name]; listed {
		if err := s.repo.chunkStore.HealPack(ctx, name, s.table.Size(n), func(string, error) {}); err != nil {
			return err
		}
	}

	var damage error
	info, err := s.repo.chunkStore.Backend().Head(ctx, store.PackName(name))
	switch {
	case errors.Is(err, upstream.ErrNotExist):
		damage = report.ErrNotExist
	case errors.Is(err, upstream.ErrDamaged):
		damage = fmt.Errorf("%w: %w", report.ErrCorrupt, err)
	case err != nil:
		return fmt.Errorf("looking for %s: %w", store.PackName(name), err)
	default:
		s.notePack(name, info)
		if info.Size == size {
			return nil
		}
		damage = fmt.Errorf("%d bytes, want %d: %w", info.Size, size, report.ErrCorrupt)
	}

	s.packProblem(name, damage)
	s.table.SetState(n, table.Lost)
	return nil
}

// readFooters reads the footer of each unindexed pack and adds the pack to s.table. Such packs come from a running or
// killed backup, or from the loss of an index object.
func (s *survey) readFooters(ctx context.Context) error {
	for n, i := range s.packs {
		if _, known := s.table.Number(n); known {
			continue
		}

		// An empty pack is left by a power cut. Nothing relies on it, and it takes no space.
		if i.Size == 0 {
			delete(s.packs, n)
			continue
		}

		// The pack may have been deleted since the listing. A damaged footer matters only if the pack has no
		// tombstone.
		manifest, err := s.repo.chunkStore.Footer(ctx, n, upstream.Info{Name: store.PackName(n), Size: i.Size})
		switch {
		case err == nil:
			s.unindexed = append(s.unindexed, manifest)
			s.add(manifest)
			s.repo.chunkStore.AddUnindexed(manifest)
		case errors.Is(err, report.ErrNotExist):
			delete(s.packs, n)
		case !errors.Is(err, report.ErrCorrupt):
			return err
		case !s.repo.chunkStore.Removed(n):
			s.packProblem(n, err)
		}
	}
	return nil
}

// findNewerPacks checks the packs that are missing from the index. It records a problem if one is inaccessible or was
// written by a newer version of coffer. Damaged packs are ignored, because a killed backup may leave them behind.
func (s *survey) findNewerPacks(ctx context.Context) error {
	for n, listed := range s.packs {
		if _, known := s.table.Number(n); known || listed.Size == 0 {
			continue
		}

		object := store.PackName(n)
		_, err := s.repo.chunkStore.Footer(ctx, n, upstream.Info{Name: object, Size: listed.Size})
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil && !report.IsLost(err) {
			s.problem(object, err)
		}
	}
	return s.inconclusive
}

// eachManifest calls fn once with the number and the manifest of each pack in the table. The survey does not keep the
// manifests in memory, so it reads the index objects again. Several of them may describe the same pack.
func (s *survey) eachManifest(ctx context.Context, fn func(int, *pack.Manifest) error) error {
	seen := make([]bool, s.table.Packs())
	visit := func(manifests []*pack.Manifest) error {
		for _, manifest := range manifests {
			number, known := s.table.Number(manifest.Name)
			if !known || seen[number] {
				continue
			}
			seen[number] = true
			if err := fn(number, manifest); err != nil {
				return err
			}
		}
		return nil
	}
	if err := visit(s.unindexed); err != nil {
		return err
	}

	var readable []pack.Name
	for name, object := range s.indexes {
		if object.err == nil {
			readable = append(readable, name)
		}
	}

	visitIndex := func(_ pack.Name, index *pack.Index, err error) error {
		if err != nil {
			return err
		}
		return visit(index.Manifests)
	}
	chunkStore := s.repo.chunkStore
	return chunkStore.EachIndex(ctx, readable, chunkStore.ReadIndex, visitIndex)
}

// isInconclusive reports whether err leaves it unknown if an object is intact. That is so when the object's format is too
// new, the provider withholds it, or the whole disk has failed.
func isInconclusive(err error) bool {
	return errors.Is(err, report.ErrVersion) || errors.Is(err, upstream.ErrRetrievalBlocked) ||
		errors.Is(err, upstream.ErrDiskFailed)
}

// problem records err as the problem with an object, unless one is already recorded, and returns the record.
func (s *survey) problem(object string, err error) *ObjectProblem {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inconclusive == nil && isInconclusive(err) {
		s.inconclusive = err
	}
	if s.problems[object] == nil {
		s.problems[object] = &ObjectProblem{Object: object, Err: err.Error()}
	}
	return s.problems[object]
}

// packProblem records that a pack cannot be read. If err proves that the pack is missing or damaged, it also marks the
// pack as lost, and adds it to s.damaged for a repair.
func (s *survey) packProblem(n pack.Name, err error) {
	s.problem(store.PackName(n), err)
	if !report.IsLost(err) {
		return
	}
	s.repo.chunkStore.MarkLost(n)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.damaged[n] = true
}

// report appends the problems of the survey to list, sorted by object. It skips the objects that list already has.
func (s *survey) report(list []ObjectProblem) []ObjectProblem {
	for _, p := range list {
		delete(s.problems, p.Object)
	}
	for _, object := range slices.Sorted(maps.Keys(s.problems)) {
		list = append(list, *s.problems[object])
	}
	return list
}
