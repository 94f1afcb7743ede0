// Package backup stores encrypted, deduplicated snapshots of directory trees in a repository on an untrusted backend.
//
// Files are split by content-defined chunking and deduplicated across all snapshots. Directories are stored as chunks
// as well, so an unchanged subtree costs nothing. Chunks are compressed together in segments, which are batched into
// packs of about 24 MiB and encrypted before they leave the machine. Any number of machines may back up and prune
// concurrently.
//
//	packs/xx/NAME    segments of chunks, followed by a footer that describes them
//	index/NAME       maps chunks to packs; can be rebuilt from the pack footers
//	snapshots/NAME   the time, machine, source and root directory of one backup
//	tombstones/NAME  packs and snapshots that are marked as deleted
//
// This package creates and restores snapshots, and imports them from restic or from a coffer repository with a
// different key. Imported data is rechunked and re-encrypted, so the backend cannot tell what the two repositories
// have in common.
//
// Package snapshot lists, publishes, browses and forgets snapshots, and package maintenance prunes, checks and
// repairs a repository. FORMAT.md specifies the format and proves that saved data is never lost.
package backup

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"coffer/backup/change"
	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/internal/metric"
	"coffer/seal"
	"coffer/upstream"
)

// Config describes a repository. Backend and Keys are required.
type Config struct {
	Backend  upstream.Backend // required: the folder of the repository
	Keys     *seal.Keys       // required: the keys of the target
	CacheDir string           // private folder for the cache; may be lost or full; empty: no cache
	StateDir string           // private folder for the local state of all targets; may be lost or full; empty: none
	SaveLock string           // see [snapshot.Manager.SaveLock]; empty: none
	OnShare  func() bool      // see [snapshot.Manager.OnShare]; nil: never
	Log      *zap.Logger      // nil logs nothing
	Metrics  metric.Registry  // nil registers nothing
	Format   store.Format     // zero: [store.DefaultFormat]
}

// SmallFormat is for machines with little memory. It has the default chunks, so it deduplicates against the backups of
// other machines.
func SmallFormat() store.Format {
	f := store.DefaultFormat
	f.PackSize = 8 << 20
	f.Cores = 1
	return f
}

// PhoneFormat is tuned for phones. Compared with the default, it uses less memory, loses less work when the process
// is killed, and uploads less of a modified database.
var PhoneFormat = store.Format{
	Chunk:             chunk.Params{Min: 128 << 10, Normal: 256 << 10, Max: 512 << 10, Candidate: 8, Short: 12, Long: 8},
	PackSize:          4 << 20,
	SegmentSize:       512 << 10,
	ChunksInMemory:    1 << 17,
	DatabaseChunkSize: 16 << 10,
	Cores:             2,
}

// Repo is an open repository. It is safe for concurrent use, and other processes and machines may use the repository
// at the same time.
type Repo struct {
	*snapshot.Manager       // Snapshots, Forget
	*snapshot.Browser       // Stat, List, ReadFile, Diff, Search
	*maintenance.Maintainer // Prune, Check, Repair

	metrics *metrics
}

// Open opens the repository at a target without making any requests. An empty target is treated as an empty
// repository, so the caller must first check that the right disk is mounted.
func Open(c Config) (*Repo, error) {
	log := cmp.Or(c.Log, zap.NewNop())
	storage, err := store.Open(store.Config{
		Backend:  c.Backend,
		Keys:     c.Keys,
		CacheDir: c.CacheDir,
		Format:   c.Format,
		Log:      log,
	})
	if err != nil {
		return nil, err
	}

	state := &snapshot.LocalState{Dir: c.StateDir, Repo: c.Keys.RepositoryID(), Log: log}
	snapshots := &snapshot.Manager{Store: storage, LocalState: state, SaveLock: c.SaveLock, OnShare: c.OnShare}
	metrics := newMetrics(c.Metrics)
	return &Repo{
		Manager:    snapshots,
		Browser:    snapshot.NewBrowser(storage),
		Maintainer: maintenance.New(snapshots, metrics.problems),
		metrics:    metrics,
	}, nil
}

// Tree returns a view of s that package change can compare with other snapshots.
func (r *Repo) Tree(s *snapshot.Snapshot) change.Tree { return change.NewTree(r.Store, s) }

// Restore writes the files of a snapshot to o.To, moving any files it replaces to the folder Replaced in o.To. Data
// is verified before it is written, and damaged files are reported and skipped. Restore never writes outside o.To,
// even through symlinks.
func (r *Repo) Restore(ctx context.Context, s *snapshot.Snapshot, o restore.Options) (report.Report, error) {
	if o.To == "" {
		return report.Report{}, errors.New("restoring: To is required")
	}
	ctx = upstream.LongTask(ctx)
	o.To = filepath.ToSlash(o.To)

	// Load the tombstones so that the restore avoids packs that a prune is about to delete.
	if err := r.RefreshTombstones(ctx); err != nil {
		r.Log.Warn("cannot tell which packs are marked for deletion", zap.Error(err))
	}

	rep, err := restore.Run(ctx, r.Store, restoreSource(s), o)
	r.metrics.restored.Add(float64(rep.Bytes))
	r.RecordRestoreDamage(rep.Failed)
	return rep, err
}

// RecordRestoreDamage records the damage that has kept a restore from reading files, if any.
func (r *Repo) RecordRestoreDamage(failed []report.FileError) {
	if !slices.ContainsFunc(failed, func(f report.FileError) bool { return f.Cause == report.CauseDamaged }) {
		return
	}

	// If no pack is to blame, the index does not list the data.
	objects := r.Store.LostObjects()
	if len(objects) == 0 {
		objects = []string{store.IndexDir}
	}
	r.RecordDamage(objects, nil)
}

// Preview calls visit for each file that [Repo.Restore] would change; see [restore.Preview].
func (r *Repo) Preview(
	ctx context.Context, s *snapshot.Snapshot, o restore.Options, visit func(restore.Difference),
) ([]report.FileError, error) {
	o.To = filepath.ToSlash(o.To)
	return restore.Preview(upstream.LongTask(ctx), r.Store, restoreSource(s), o, visit)
}

func restoreSource(s *snapshot.Snapshot) restore.Snapshot {
	return restore.Snapshot{Root: &s.Root, Users: s.Users, Groups: s.Groups, TopDir: s.TopDir(), SingleFile: s.SingleFile}
}
