package objects

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"coffer/upstream"
)

// MaxBackendLag is how long to allow for a failed request to take effect, or for a file to appear in an eventually
// consistent listing.
const MaxBackendLag = time.Hour

// file is one stored object of a location. Usually, a location has only the file that the index knows.
type file struct {
	generation  uint64 // in its name
	size        int64  // in a listing; 0 if unknown
	fingerprint uint64 // see [index.Object.Fingerprint]; 0 outside of a comparison

	fetched *fetchedFile // set if [Store.identify] has already asked for the file
}

// isSmall reports whether the file is known to be so small that downloading all of it is cheaper than requesting its
// metadata and footer separately.
func (f file) isSmall() bool { return f.size > 0 && f.size <= maxSmallFile }

// prependGenerations adds the files' sequence numbers to the front of the list, skipping those already in it. Callers
// delete files in list order, and prepending keeps the current file last.
func prependGenerations(generations []uint64, files []file) []uint64 {
	var others []uint64
	for _, f := range files {
		if !slices.Contains(generations, f.generation) {
			others = append(others, f.generation)
		}
	}
	return append(others, generations...)
}

// listFiles lists the backend files of one object version or of a bucket's settings.
func (s *Store) listFiles(ctx context.Context, loc location) ([]file, error) {
	var files []file
	err := s.backend.List(ctx, loc.name, "", func(info upstream.Info) error {
		if _, generation, ok := cutGeneration(info.Name); ok && loc.file(generation) == info.Name {
			files = append(files, file{generation: generation, size: info.Size})
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return files, nil
}

// allFiles returns the sequence numbers of all files that an object version or bucket may have in the backend. This
// includes replaced files and leftovers of failed requests. The current file comes last, so an interrupted deletion cannot leave an older
// file looking current.
//
// The parameter "known" is the current file's number, or 0 if there is none. Set "lost" if that file is missing or
// damaged.
func (s *Store) allFiles(ctx context.Context, loc location, known uint64, lost bool) ([]uint64, error) {
	var generations []uint64
	if known != 0 {
		generations = []uint64{known}
	}
	replaced, err := s.replacedFiles(loc)
	if err != nil {
		return nil, err
	}
	generations = prependGenerations(generations, replaced)
	generations = prependGenerations(generations, s.strays.files(loc))

	// After a full comparison, only a lost version can have additional files, so the listing can usually be skipped.
	if s.compared.Load() && !lost {
		return generations, nil
	}

	listed, err := s.listFiles(ctx, loc)
	return prependGenerations(generations, listed), err
}

// deleteFiles deletes a location's backend files with the given generation numbers, in order. It stops at the first
// error and records the remaining files for later cleanup.
func (s *Store) deleteFiles(ctx context.Context, loc location, generations []uint64) error {
	for i, generation := range generations {
		if err := s.deleteFile(ctx, loc.file(generation)); err != nil {
			s.strays.add(loc, generations[i:]...)
			return err
		}
	}
	return nil
}

// deleteFile deletes a file, unless another gateway has taken over the backend.
func (s *Store) deleteFile(ctx context.Context, name string) error {
	if err := s.CheckEpoch(ctx); err != nil {
		return err
	}
	return s.backend.Delete(ctx, name)
}

// reconcileStrays cleans up files that failed requests may have left in the backend.
//
// If an object's last failure was before the given time, its requests have probably ended, so its files are indexed or
// deleted. Other objects wait for a later call. Files of deleted versions never wait, because an index rebuild would
// bring those versions back.
//
// It returns the last error, and stops early if the backend is unavailable.
func (s *Store) reconcileStrays(ctx context.Context, before time.Time) error {
	var lastErr error
	for loc, pending := range s.strays.snapshot() {
		var err error
		if pending.lastFailure.Before(before) {
			err = s.locked(ctx, loc, func() error { return s.finishStrays(ctx, loc) })
		} else {
			err = s.reconcileDeleted(ctx, loc, pending.files)
		}
		if err != nil {
			lastErr = fmt.Errorf("looking for the files of failed requests: %w", err)
		}
		if errors.Is(err, upstream.ErrUnavailable) || ctx.Err() != nil {
			break
		}
	}
	return lastErr
}

// finishStrays cleans up after failed requests for one object version or bucket. Each leftover file is indexed if it is
// current, or deleted if it is outdated. On error, the files stay queued for cleanup. The caller must hold the lock of
// the key or bucket.
func (s *Store) finishStrays(ctx context.Context, loc location) error {
	files := s.strays.take(loc)
	err := s.reconcile(ctx, loc, files, reconcileOptions{})
	if err != nil {
		s.strays.add(loc, prependGenerations(nil, files)...)
	}
	return err
}

// reconcileDeleted removes leftover files of an object version that a client has deleted. Such files appear when a
// write seems to fail but reaches the backend after the deletion. Files whose write started after the deletion are
// kept.
func (s *Store) reconcileDeleted(ctx context.Context, loc location, files []file) error {
	tombstone, err := s.index.Tombstone(loc.Name())
	if err != nil {
		return err
	}

	// Keep only the files that the deletion covers. The others were written after it.
	covered := slices.DeleteFunc(slices.Clone(files), func(f file) bool { return f.generation > tombstone.Generation })
	if len(covered) == 0 {
		return nil
	}
	return s.locked(ctx, loc, func() error { return s.reconcile(ctx, loc, covered, reconcileOptions{}) })
}

// strays tracks unreferenced files that a failed write or deletion may have left in the backend. It is kept only in
// memory; after a restart, the first comparison finds them. The zero value is ready to use.
type strays struct {
	mu  sync.Mutex
	all map[location]strayFiles
}

// strayFiles holds the files that failed requests may have left at one location.
type strayFiles struct {
	files       []file
	lastFailure time.Time
}

// add records that a failed request may have left files with the given generations at a location, and notes the time
// of the failure.
func (s *strays) add(loc location, generations ...uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = make(map[location]strayFiles)
	}

	files := s.all[loc].files
	for _, generation := range generations {
		if f := (file{generation: generation}); !slices.Contains(files, f) {
			files = append(files, f)
		}
	}
	s.all[loc] = strayFiles{files: files, lastFailure: time.Now()}
}

func (s *strays) files(loc location) []file {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all[loc].files
}

// take removes and returns the leftover files recorded for a location.
func (s *strays) take(loc location) []file {
	s.mu.Lock()
	defer s.mu.Unlock()
	files := s.all[loc].files
	delete(s.all, loc)
	return files
}

// snapshot returns a shallow copy of the map of leftover files. The caller must not modify the slices in it.
func (s *strays) snapshot() map[location]strayFiles {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.all)
}
