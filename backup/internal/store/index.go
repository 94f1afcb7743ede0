package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"sync"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/table"
	"coffer/backup/report"
	"coffer/seal"
	"coffer/upstream"
)

// Fetchers is how many small objects are fetched at the same time. Tests that need a fixed order of requests set
// it to 1.
var Fetchers = 32

// indexFetchers is how many index objects are fetched at the same time. Each may take several MiB of memory.
const indexFetchers = 8

// smallIndexSize is the size up to which an index object counts as small, in bytes. Each small backup leaves such an object.
const smallIndexSize = 64 << 10

// List calls fn for each object of a folder of the repository. It logs and skips objects
// whose names are not well formed.
func (s *Store) List(ctx context.Context, dir string, fn func(pack.Name, upstream.Info)) error {
	return s.list(ctx, dir, dir, fn)
}

// ListPacksNear is like [Store.List] for packs, but covers only the folders that the given packs belong in. It saves requests where
// each folder needs its own. The calls of fn are not concurrent, and come in any order.
func (s *Store) ListPacksNear(ctx context.Context, packs []pack.Name, fn func(pack.Name, upstream.Info)) error {
	folders := make(map[string]bool)
	for _, n := range packs {
		folders[path.Dir(PackName(n))+"/"] = true
	}

	var mu sync.Mutex
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(Fetchers)
	for folder := range folders {
		group.Go(func() error {
			return s.list(ctx, PackDir, folder, func(n pack.Name, i upstream.Info) {
				mu.Lock()
				defer mu.Unlock()
				fn(n, i)
			})
		})
	}
	return group.Wait()
}

// list is like [Store.List], but covers only the objects of dir whose full names start with prefix.
func (s *Store) list(ctx context.Context, dir, prefix string, fn func(pack.Name, upstream.Info)) error {
	last := ""
	count := 0
	err := s.backend.List(ctx, prefix, "", func(i upstream.Info) error {
		// Without this check, a hostile backend could send an endless list.
		count++
		if i.Name < last || count > maxListed {
			const text = "the list is not sorted or too long: %q comes after %q: %w"
			return fmt.Errorf(text, i.Name, last, report.ErrCorrupt)
		}
		last = i.Name

		n, err := pack.ParseName(path.Base(i.Name))
		if err != nil || i.Name != objectName(dir, n) {
			s.log.Warn("ignoring an unknown object in the repository", zap.String("object", i.Name))
			return nil
		}
		s.noteListed(dir, n, i)
		fn(n, i)
		return nil
	})
	if err != nil {
		return fmt.Errorf("listing %s: %w", prefix, err)
	}
	return nil
}

// objectName returns the full backend name of the object n in the repository folder dir.
func objectName(dir string, n pack.Name) string {
	if dir == PackDir {
		return PackName(n)
	}
	return dir + n.String()
}

// maxListed is the maximum number of objects accepted in a listing. That many packs hold 400 TB.
const maxListed = 1 << 24

// ListNames returns the names of the objects in a folder.
func (s *Store) ListNames(ctx context.Context, dir string) (names []pack.Name, err error) {
	err = s.List(ctx, dir, func(n pack.Name, _ upstream.Info) { names = append(names, n) })
	return names, err
}

// maxIndexListings is how often ListIndex lists the index objects before it gives up.
const maxIndexListings = 5

// Refresh updates the chunk table from the index objects in the backend, marking packs that are no longer indexed as
// lost. Index objects that cannot be opened are logged and skipped, so the next backup stores again any chunks that
// only they describe.
func (s *Store) Refresh(ctx context.Context) error {
	s.refreshing.Lock()
	defer s.refreshing.Unlock()
	s.fullIndex = true
	if err := s.refresh(ctx); err != nil {
		return err
	}
	s.table.Trim()
	return nil
}

