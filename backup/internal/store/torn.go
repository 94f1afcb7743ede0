package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"runtime"
	"slices"
	"syscall"
	"time"

	"go.uber.org/zap"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/table"
	"coffer/backup/report"
	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/seal"
	"coffer/upstream"
)

// An object is torn if it is listed but empty or truncated, as can happen when a USB drive is unplugged or a NAS
// loses power. Readers may use a cached copy of a torn object, but writers must not build on it.

const (
	// pendingWrites is the cache subfolder for documents whose upload has not succeeded yet.
	pendingWrites = "writing"

	// maxWriteTime is the time after which a write has certainly ended.
	maxWriteTime = 24 * time.Hour

	checkDiskHint = "The disk's file system may be damaged. Check it with fsck, or with chkdsk on Windows."
)

// saveLocalCopy saves a local copy of a document that is about to be uploaded, so that [Store.RepairTorn] can complete
// an interrupted upload. Call the returned function after a successful upload to delete the copy.
func (s *Store) saveLocalCopy(object string, sealed []byte) (done func()) {
	if s.cache == "" {
		return func() {}
	}

	file := s.CacheFile(pendingWrites, path.Base(object))
	if err := durable.WriteFile(file, sealed, 0o600); err != nil {
		s.log.Warn("if this write is interrupted, the target may need a repair",
			zap.String("object", object), zap.Error(err))
	}

	// After an error, RepairTorn removes the file.
	return func() { _ = os.Remove(file) }
}

// noteListed examines a document from a backend listing. If the document is empty or differs in size from the cached
// copy, it is recorded as possibly truncated, for [Store.RepairTorn] to rewrite.
func (s *Store) noteListed(dir string, n pack.Name, listed upstream.Info) {
	if dir == PackDir {
		return
	}

	// Both copies have the same bytes, so one is enough.
	kept, err := os.Stat(s.CacheFile(path.Base(dir), n.String()))
	if err != nil {
		kept, err = os.Stat(s.CacheFile(pendingWrites, n.String()))
	}
	torn := listed.Size == 0 || (err == nil && kept.Size() != listed.Size)

	s.mu.Lock()
	defer s.mu.Unlock()
	if torn {
		s.torn[listed.Name] = n
	} else {
		delete(s.torn, listed.Name)
	}
}

// ErrDiskIO is a [report.ErrCorrupt] for a document that cannot be opened because of an I/O error. It may become
// readable again after a file system check or once an outage ends.
var ErrDiskIO = fmt.Errorf("the disk cannot open it: %w", report.ErrCorrupt)

// isDiskIOError reports whether err is a disk I/O error on an object that already looked truncated in the backend's listing;
// see [Store.noteListed].
func (s *Store) isDiskIOError(object string, err error) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	_, torn := s.torn[object]
	return torn && isMediaError(err)
}

// RepairTorn repairs the documents that recent backend listings showed to be truncated, by uploading this machine's
// cached copies. It reports whether it wrote any. Documents without a local copy are left alone, because another
// machine may still be able to repair them.
func (s *Store) RepairTorn(ctx context.Context) (written bool, err error) {
	return s.repairTorn(ctx, func(string, pack.Name) bool { return false })
}

// RepairForBackup rewrites truncated metadata objects like [Store.RepairTorn], but tolerates writes that fail because
// the disk is damaged.
//
// The exception is an index of which the local cache has a copy. If that cannot be rewritten on the disk, the backup
// would rely on index entries that exist only on this machine, so RepairForBackup fails.
func (s *Store) RepairForBackup(ctx context.Context) (written bool, err error) {
	mayStayTorn := func(object string, n pack.Name) bool {
		isIndex := object == IndexDir+n.String()
		if !isIndex {
			return true
		}
		_, cached := s.GetCached(path.Base(IndexDir), n)
		return !cached
	}
	return s.repairTorn(ctx, mayStayTorn)
}

