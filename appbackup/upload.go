package appbackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/upstream"
)

// The limits for the new files in one round, in bytes. Rounds double in size, so that a round that does not fit wastes
// at most about half of the free space until a prune deletes its packs.
const (
	firstRoundBytes = 4 << 20
	maxRoundBytes   = 256 << 20
)

// An upload stores one export and the files in rounds, so that the export never waits for media. Each round is a
// snapshot that can be restored. It has the export, the files that were stored earlier, and some new files. The other
// new files are deferred, which means that the snapshot has only their names, as for unreadable files.
//
// On most nights, all new files fit into the first round.
type upload struct {
	*call
	reserve   []int64 // see [reservePieces]
	inodeSalt uint64  // see [area]; with one salt for all rounds, the export is read only once

	last          *snapshot.Snapshot // of the last round; nil before the first
	incompleteErr error              // why last lacks files other than the deferred ones; may be nil
	deferred      map[string]int64   // the sizes of the deferred files in bytes, by path in Files
}

// filesFullError marks an [upstream.ErrFull] that has occurred with the export and the reserve in place.
type filesFullError struct{ error }

func (e filesFullError) Unwrap() error { return e.error }

// backUp exports the app's data, and stores it along with the files. It records each snapshot for [Backup.Status].
//
// It returns the last snapshot, or nil if the export was not stored. A snapshot comes with an error if it lacks files,
// if the drive is too full for the reserve, or if a prune may delete some of its data ([snapshot.ErrUnconfirmed]).
func (c *call) backUp(ctx context.Context) (*snapshot.Snapshot, error) {
	if err := c.checkFiles(); err != nil {
		return nil, err
	}

	// If the export cannot be removed now, the next run reports it.
	defer os.RemoveAll(c.path(exportDir))
	exportBytes, err := c.export(ctx)
	if err != nil {
		return nil, err
	}

	filesBytes, outsideLink, err := c.surveyFiles()
	if err != nil {
		return nil, err
	}
	c.progress.total = max(c.progress.total, exportBytes+filesBytes)

	u := &upload{call: c, reserve: reservePieces(exportBytes), inodeSalt: rand.Uint64()}
	if err := u.storeExport(ctx); err != nil {
		return u.last, err
	}

	// New files must not take the room of the next exports.
	err = c.backend.fillReserve(ctx, u.reserve)
	if err == nil {
		if err = u.storeFiles(ctx); errors.Is(err, upstream.ErrFull) {
			err = filesFullError{err}
		}
	}
	if errors.Is(err, upstream.ErrFull) {
		const text = "the export is stored, but the drive is nearly full (files without room: %d): %w"
		err = fmt.Errorf(text, len(u.deferred), err)
	}
	if outsideLink != "" {
		const text = "%w: the link %s leads out of Files, so its target is not backed up"
		u.incompleteErr = cmp.Or(u.incompleteErr, fmt.Errorf(text, ErrInput, outsideLink))
	}

	// After a cancellation, the headroom stays for the run that continues the upload.
	return u.last, cmp.Or(err, c.backend.releaseHeadroom(ctx), u.incompleteErr)
}

// storeExport runs the first round, and repeats it with a smaller plan as long as the drive is full.
func (u *upload) storeExport(ctx context.Context) error {
	stored, err := u.listStoredFiles(ctx)
	if err != nil {
		return err
	}
	missing, err := u.backend.missingPieces(ctx, u.reserve)
	if err != nil {
		return err
	}

	// The first backup has not made its reserve yet.
	shortOfSpace := len(missing) > 0 && !u.LastBackup.IsZero()
	for _, plan := range firstRoundPlans(stored, shortOfSpace) {
		if err = u.firstRound(ctx, plan); !errors.Is(err, upstream.ErrFull) {
			break
		}
	}
	return err
}

// roundPlan says what the first round stores besides the export.
type roundPlan struct {
	// A file that looks like a stored one is always read, because it needs no room. If it were deferred after the app
	// has renamed it, its only copy would expire with the older snapshots.
	looksStored func(*tree.Entry) bool

	newBytes   int64 // the limit for all other files
	useReserve bool  // the round may take the room of the reserve
}

// firstRoundPlans returns at least one plan, starting with the one that stores most.
func firstRoundPlans(stored storedFiles, shortOfSpace bool) (plans []roundPlan) {
	if !shortOfSpace {
		plans = append(plans, roundPlan{looksStored: stored.mayBeMoved, newBytes: firstRoundBytes})
	}
	if len(stored.goneSizes) > 0 {
		plans = append(plans, roundPlan{looksStored: stored.mayBeMoved, useReserve: true})
	}
	return append(plans, roundPlan{looksStored: stored.mayBeRenamed, useReserve: true})
}

// firstRound stores the export and the files that the plan allows, and records the others in u.deferred.
func (u *upload) firstRound(ctx context.Context, plan roundPlan) error {
	if plan.useReserve {
		ctx = upstream.WithReserve(ctx)
	}

	var mu sync.Mutex
	space := plan.newBytes
	deferred := make(map[string]int64)
	err := u.round(ctx, func(path string, e *tree.Entry) bool {
		mu.Lock()
		defer mu.Unlock()

		switch {
		case plan.looksStored(e):
		case e.Size <= space:
			space -= e.Size
		default:
			deferred[path] = e.Size
			return true
		}
		return false
	})
	if err == nil {
		u.deferred = deferred
	}
	return err
}

// storeFiles stores the deferred files, the smallest first, until the drive is full.
func (u *upload) storeFiles(ctx context.Context) error {
	queue := slices.SortedFunc(maps.Keys(u.deferred), func(a, b string) int {
		return cmp.Or(cmp.Compare(u.deferred[a], u.deferred[b]), strings.Compare(a, b))
	})

	for limit := int64(firstRoundBytes); len(queue) > 0; limit = min(2*limit, maxRoundBytes) {
		space, err := u.spaceForFiles(ctx)
		if err != nil {
			return err
		}
		if u.deferred[queue[0]] > space {
			return upstream.ErrFull
		}

		batch := map[string]bool{queue[0]: true}
		size := u.deferred[queue[0]]
		for queue = queue[1:]; len(queue) > 0 && size+u.deferred[queue[0]] <= min(limit, space); queue = queue[1:] {
			batch[queue[0]] = true
			size += u.deferred[queue[0]]
		}

		if space == unknownSpace {
			if err := u.backend.holdHeadroom(ctx, size); err != nil {
				return err
			}
		}
		err = u.nextRound(ctx, batch)
		if errors.Is(err, upstream.ErrFull) {
			return cmp.Or(u.keepCheckpointed(ctx), err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// unknownSpace means that only an attempt can tell whether files fit.
const unknownSpace = math.MaxInt64

// spaceForFiles returns how many bytes of files are worth trying, or unknownSpace. Without such a limit, a video that
// does not fit is uploaded up to the end of the drive again every few days.
func (u *upload) spaceForFiles(ctx context.Context) (int64, error) {
	// An interrupted upload needs less room than the size of its files.
	all, err := u.phoneSnapshots(ctx)
	if err != nil || slices.ContainsFunc(all, u.isOwnCheckpoint) {
		return unknownSpace, err
	}
	free, err := u.backend.Free(ctx)
	if err != nil || free == math.MaxInt64 {
		return unknownSpace, err
	}

	// The margin is for padding and metadata.
	return free - free/16 - firstPieceBytes, nil
}

// nextRound stores the given deferred files, and those that the app has added since the first round.
func (u *upload) nextRound(ctx context.Context, batch map[string]bool) error {
	rest := maps.Clone(u.deferred)
	maps.DeleteFunc(rest, func(path string, _ int64) bool { return batch[path] })
	err := u.round(ctx, func(path string, _ *tree.Entry) bool {
		_, waits := rest[path]
		return waits
	})
	if err == nil {
		u.deferred = rest
	}
	return err
}

// keepCheckpointed adds the files that a failed round has completed to a snapshot, because checkpoints are deleted
// when the drive is full.
func (u *upload) keepCheckpointed(ctx context.Context) error {
	all, err := u.phoneSnapshots(ctx)
	if err != nil || len(all) == 0 || !u.isOwnCheckpoint(all[len(all)-1]) {
		return err
	}
	return u.nextRound(upstream.WithReserve(ctx), nil)
}

// round makes one snapshot, and records it. It calls defers concurrently for each new or changed file in Files.
func (u *upload) round(ctx context.Context, defers func(path string, e *tree.Entry) bool) error {
	ctx, closeFolders := context.WithCancel(ctx)
	defer closeFolders()

	areas := &appSource{ctx: ctx, export: &area{path: u.path(exportDir), abort: u.stop, inodeSalt: u.inodeSalt}}
	if u.config.Files != "" {
		areas.files = &area{path: u.config.Files, shouldDefer: defers}
	}
	if u.filesPending() {
		areas.pending, areas.pendingErr = u.pendingFiles(ctx)
	}
	o := backup.BackupOptions{
		Source:             sourcePath,
		Path:               sourcePath,
		Host:               string(u.Token),
		Files:              areas,
		CheckpointInterval: checkpointEvery,
		Progress:           u.progress.update,
	}

	// All rounds have the time of the export, so that [RestoreOptions.Before] skips them together.
	if u.last != nil {
		o.Time = u.last.Time
	}

	s, result, err := u.repo.Backup(ctx, o)
	if errors.Is(err, snapshot.ErrUnconfirmed) {
		u.last = s
	}
	if err != nil {
		return err
	}

	u.last = s
	u.incompleteErr = u.filesError(areas, result)
	u.FirstBackup = cmp.Or(u.FirstBackup, s.Time)
	if err := u.recordSnapshot(ctx, s); err != nil {
		return err
	}
	return u.save()
}

// filesError returns the error for the files that a round could not read, or nil. It is meaningful only if the round
// has deferred no file.
func (u *upload) filesError(areas *appSource, result report.Report) error {
	if areas.files != nil && areas.files.database.Load() != nil {
		const text = "%w: Files contains the database %s; move it out of Files, and copy it in Export"
		return fmt.Errorf(text, ErrInput, *areas.files.database.Load())
	}
	if len(result.Failed) > 0 {
		return cmp.Or(areas.pendingErr, u.fileError(result.Failed[0]))
	}
	return nil
}

// storedFiles describes the files in the newest snapshot and in any later checkpoint.
type storedFiles struct {
	stamps    map[fileStamp]bool
	goneSizes map[int64]bool // the sizes of those that are no longer at their paths
}

// mayBeRenamed reports whether e has the size and modification time of a stored file.
func (s storedFiles) mayBeRenamed(e *tree.Entry) bool {
	return s.stamps[stampOf(e.Size, time.Unix(e.Mtime.Sec, int64(e.Mtime.Nsec)))]
}

// mayBeMoved is like mayBeRenamed, but allows for a move to another file system, which keeps only the size.
func (s storedFiles) mayBeMoved(e *tree.Entry) bool { return s.goneSizes[e.Size] || s.mayBeRenamed(e) }

func (u *upload) listStoredFiles(ctx context.Context) (storedFiles, error) {
	all, err := u.phoneSnapshots(ctx)
	if err != nil {
		return storedFiles{}, err
	}

	stored := storedFiles{stamps: make(map[fileStamp]bool), goneSizes: make(map[int64]bool)}
	for _, s := range slices.Backward(all) {
		// An unreadable snapshot must not prevent the backup. Its files merely count as new.
		_ = u.walkFiles(ctx, s, func(path string, e snapshot.Entry) {
			if e.Missing {
				return
			}
			stored.stamps[stampOf(e.Size, e.ModTime)] = true
			if _, err := os.Lstat(filepath.Join(u.config.Files, path)); err != nil {
				stored.goneSizes[e.Size] = true
			}
		})
		if !s.Incomplete {
			break
		}
	}
	return stored, ctx.Err()
}