// refresh implements Refresh and Skim. It lists the index objects, reads those that are new, and forgets those that are
// gone. The caller holds s.refreshing.
func (s *Store) refresh(ctx context.Context) error {
	// This must come before the listing, which may miss index objects that are written concurrently.
	known := s.renewTableIfNeeded()

	admit := func(name pack.Name, index *pack.Index, err error) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if err != nil {
			s.noteBadIndex(name, err)
			return nil
		}
		delete(s.badIndexes, name)
		s.footersRead = s.footersRead && known[name]
		known[name] = true
		s.loadOrSkim(name, index)
		return nil
	}

	return s.ListIndex(ctx, func(listed map[pack.Name]upstream.Info) error {
		names := slices.Collect(maps.Keys(listed))

		// Read the new objects, and the skimmed ones if the table now needs all their manifests.
		fresh := slices.DeleteFunc(slices.Clone(names), func(n pack.Name) bool { return known[n] && !s.mustExpand(n) })
		atOnce := Fetchers
		if countLarge(fresh, listed) > indexFetchers {
			atOnce = indexFetchers
		}
		if err := s.eachIndex(ctx, fresh, atOnce, s.ReadIndex, admit); err != nil {
			return err
		}

		s.TrimCache("index", names)
		s.dropUnlisted(known, listed)
		return nil
	})
}

// countLarge returns how many of the named index objects are larger than smallIndexSize.
func countLarge(names []pack.Name, listed map[pack.Name]upstream.Info) (n int) {
	for _, name := range names {
		if listed[name].Size > smallIndexSize {
			n++
		}
	}
	return n
}

// dropUnlisted forgets index objects that the backend no longer lists and updates all pack states. Objects that this
// process has just written are kept, because Confirm will check them.
func (s *Store) dropUnlisted(known map[pack.Name]bool, listed map[pack.Name]upstream.Info) {
	s.mu.Lock()
	defer s.mu.Unlock()

	maps.DeleteFunc(s.badIndexes, func(name pack.Name, _ error) bool {
		_, ok := listed[name]
		return !ok
	})
	for name := range known {
		if _, ok := listed[name]; ok {
			continue
		}
		unconfirmed := slices.ContainsFunc(s.unconfirmed, func(w writtenObject) bool { return w.name == name })
		if !unconfirmed {
			delete(s.indexes, name)
			delete(s.skimmed, name)
		}
	}
	s.updateStates()
}

// mustExpand reports whether an index object is only partly loaded although the whole index is now required; see
// [Store.Skim]. The caller holds s.refreshing.
func (s *Store) mustExpand(object pack.Name) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.fullIndex && len(s.skimmed[object]) > 0
}

// noteBadIndex records that an index object could not be opened, so that the next refresh retries it. The caller holds
// s.refreshing and s.mu.
func (s *Store) noteBadIndex(object pack.Name, err error) {
	if s.badIndexes[object] == nil {
		s.log.Warn("an index object cannot be used", zap.String("object", object.String()), zap.Error(err))
		s.footersRead = false
	}
	s.badIndexes[object] = err
	delete(s.indexes, object)
	delete(s.skimmed, object)
}

// CheckIndexVersion returns ErrVersion if the last refresh found an index object written by a newer coffer.
func (s *Store) CheckIndexVersion() error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, err := range s.badIndexes {
		if errors.Is(err, report.ErrVersion) {
			return err
		}
	}
	return nil
}

var errIndexKeepsChanging = fmt.Errorf("reading %s: it changes faster than it can be read: %w",
	IndexDir, upstream.ErrUnavailable)

// ListIndex calls fn with the index objects in the backend. If fn returns ErrNotExist, because an index object was
// deleted before fn could read it, ListIndex lists again and repeats the call.
func (s *Store) ListIndex(ctx context.Context, fn func(map[pack.Name]upstream.Info) error) error {
	for attempt := 1; attempt <= maxIndexListings; attempt++ {
		listed := make(map[pack.Name]upstream.Info)
		if err := s.List(ctx, IndexDir, func(n pack.Name, i upstream.Info) { listed[n] = i }); err != nil {
			return err
		}

		// After this many attempts, the listing is probably stale and includes deleted objects.
		if attempt == maxIndexListings {
			if err := s.dropDeleted(ctx, listed); err != nil {
				return err
			}
		}

		err := fn(listed)
		if !errors.Is(err, report.ErrNotExist) {
			return err
		}
	}
	return errIndexKeepsChanging
}

// dropDeleted removes the index objects that no longer exist from a possibly stale listing. At worst, the chunk table
// then lacks some chunks, which is harmless because writers store them again.
func (s *Store) dropDeleted(ctx context.Context, listed map[pack.Name]upstream.Info) error {
	for n, i := range listed {
		_, err := s.backend.Head(ctx, i.Name)
		if errors.Is(err, upstream.ErrNotExist) {
			delete(listed, n)
		} else if err != nil && !errors.Is(err, upstream.ErrDamaged) {
			return fmt.Errorf("looking for %s: %w", i.Name, err)
		}
	}
	return nil
}