// repairTorn rewrites truncated documents from their local copies and reports whether it wrote any. If an error affects
// only one document, the callback may return true to skip that document. Any other error stops the repair.
func (s *Store) repairTorn(
	ctx context.Context, mayStayTorn func(object string, n pack.Name) bool,
) (written bool, err error) {
	s.mu.Lock()
	torn := maps.Clone(s.torn)
	s.mu.Unlock()

	for object, n := range torn {
		repaired, err := s.rewrite(ctx, object, n)
		switch {
		case err == nil:
			written = written || repaired
		case isObjectError(ctx, err) && mayStayTorn(object, n):
			s.log.Warn("could not rewrite a truncated object", zap.String("object", object), zap.Error(err))
		case isMediaError(err):
			return written, errhint.With(fmt.Errorf("repairing %s: %w", object, err), checkDiskHint)
		default:
			return written, fmt.Errorf("repairing %s: %w", object, err)
		}
	}

	// Remove the copies that failed writes have left in the cache; see saveLocalCopy.
	for _, n := range s.CachedNames(pendingWrites) {
		if s.CachedFor(pendingWrites, n) > maxWriteTime {
			// After an error, the next call tries again.
			_ = os.Remove(s.CacheFile(pendingWrites, n.String()))
		}
	}
	return written, nil
}

// IntactCopy returns this machine's sealed copy of a document, or nil if it has no valid one.
func (s *Store) IntactCopy(dir string, n pack.Name) []byte {
	for _, kind := range []string{path.Base(dir), pendingWrites} {
		sealed, _ := s.GetCached(kind, n)
		if _, err := s.OpenDoc(dir+n.String(), sealed); err == nil {
			return sealed
		}
	}
	return nil
}

// rewrite overwrites a document with the local copy if its size in the backend is wrong.
func (s *Store) rewrite(ctx context.Context, object string, n pack.Name) (repaired bool, err error) {
	sealed := s.IntactCopy(path.Dir(object)+"/", n)
	if sealed == nil {
		return false, nil
	}

	// A document that is gone or has the right size is not torn. If Head fails for just this document, rewrite it.
	info, err := s.backend.Head(ctx, object)
	switch {
	case errors.Is(err, upstream.ErrNotExist), err == nil && info.Size == int64(len(sealed)):
		return false, nil
	case err != nil && !isObjectError(ctx, err):
		return false, err
	}

	s.log.Warn("rewriting a truncated object", zap.String("object", object))
	err = s.PutSealed(ctx, object, sealed)
	if err != nil {
		return false, err
	}

	// Whatever truncated the document may have truncated packs too.
	s.DistrustPacks()
	return true, nil
}

// DistrustPacks makes the next [Store.VerifyPackSizes] list the packs. Call it on evidence of a loss.
func (s *Store) DistrustPacks() {
	s.refreshing.Lock()
	defer s.refreshing.Unlock()
	s.sizesVerified = false
}

// SuspectLoss makes the next [Store.VerifyPackSizes] check for missing packs again. t is the latest time at which the
// backend may have lost data. The call has no effect unless t is later than in all previous calls.
func (s *Store) SuspectLoss(t time.Time) {
	s.refreshing.Lock()
	defer s.refreshing.Unlock()
	if t.After(s.suspectedAt) {
		s.suspectedAt = t
		s.sizesVerified = false
	}
}

