package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

// The files of the replica are called "s3/ID/index/base.GENERATION" and "s3/ID/index/delta.GENERATION".
const (
	replicaFolder = "index/"
	baseTag       = replicaFolder + "base."
	deltaTag      = replicaFolder + "delta."
)

func (s *Store) replicaName(f index.ReplicaFile) string {
	if f.Base {
		return withGeneration(s.prefix()+baseTag, f.Generation)
	}
	return withGeneration(s.prefix()+deltaTag, f.Generation)
}

// parseReplicaName returns the generation and the kind of a file of the replica, or false for any other name.
func (s *Store) parseReplicaName(name string) (index.ReplicaFile, bool) {
	if !strings.Contains(name, "/"+replicaFolder) {
		return index.ReplicaFile{}, false
	}
	rest, generation, ok := cutGeneration(name)
	f := index.ReplicaFile{Generation: generation, Base: rest == s.prefix()+baseTag}
	return f, ok && s.replicaName(f) == name
}

// Exist reports whether the backend lists a bucket, an object or a foreign file in the store with the given ID. The replica does
// not count, because it outlives the last bucket.
func Exist(ctx context.Context, backend upstream.Backend, id seal.ID) (bool, error) {
	found := errors.New("found a file")
	prefix := upstream.ObjectsFolder(id)
	err := backend.List(ctx, prefix, "", func(info upstream.Info) error {
		if strings.HasPrefix(info.Name, prefix+replicaFolder) {
			return nil
		}
		return found
	})
	if errors.Is(err, found) {
		return true, nil
	}
	return false, err
}

// survey merges the files of the replica that this index has not written, and checks those that it has. It precedes each
// comparison, so that a missing file counts as lost only if the replica has no tombstone for it.
func (m *replicaMerge) survey(ctx context.Context) error {
	r := &m.replica
	r.upkeep.Lock()
	defer r.upkeep.Unlock()

	listed, err := m.listReplica(ctx)
	if err != nil {
		return err
	}
	own, err := m.ownReplicaFiles(ctx)
	if err != nil {
		return err
	}
	if err := m.checkOwnFiles(ctx, own, listed); err != nil {
		return err
	}
	if err := m.mergeFiles(ctx, m.unreadFiles(listed, own)); err != nil {
		return err
	}
	r.surveyed = true
	return nil
}

// listReplica returns the files of the replica by name, with their sizes in the listing.
func (s *Store) listReplica(ctx context.Context) (map[string]index.ReplicaFile, error) {
	listed := make(map[string]index.ReplicaFile)
	err := s.backend.List(ctx, s.prefix()+replicaFolder, "", func(info upstream.Info) error {
		if f, ok := s.parseReplicaName(info.Name); ok {
			f.Size = info.Size
			listed[info.Name] = f
		}
		return nil
	})
	return listed, err
}

// unreadFiles returns the listed files that this index has neither written nor merged, newest first. It modifies listed.
func (s *Store) unreadFiles(listed map[string]index.ReplicaFile, own []index.ReplicaFile) (unread []index.ReplicaFile) {
	for _, f := range own {
		delete(listed, s.replicaName(f))
	}
	for name, f := range listed {
		if _, known := s.replica.others[name]; !known {
			unread = append(unread, f)
		}
	}
	slices.SortFunc(unread, func(a, b index.ReplicaFile) int { return cmp.Compare(b.Generation, a.Generation) })
	return unread
}

// checkOwnFiles makes the next compaction write a base if the backend has lost or damaged a file of this index.
func (m *replicaMerge) checkOwnFiles(ctx context.Context, own []index.ReplicaFile, listed map[string]index.ReplicaFile) error {
	for _, f := range own {
		name := m.replicaName(f)
		if listed[name].Size >= f.Size && !m.opts.verify.has(name) {
			continue
		}

		skip := func(*index.Record) error { return nil }
		err := m.scrub(ctx, name, func(ctx context.Context) error { return m.readReplicaFile(ctx, name, skip) })
		if missingOrDamaged(err) {
			m.log.Warn("a file of the index on the target is missing or damaged; replacing it", zap.Error(err))
			m.replica.broken = true
		} else if err != nil {
			return err
		}
	}
	return nil
}