// InvalidateIndex makes the next refresh rebuild the in-memory index from scratch. Call it after finding a forged index
// object. A normal refresh never overwrites entries, so the forged ones would remain.
func (s *Store) InvalidateIndex() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.indexInvalid = true
}

// renewTableIfNeeded resets the in-memory chunk table if it is damaged or [Store.InvalidateIndex] was called. It also
// does so to free memory when many packs have left the index, since the table is append-only. It returns the index
// objects that remain loaded.
func (s *Store) renewTableIfNeeded() map[pack.Name]bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	// Readers rely on the packs that are known only from their footers.
	gone := s.updateStates() - s.unindexed
	if s.table.Broken() || s.indexInvalid || gone >= max(1000, s.table.Packs()/2) {
		s.indexInvalid = false
		s.lossCount++
		s.table = s.newTable()
		clear(s.indexes)
		clear(s.skimmed)
		s.unindexed = 0
		s.footersRead = false

		// A running reader relies on the packs that it has located, so the new table must not skim any of them.
		s.fullIndex = true
		for _, manifest := range s.pending {
			s.add(manifest)
		}
	}

	known := make(map[pack.Name]bool)
	for n := range s.indexes {
		known[n] = true
	}
	return known
}

// EachIndex fetches the named index objects using the read callback, parses them and passes them to fn, one at a
// time. If an object is corrupt or has a newer format, fn receives the error instead. Only a few objects are held in
// memory at once.
func (s *Store) EachIndex(
	ctx context.Context,
	names []pack.Name,
	read func(context.Context, pack.Name) ([]byte, error),
	fn func(pack.Name, *pack.Index, error) error,
) error {
	return s.eachIndex(ctx, names, indexFetchers, read, fn)
}

// eachIndex is like [Store.EachIndex], but holds up to atOnce objects in memory.
func (s *Store) eachIndex(
	ctx context.Context,
	names []pack.Name,
	atOnce int,
	read func(context.Context, pack.Name) ([]byte, error),
	fn func(pack.Name, *pack.Index, error) error,
) error {
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(min(Fetchers, atOnce))

	// mu also covers the parsing, so that only one parsed index is in memory.
	var mu sync.Mutex
	for _, name := range names {
		group.Go(func() error {
			payload, err := read(groupCtx, name)

			mu.Lock()
			defer mu.Unlock()
			var index *pack.Index
			if err == nil {
				index, err = parseIndex(name, payload)
			}

			doesNotOpen := errors.Is(err, report.ErrCorrupt) || errors.Is(err, report.ErrVersion)
			if err == nil || (doesNotOpen && groupCtx.Err() == nil) {
				return fn(name, index, err)
			}
			return err
		})
	}
	return group.Wait()
}

// parseIndex is like [pack.ParseIndex] but includes the object's name in errors.
func parseIndex(name pack.Name, payload []byte) (*pack.Index, error) {
	index, err := pack.ParseIndex(payload)
	if err != nil {
		return nil, undecodable(IndexDir+name.String(), err)
	}
	return index, nil
}

// loadIndex adds the packs of an index object to the table. The caller holds s.mu.
func (s *Store) loadIndex(object pack.Name, x *pack.Index) {
	packs := make([]int, len(x.Manifests))
	for i, manifest := range x.Manifests {
		packs[i] = s.add(manifest)
	}
	s.indexes[object] = packs
	delete(s.skimmed, object)
}

// add inserts a pack into the chunk table and returns its number there. The pack must be listed in an index object or
// queued for the next one. The caller holds s.mu.
func (s *Store) add(manifest *pack.Manifest) int {
	// Lost is only a placeholder, until setState computes the real state.
	const described = true
	n := s.table.Add(manifest, table.Lost)
	s.setState(n, described)
	return n
}

// updateStates updates the states of all packs. It returns the number of packs that are neither in an index object nor
// pending. The caller holds s.mu.
func (s *Store) updateStates() (undescribed int) {
	described := make([]bool, s.table.Packs())
	for _, packs := range s.indexes {
		for _, n := range packs {
			described[n] = true
		}
	}
	for _, manifest := range s.pending {
		if n, ok := s.table.Number(manifest.Name); ok {
			described[n] = true
		}
	}

	for n, ok := range described {
		s.setState(n, ok)
		if !ok {
			undescribed++
		}
	}
	return undescribed
}