// VerifyPackSizes lists the packs in the backend and returns how many indexed packs are missing or have the wrong size.
// Those packs count as lost until the next comparison, so writers store their chunks again. After one comparison,
// further calls do nothing until a loss is suspected; see [Store.SuspectLoss]. Call [Store.Refresh] first.
//
// It does nothing on cloud drives, where a listing may omit new packs and costs a request for each of 256 folders.
func (s *Store) VerifyPackSizes(ctx context.Context) (lost int, err error) {
	s.refreshing.Lock()
	defer s.refreshing.Unlock()
	if s.backend.EventuallyConsistent() || s.sizesVerified {
		return 0, nil
	}

	// see removes each pack that has the expected size from unseen. The packs that remain are lost.
	unseen := s.expectedPacks()
	anyEmpty := false
	see := func(name pack.Name, found upstream.Info) {
		size, expected := unseen[name]
		anyEmpty = anyEmpty || (expected && found.Size == 0)
		if expected && size == found.Size {
			delete(unseen, name)
		}
	}

	// A file whose metadata is unreadable is listed as empty, and a damaged folder aborts the listing. In both cases,
	// look up the unseen packs individually, and do so twice to tell a brief outage from lasting damage.
	err = s.List(ctx, PackDir, see)
	if (err == nil && anyEmpty) || (err != nil && isObjectError(ctx, err)) {
		err = s.headEach(ctx, slices.Collect(maps.Keys(unseen)), see)
		if err == nil {
			err = s.headEach(ctx, slices.Collect(maps.Keys(unseen)), see)
		}
	}
	if err != nil {
		return 0, fmt.Errorf("comparing the packs with the index: %w", err)
	}

	s.sizesVerified = true
	return s.setAbsent(unseen), nil
}

// CountAbsent returns how many of the packs that [Store.VerifyPackSizes] has found missing are not marked for deletion.
func (s *Store) CountAbsent() (n int) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for name := range s.absent {
		if !s.removed.has(name) {
			n++
		}
	}
	return n
}

// expectedPacks returns the expected size of each pack in the backend. It includes the packs that the last call to
// [Store.VerifyPackSizes] did not find, since they may have reappeared.
func (s *Store) expectedPacks() map[pack.Name]int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	sizes := make(map[pack.Name]int64)
	for n := range s.table.Packs() {
		name := s.table.Name(n)
		_, absent := s.absent[name]
		if s.table.State(n) == table.Valid || (absent && !s.removed.has(name)) {
			sizes[name] = seal.SealedSize(int64(s.table.Size(n)))
		}
	}
	return sizes
}

// isObjectError reports whether err may be specific to one file or folder rather than a failure of the whole
// backend.
func isObjectError(ctx context.Context, err error) bool {
	general := errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, upstream.ErrDenied)
	return ctx.Err() == nil && (!general || isMediaError(err))
}

// isMediaError reports whether err means that a disk failed to read or write a sector.
func isMediaError(err error) bool {
	const (
		crc      = syscall.Errno(23)   // ERROR_CRC
		ioDevice = syscall.Errno(1117) // ERROR_IO_DEVICE
	)
	if runtime.GOOS == "windows" {
		return errors.Is(err, crc) || errors.Is(err, ioDevice)
	}
	return errors.Is(err, syscall.EIO)
}

// headEach sends a Head request for each pack and invokes the callback for those that exist. It is the fallback when
// the packs cannot be listed because a folder is damaged.
func (s *Store) headEach(ctx context.Context, packs []pack.Name, see func(pack.Name, upstream.Info)) error {
	for _, name := range packs {
		info, err := s.backend.Head(ctx, PackName(name))
		if err == nil {
			see(name, info)
		} else if !isObjectError(ctx, err) {
			return err
		}
	}

	// Check that the disk still works. If the whole disk fails, its packs must not count as lost.
	_, err := s.ListNames(ctx, IndexDir)
	return err
}

// setAbsent records the packs that [Store.VerifyPackSizes] found missing or of the wrong size, and returns how many of
// them are in the index.
func (s *Store) setAbsent(absent map[pack.Name]int64) (indexed int) {
	s.publishing.Lock()
	defer s.publishing.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()

	// Packs from an interrupted run are still pending. Keep the lost ones out of the next index object.
	s.pending = slices.DeleteFunc(s.pending, func(manifest *pack.Manifest) bool {
		_, lost := absent[manifest.Name]
		if lost {
			s.lost[manifest.Name] = true
			delete(absent, manifest.Name)
		}
		return lost
	})

	// Copy the map to free memory: it once contained all packs, and a Go map never shrinks.
	s.absent = maps.Collect(maps.All(absent))
	s.updateStates()
	return len(absent)
}