// readReplicaFile calls fn for each record in the named file. Each record is authentic, even if the rest of the file is damaged.
func (s *Store) readReplicaFile(ctx context.Context, name string, fn func(*index.Record) error) error {
	body, info, err := s.backend.Get(ctx, name, 0, -1)
	if err != nil {
		return err
	}
	defer body.Close()

	source := func(context.Context, int64, int64) (io.ReadCloser, error) { return io.NopCloser(body), nil }
	plain, err := seal.ReadStart(ctx, source, info.Size, info.Size, s.keys, name)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	defer plain.Close()
	return index.ReadRecords(plain, fn)
}

// replicaMerge imports files of the replica into the index.
type replicaMerge struct {
	*Store
	opts       reconcileOptions
	progress   *Rebuild
	newestBase uint64 // the generation of the newest intact base so far

	results sync.Mutex // guards replica.others while files are read concurrently
}

// mergeFiles imports the given files, which must be sorted newest first.
func (m *replicaMerge) mergeFiles(ctx context.Context, files []index.ReplicaFile) error {
	for range files {
		m.progress.addListed(replicaFolder)
	}
	for _, f := range files {
		if !f.Base {
			continue
		}
		intact, err := m.mergeFile(ctx, f)
		if err != nil {
			return err
		}
		if intact {
			m.newestBase = max(m.newestBase, f.Generation)
		}
	}

	deltas, ctx := errgroup.WithContext(ctx)
	deltas.SetLimit(backgroundWorkers)
	for _, f := range files {
		if !f.Base {
			deltas.Go(func() error {
				_, err := m.mergeFile(ctx, f)
				return err
			})
		}
	}
	return deltas.Wait()
}

// mergeFile imports the records of f, and reports whether all of f was there and intact.
//
// Tombstones are true forever, so it takes them from any file. It takes rows only during a takeover, and not from before the newest
// base, which may have dropped their tombstones.
func (m *replicaMerge) mergeFile(ctx context.Context, f index.ReplicaFile) (intact bool, err error) {
	defer m.progress.addDone(1)
	name := m.replicaName(f)
	err = m.readOrRepair(ctx, func(ctx context.Context) error {
		switch withRows := m.opts.takeover && f.Generation > m.newestBase; {
		case withRows && f.Base:
			return m.loadBase(ctx, name)
		case withRows:
			return m.readReplicaFile(ctx, name, func(r *index.Record) error { return m.mergeRecord(ctx, r) })
		}
		return m.readReplicaFile(ctx, name, func(r *index.Record) error {
			r.Object = nil
			return m.mergeRecord(ctx, r)
		})
	})
	if err == nil {
		// The next base needs a higher generation than this file, even if the claim was lost.
		err = m.observe(ctx, f.Generation)
	}

	m.results.Lock()
	defer m.results.Unlock()
	switch {
	case errors.Is(err, upstream.ErrNotExist):
		// A predecessor deletes a file only after storing its replacement, which the next survey finds.
		return false, nil
	case isDamage(err):
		m.log.Warn("a file of the index on the target is damaged, so deleted objects may be reported as lost", zap.Error(err))
	case err != nil:
		return false, err
	}
	m.replica.others[name] = false
	return err == nil, nil
}

// loadBase imports the named base before the store serves clients, which is fastest if the index is new.
func (m *replicaMerge) loadBase(ctx context.Context, name string) error {
	loader, err := m.index.NewLoader()
	if err != nil {
		return err
	}
	err = m.readReplicaFile(ctx, name, func(r *index.Record) error {
		if err := m.observe(ctx, r.LastGeneration()); err != nil {
			return err
		}
		if loaded, err := loader.Load(r); loaded || err != nil {
			return err
		}
		return m.mergeRecord(ctx, r)
	})
	return cmp.Or(loader.Close(), err)
}

// mergeRecord imports r, and notes if it vouches for the existence of its version.
func (m *replicaMerge) mergeRecord(ctx context.Context, r *index.Record) error {
	if r.Object == nil && r.DeletedUpTo == 0 {
		return nil
	}
	if err := m.observe(ctx, r.LastGeneration()); err != nil {
		return err
	}
	unlock, err := m.lockKey(ctx, r.Bucket, r.Key)
	if err != nil {
		return err
	}
	defer unlock()

	hasLiveRow, err := m.index.Import(r)
	if hasLiveRow {
		m.opts.unvouched.remove(r.Name)
	}
	return err
}