// setState recomputes whether pack n is valid, removed or lost. The boolean argument says whether the pack is listed
// in an index object or queued for the next one. A pack that stops being valid is counted in [Store.LossCount]. The
// caller holds s.mu.
func (s *Store) setState(n int, described bool) {
	state := table.Valid
	name := s.table.Name(n)
	_, absent := s.absent[name]
	switch {
	case !described || absent || s.lost[name]:
		state = table.Lost
	case s.removed.has(name):
		state = table.Removed
	}

	if state != table.Valid && s.table.State(n) == table.Valid {
		s.lossCount++
	}
	s.table.SetState(n, state)
}

// LossCount returns a counter that increases whenever a valid or newly uploaded pack is lost or marked for deletion.
// If two calls return the same value, every chunk that was in a valid pack at the first call, or has been uploaded since,
// is in a valid pack at the second.
func (s *Store) LossCount() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.lossCount
}

// ReadIndex returns the payload of an index object, from the cache if possible.
func (s *Store) ReadIndex(ctx context.Context, n pack.Name) ([]byte, error) {
	return s.CachedDoc(ctx, IndexDir, n)
}

// FetchIndex is like ReadIndex, but never uses the cache.
func (s *Store) FetchIndex(ctx context.Context, n pack.Name) ([]byte, error) {
	payload, _, err := s.GetDoc(ctx, IndexDir+n.String())
	return payload, err
}

// notePackStored records an uploaded pack and queues it for the next index object.
func (s *Store) notePackStored(manifest *pack.Manifest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = append(s.pending, manifest)
	size := seal.SealedSize(int64(manifest.Size))
	s.unconfirmed = append(s.unconfirmed, writtenObject{object: PackName(manifest.Name), size: size, name: manifest.Name})

	// A prune may have marked the pack during its upload. It has then never been valid, but its writer relies on it.
	if n := s.add(manifest); s.table.State(n) != table.Valid {
		s.lossCount++
	}
}

// publish adds newly uploaded packs to the repository's index and returns the number of bytes sent. It does nothing
// until the backlog reaches the given number of packs or of chunks. On error, the backlog remains for the next call.
func (s *Store) publish(ctx context.Context, packs, chunks int) (sent int64, err error) {
	s.publishing.Lock()
	defer s.publishing.Unlock()

	s.mu.RLock()
	pending := slices.Clone(s.pending)
	s.mu.RUnlock()

	pendingChunks := 0
	for _, manifest := range pending {
		pendingChunks += manifest.Len()
	}
	enough := len(pending) >= packs || pendingChunks >= chunks
	if len(pending) == 0 || !enough {
		return 0, nil
	}

	_, sent, err = s.PutIndex(ctx, &pack.Index{Manifests: pending})
	if err != nil {
		return sent, err
	}

	// More packs may have arrived meanwhile.
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = slices.Clone(s.pending[len(pending):])
	return sent, nil
}

// IndexSize is the size of a full index object, in bytes.
const IndexSize = 2 << 20

// PutIndex uploads the index x, split into several objects if it is large, and returns the name of the last one. The
// packs in x must already be durable. Any older indexes that x replaces stay valid until all of x is stored.
func (s *Store) PutIndex(ctx context.Context, x *pack.Index) (last pack.Name, sent int64, err error) {
	for _, part := range x.Split(IndexSize) {
		// Never store what we could not read back.
		payload := part.Append(nil)
		if _, err := pack.ParseIndex(payload); err != nil {
			return last, sent, fmt.Errorf("publishing an index: %w", err)
		}

		name, sealed, err := s.PutDoc(ctx, IndexDir, payload)
		if err != nil {
			return name, sent, fmt.Errorf("publishing an index: %w", err)
		}
		size := int64(len(sealed))

		s.mu.Lock()
		s.loadIndex(name, part)
		s.unconfirmed = append(s.unconfirmed, writtenObject{object: IndexDir + name.String(), size: size, name: name})
		s.mu.Unlock()

		s.PutCached("index", name, sealed)
		last = name
		sent += size
	}
	return last, sent, nil
}
