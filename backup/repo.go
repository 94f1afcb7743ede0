package backup

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"sync"

	"go.uber.org/zap"

	"coffer/backup/pack"
	"coffer/backup/restore"
	"coffer/backup/store"
	"coffer/upstream/retry"
)

// Repo is an open repository. It is safe for concurrent use, also by other processes and machines.
type Repo struct {
	st      *store.Store
	bucket  Bucket
	log     *zap.Logger
	metrics *metrics
	memory  *stateFile

	removals struct {
		sync.Mutex
		read map[pack.Name]*removal
	}
}

// Open returns the repository of a target. It makes no request, and an empty target counts as an empty repository. So
// the caller must check first that the right disk is mounted.
func Open(c Config) (*Repo, error) {
	if c.Log == nil {
		c.Log = zap.NewNop()
	}
	st, err := store.Open(store.Config{Bucket: c.Bucket, Keys: c.Keys, CacheDir: c.CacheDir, Format: c.format, Log: c.Log})
	if err != nil {
		return nil, err
	}
	return &Repo{st: st, bucket: c.Bucket, log: c.Log, metrics: newMetrics(c.Metrics), memory: &stateFile{dir: c.StateDir, store: c.Keys.Store(), log: c.Log}}, nil
}

// Restore writes files of a snapshot into the directory To. It moves replaced files to the folder Replaced in To. All
// data is verified before it is written. Damaged files are reported and left out. Restore writes nothing outside To,
// even if there are symlinks.
func (r *Repo) Restore(ctx context.Context, s *Snapshot, o RestoreOptions) (Report, error) {
	if o.To == "" {
		return Report{}, errors.New("restoring: To is required")
	}
	ctx = retry.Long(ctx)
	o.To = filepath.ToSlash(o.To)
	if _, err := r.readRemovals(ctx); err != nil { // so that Restore avoids packs that a prune will delete
		r.log.Warn("some packs may be about to be removed", zap.Error(err))
	}
	saved := restore.Snapshot{Root: &s.root, Users: s.users, Groups: s.groups, Place: s.Place(), Itself: s.itself}
	switch file := s.File(); {
	case s.itself:
	case file != "":
		saved.Lead = []string{file}
	default:
		saved.Lead = s.Paths
	}
	rep, err := restore.Run(ctx, r.st, saved, o)
	r.metrics.restored.Add(float64(rep.Bytes))
	return rep, err
}

// UndoRestore reverses the restore that wrote record: it removes new files, and moves replaced files back. It keeps and
// reports files that have changed since.
func UndoRestore(record string) (Report, error) { return restore.Undo(record) }

// ErrNoUndo means that there is no restore to undo.
var ErrNoUndo = restore.ErrNoUndo

// ErrNeverSaved means that a snapshot contains only the name of a file or directory. See [Entry.Missing].
var ErrNeverSaved = restore.ErrNeverSaved

// utf8 replaces invalid bytes, because a CBOR text cannot contain them.
func utf8(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }
