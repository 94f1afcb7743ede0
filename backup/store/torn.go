package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"coffer/backup/pack"
	"coffer/backup/table"
	"coffer/seal"
	"coffer/upstream"
)

// A name does not prove an object. A stick that is pulled, or a NAS that loses power, can leave a file that is empty or
// too short. Such an object is torn. Neither the cache nor the index may vouch for it.

// noteListed records whether a listed object is torn: it is empty, or it is a document that has another size in the cache.
func (s *Store) noteListed(dir string, n pack.Name, listed upstream.Info) {
	torn := listed.Size == 0
	if !torn && dir != PackDir && s.cache != "" {
		kept, err := os.Stat(s.CacheFile(path.Base(dir), n.String()))
		torn = err == nil && kept.Size() != listed.Size
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if torn {
		s.torn[listed.Name] = listed.Size
	} else {
		delete(s.torn, listed.Name)
	}
}

// Torn reports whether the last listing showed an object as empty, or with another size than the cache has.
func (s *Store) Torn(object string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	_, torn := s.torn[object]
	return torn
}

// MendTorn replaces the torn documents of the last listings by their copies in the cache, and deletes other empty
// objects. It reports whether it has changed the bucket. It only logs errors, because readers report the damage.
func (s *Store) MendTorn(ctx context.Context) (changed bool) {
	s.mu.RLock()
	torn := maps.Clone(s.torn)
	s.mu.RUnlock()

	for object, size := range torn {
		mended, err := s.mend(ctx, object, size)
		if err != nil {
			s.log.Warn("a torn object cannot be mended", zap.String("object", object), zap.Error(err))
			continue
		}
		if mended {
			s.log.Warn("a torn object was mended", zap.String("object", object), zap.Int64("size", size))
			changed = true
		}

		s.mu.Lock()
		if mended || size == 0 {
			delete(s.torn, object)
		}
		s.mu.Unlock()
	}
	return changed
}

// mend repairs one object, which had size in the listing.
func (s *Store) mend(ctx context.Context, object string, size int64) (mended bool, err error) {
	// A cloud drive may show an object while another machine still writes it.
	if s.bucket.ListsLate() {
		return false, nil
	}

	info, err := s.bucket.Head(ctx, object)
	switch {
	case errors.Is(err, upstream.ErrNotExist), err == nil && info.Size != size:
		return false, nil
	case err != nil && !errors.Is(err, upstream.ErrDamaged):
		return false, err
	}

	kind, name, _ := strings.Cut(object, "/")
	if n, err := pack.ParseName(name); err == nil {
		sealed, _ := s.Kept(kind, n)
		if _, err := s.OpenDoc(object, sealed); err == nil {
			return true, s.PutSealed(ctx, object, sealed)
		}
	}
	if size > 0 {
		return false, nil
	}
	return true, s.bucket.Delete(ctx, object)
}

// Doubt notes that the bucket may have lost data until t.
func (s *Store) Doubt(t time.Time) {
	s.refreshing.Lock()
	defer s.refreshing.Unlock()
	if !s.compared.After(t) {
		s.compared = time.Time{}
	}
}

// ComparePacks lists the packs, unless it has done so since the last [Store.Doubt]. A pack of the index that is missing
// or has another size is lost from now on, so writers store its chunks again. Call [Store.Refresh] first.
//
// It does nothing on a cloud drive, whose list may lack new packs, and takes a request for each of 256 folders.
func (s *Store) ComparePacks(ctx context.Context) error {
	// The numbers of the packs stay the same while there is no refresh.
	s.refreshing.Lock()
	defer s.refreshing.Unlock()
	if s.bucket.ListsLate() || !s.compared.IsZero() {
		return nil
	}

	began := time.Now()
	s.mu.RLock()
	sound := make([]bool, s.table.Packs())
	s.mu.RUnlock()
	err := s.List(ctx, PackDir, func(name pack.Name, listed upstream.Info) {
		s.mu.RLock()
		defer s.mu.RUnlock()
		if n, ok := s.table.Number(name); ok && n < len(sound) {
			sound[n] = listed.Size == seal.SealedSize(int64(s.table.Size(n)))
		}
	})
	if err != nil {
		return fmt.Errorf("comparing the packs with the index: %w", err)
	}

	if lost := s.loseOthers(sound); lost > 0 {
		s.log.Warn("packs are missing or torn, so their files are stored again", zap.Int("packs", lost))
	}
	s.compared = began
	return nil
}

// loseOthers marks the valid packs that are not sound as lost, and returns their number.
func (s *Store) loseOthers(sound []bool) (lost int) {
	s.publishing.Lock()
	defer s.publishing.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	for n, ok := range sound {
		if !ok && s.table.State(n) == table.Valid {
			s.lost[s.table.Name(n)] = true
			s.setState(n, false)
			lost++
		}
	}

	// The packs of an interrupted run wait for the next index object, which must not describe the lost ones.
	s.pending = slices.DeleteFunc(s.pending, func(rec *pack.Record) bool { return s.lost[rec.Name] })
	return lost
}
