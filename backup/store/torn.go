package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/backup/pack"
	"coffer/backup/table"
	"coffer/internal/durable"
	"coffer/seal"
	"coffer/upstream"
)

// A name does not prove an object. A stick that is pulled, or a NAS that loses power, can leave a file that is empty or
// too short. Such an object is torn. Readers may use its copy in the cache, but a writer must not build on it.

const (
	// writing is the folder of the cache with the documents whose writes have not succeeded yet.
	writing = "writing"

	// longestWrite is the time after which a write has certainly ended.
	longestWrite = 24 * time.Hour
)

// noteWriting keeps a document until done is called, so that [Store.MendTorn] can complete an interrupted write.
func (s *Store) noteWriting(object string, sealed []byte) (done func()) {
	if s.cache == "" {
		return func() {}
	}

	file := s.CacheFile(writing, path.Base(object))
	if err := durable.WriteFile(file, sealed, 0o600); err != nil {
		s.log.Warn("if this write is interrupted, the target may need a repair", zap.String("object", object), zap.Error(err))
	}
	return func() { _ = os.Remove(file) } // MendTorn removes it otherwise
}

// noteListed records whether a listed document may be torn: it is empty, or the cache has it with another size.
func (s *Store) noteListed(dir string, n pack.Name, listed upstream.Info) {
	if dir == PackDir || s.cache == "" {
		return
	}

	kept, err := os.Stat(s.CacheFile(path.Base(dir), n.String()))
	differs := err == nil && kept.Size() != listed.Size
	if listed.Size > 0 && !differs {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.torn[listed.Name] = n
}

// MendTorn writes the torn documents of the last listings again, if this machine has a copy. It reports whether it has
// written any. Other torn documents stay, because another machine may have a copy.
func (s *Store) MendTorn(ctx context.Context) (written bool, err error) {
	s.mu.Lock()
	torn := maps.Clone(s.torn)
	s.mu.Unlock()

	for object, n := range torn {
		mended, err := s.writeAgain(ctx, object, n)
		if err != nil {
			return written, fmt.Errorf("mending %s: %w", object, err)
		}
		written = written || mended

		s.mu.Lock()
		delete(s.torn, object)
		s.mu.Unlock()
	}

	for _, n := range s.KeptNames(writing) {
		if s.KeptFor(writing, n) > longestWrite {
			_ = os.Remove(s.CacheFile(writing, n.String())) // the next call tries again
		}
	}
	return written, nil
}

// writeAgain replaces a document by this machine's copy, if the bucket has it with another size.
func (s *Store) writeAgain(ctx context.Context, object string, n pack.Name) (mended bool, err error) {
	for _, kind := range []string{path.Dir(object), writing} {
		sealed, _ := s.Kept(kind, n)
		if _, err := s.OpenDoc(object, sealed); err != nil {
			continue
		}

		info, err := s.bucket.Head(ctx, object)
		switch {
		case errors.Is(err, upstream.ErrNotExist), err == nil && info.Size == int64(len(sealed)):
			return false, nil
		case err != nil && !errors.Is(err, upstream.ErrDamaged):
			return false, err
		}

		s.log.Warn("a torn object is written again", zap.String("object", object))
		return true, s.PutSealed(ctx, object, sealed)
	}
	return false, nil
}

// Doubt notes that the bucket may have lost data until t.
func (s *Store) Doubt(t time.Time) {
	s.refreshing.Lock()
	defer s.refreshing.Unlock()
	if !s.compared.After(t) {
		s.compared = time.Time{}
	}
}

// ComparePacks lists the packs, unless it has done so since the last [Store.Doubt]. A pack that is missing or has another
// size is lost from now on, so writers store its chunks again. It returns how many of these packs are in the index. Call
// [Store.Refresh] first.
//
// It does nothing on a cloud drive, whose list may lack new packs, and takes a request for each of 256 folders.
func (s *Store) ComparePacks(ctx context.Context) (lost int, err error) {
	// The numbers of the packs stay the same while there is no refresh.
	s.refreshing.Lock()
	defer s.refreshing.Unlock()
	if s.bucket.ListsLate() || !s.compared.IsZero() {
		return 0, nil
	}

	began := time.Now()
	unseen := s.validPacks()
	see := func(name pack.Name, found upstream.Info) {
		if size, ok := unseen[name]; ok && size == found.Size {
			delete(unseen, name)
		}
	}

	err = s.List(ctx, PackDir, see)
	if isFileError(err) {
		err = s.headEach(ctx, slices.Collect(maps.Keys(unseen)), see)
	}
	if err != nil {
		return 0, fmt.Errorf("comparing the packs with the index: %w", err)
	}

	s.compared = began
	return s.loseAll(unseen), nil
}

// validPacks returns the size that each valid pack must have in the bucket.
func (s *Store) validPacks() map[pack.Name]int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	sizes := make(map[pack.Name]int64)
	for n := range s.table.Packs() {
		if s.table.State(n) == table.Valid {
			sizes[s.table.Name(n)] = seal.SealedSize(int64(s.table.Size(n)))
		}
	}
	return sizes
}

// isFileError reports whether err is about one file or folder of a disk. The rest of the disk may work.
func isFileError(err error) bool { return errors.As(err, new(*fs.PathError)) }

// headEach calls see for each of the packs that can be opened. It replaces a listing that a damaged folder has ended.
func (s *Store) headEach(ctx context.Context, packs []pack.Name, see func(pack.Name, upstream.Info)) error {
	for _, name := range packs {
		info, err := s.bucket.Head(ctx, PackName(name))
		switch {
		case err == nil:
			see(name, info)
		case !isFileError(err) && !errors.Is(err, upstream.ErrNotExist) && !errors.Is(err, upstream.ErrDamaged):
			return err
		}
	}

	// If the whole disk fails, its packs are not lost.
	_, err := s.ListNames(ctx, IndexDir)
	return err
}

// loseAll marks packs as lost, and returns how many of them are in the index.
func (s *Store) loseAll(packs map[pack.Name]int64) (indexed int) {
	for name := range packs {
		s.Lose(name)
	}

	// The packs of an interrupted run wait for the next index object, which must not describe the lost ones.
	s.publishing.Lock()
	defer s.publishing.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	waiting := len(s.pending)
	s.pending = slices.DeleteFunc(s.pending, func(rec *pack.Record) bool {
		_, lost := packs[rec.Name]
		return lost
	})
	return len(packs) - (waiting - len(s.pending))
}
