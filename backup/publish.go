package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/backup/chunk"
	"coffer/backup/pack"
	"coffer/backup/store"
	"coffer/upstream"
)

var (
	// ErrUnconfirmed means that a snapshot was stored, but a removal cannot be read. That removal may name data of the
	// snapshot, which would then be deleted. Another backup would have the same problem.
	ErrUnconfirmed = errors.New("the backup is stored, but not confirmed")

	// errOvertaken means that a prune deleted data of the snapshot, and that only the source may still have this data.
	errOvertaken = errors.New("a prune removed data that this run relied on")
)

// publications is the number of times that a run tries to publish a snapshot.
const publications = 10

// publishing publishes the snapshots of one run.
type publishing struct {
	r          *Repo
	losses     int // [store.Store.Losses] when all chunks were last known to be stored; -1: unknown
	all        []*Snapshot
	history    pack.Name
	earlier    []pastline
	unrecorded bool          // see [Snapshot]
	foreign    bool          // do not record that this machine wrote the next snapshot
	later      time.Duration // for the next snapshot; see [Snapshot.order]
}

// begin reads the removals, the snapshots and the index.
func (r *Repo) begin(ctx context.Context) (*publishing, error) {
	p := &publishing{r: r}
	l, err := r.list(ctx) // reads the removals first
	if err != nil {
		return nil, err
	}
	if err := l.problem(); err != nil { // a damaged snapshot must not stop new backups
		r.log.Warn("some snapshots cannot be read", zap.Error(err))
	}
	if err := r.st.Refresh(ctx); err != nil {
		return nil, err
	}
	p.losses, p.all = r.st.Losses(), l.counted
	return p, p.join(ctx)
}

// publish writes s, and then checks that valid packs contain all its data. Afterwards, the data is safe: a prune first
// names packs in a removal. Only a later prune deletes these packs, and that prune sees the snapshot. FORMAT.md
// contains the proof.
func (p *publishing) publish(ctx context.Context, s *Snapshot) error {
	if s.history == (pack.Name{}) {
		s.history, s.earlier, s.unrecorded = p.history, p.earlier, p.unrecorded
		s.History = s.history.String()
	}
	for range publications {
		if err := p.write(ctx, s); err != nil {
			return err
		}
		whole, missing, err := p.look(ctx, s)
		if errors.Is(err, errBadRemoval) {
			return fmt.Errorf("%w: %w", ErrUnconfirmed, err)
		}
		if err != nil && !errors.Is(err, errOvertaken) {
			return err
		}
		if err == nil && whole {
			p.r.memory.saw([]*Snapshot{s}, nil, p.r.st.Removed)
			p.all = append(p.all, s)
			return nil
		}
		if err == nil {
			err = p.r.storeAgain(ctx, missing)
		}
		if err != nil {
			return err
		}
	}
	return errors.New("the storage loses each snapshot that is written")
}

// write stores s under a new name. If s already has a name, the new object is the next version of s.
func (p *publishing) write(ctx context.Context, s *Snapshot) error {
	r := p.r
	if s.name != (pack.Name{}) {
		s.generation++
	}
	payload, err := s.encode()
	if err != nil {
		return err
	}
	if _, err := decodeSnapshot(s.name, payload); err != nil {
		return fmt.Errorf("writing a snapshot that a reader would refuse: %v", err)
	}
	n, sealed := r.st.SealDoc(store.SnapshotDir, payload)
	s.name, s.ID = n, n.String()
	if s.generation == 0 {
		s.first = n
	}
	_ = r.memory.with(func(m *machineState) { // first, because even a failed request may store the snapshot
		if v := s.version(); !p.foreign && !slices.Contains(m.Wrote, v) {
			m.Wrote = append(m.Wrote, v)
		}
	})
	if err := r.st.PutSealed(ctx, store.SnapshotDir+s.ID, sealed); err != nil {
		return err
	}
	r.st.Keep("snapshots", n, sealed)
	return nil
}

// look reports whether the snapshot exists, no removal names it, and valid packs contain all its chunks. Otherwise, it
// also returns the missing chunks, if there are any.
func (p *publishing) look(ctx context.Context, s *Snapshot) (whole bool, missing chunkSet, err error) {
	r := p.r
	if _, err := r.readRemovals(ctx); err != nil {
		return false, nil, err
	}
	if err := r.st.Refresh(ctx); err != nil {
		return false, nil, err
	}
	if err := r.st.Confirm(ctx); err != nil {
		return false, nil, err
	}
	_, err = r.bucket.Head(ctx, store.SnapshotDir+s.ID)
	gone := errors.Is(err, upstream.ErrNotExist)
	if err != nil && !gone {
		return false, nil, fmt.Errorf("confirming the snapshot: %w", err)
	}
	if losses := r.st.Losses(); losses != p.losses {
		if missing, err = r.missing(ctx, s); err != nil {
			return false, nil, err
		}
		if len(missing) == 0 {
			p.losses = losses
		}
	}
	return len(missing) == 0 && !gone && !r.st.Removed(s.name), missing, nil
}

// missing returns the chunks that s needs and that no valid pack contains.
func (r *Repo) missing(ctx context.Context, s *Snapshot) (chunkSet, error) {
	missing, _, err := r.lacking(ctx, r.st.NodeData, s)
	if store.IsLost(err) {
		return nil, fmt.Errorf("%w: %w", errOvertaken, err)
	}
	if err != nil || len(missing) == 0 {
		return nil, err
	}
	return missing, nil
}

// storeAgain copies missing chunks to new packs. It finds them in removed packs that still exist. If these are deleted,
// too, the error is errOvertaken.
func (r *Repo) storeAgain(ctx context.Context, missing chunkSet) error {
	lost, err := r.recover(ctx, missing, r.st.Chunk)
	if err != nil {
		return err
	}
	if len(lost) > 0 {
		return fmt.Errorf("%w: %w", errOvertaken, r.st.Missing(lost[0]))
	}
	return nil
}

// recover gets chunks from fetch and stores them again. lost are the chunks that fetch could not find.
func (r *Repo) recover(ctx context.Context, missing chunkSet, fetch func(context.Context, chunk.ID, bool) ([]byte, error)) (lost []chunk.ID, err error) {
	w := r.st.NewWriter(ctx)
	for id, node := range missing {
		data, err := fetch(ctx, id, false)
		switch {
		case store.IsLost(err):
			lost = append(lost, id)
			continue
		case err != nil:
		case node:
			err = w.Tree(id, data)
		default:
			j := store.NewJob(chunk.Flat(data))
			j.Add(data, nil, nil)
			err = w.Submit(j)
		}
		if err != nil {
			w.Fail(err)
			break
		}
	}
	return lost, w.Finish()
}
