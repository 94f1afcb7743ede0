package objects

import (
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"

	"coffer/proxy/internal/index"
	"coffer/upstream"
)

// An overwrite answers its client before it deletes the file that it has replaced. Its commit records that file in the index, where
// [Store.allFiles] finds it for a deletion of the version, and [Store.retryReplaced] after a failure or a crash.

// maxBackgroundTasks is the number of deletions that may be under way. Further overwrites wait for their own.
const maxBackgroundTasks = 256

// background runs the work that follows an answer.
type background interface {
	// tryGo starts task unless too many are running, and reports whether it has.
	tryGo(task func()) bool

	// wait returns once the tasks that have been started are finished.
	wait()
}

// goroutines is the [background] of all stores outside of the simulation.
type goroutines struct{ slots *semaphore.Weighted }

func newGoroutines() background { return goroutines{semaphore.NewWeighted(maxBackgroundTasks)} }

func (g goroutines) tryGo(task func()) bool {
	if !g.slots.TryAcquire(1) {
		return false
	}
	go func() {
		defer g.slots.Release(1)
		task()
	}()
	return true
}

func (g goroutines) wait() {
	_ = g.slots.Acquire(context.Background(), maxBackgroundTasks) // fails only with its context
	g.slots.Release(maxBackgroundTasks)
}

// AwaitDeletions waits until the files that earlier writes have replaced are deleted, or their deletion has failed.
func (s *Store) AwaitDeletions() { s.background.wait() }

func (loc location) replacedFile(generation uint64) index.ReplacedFile {
	return index.ReplacedFile{Name: loc.Name(), FileGeneration: generation}
}

// replacedFiles returns the files of loc whose deletion is still due.
func (s *Store) replacedFiles(loc location) ([]file, error) {
	replaced, err := s.index.ReplacedFiles(loc.Name())
	var files []file
	for _, f := range replaced {
		files = append(files, file{generation: f.FileGeneration})
	}
	return files, err
}

// deleteReplaced deletes the files of loc that a committed write has replaced, and then their attribute files. It needs no lock,
// because names are never reused. The write has succeeded, so a failure is left to [Store.retryReplaced].
func (s *Store) deleteReplaced(loc location, generations []uint64, attributeFiles []string) {
	// The limit ends the requests before a successor starts to write.
	ctx, cancel := context.WithTimeout(s.epoch.life, resolveTimeout)
	defer cancel()

	err := s.deleteFiles(ctx, loc, generations)
	if err == nil {
		s.deleteAttributeFiles(ctx, attributeFiles)
		err = s.forgetReplaced(loc, generations...)
	}
	if err != nil {
		s.log.Debug("a replaced file will be deleted later", zap.Error(err))
	}
}

// forgetReplaced needs no sync, because a record that returns only causes a needless request.
func (s *Store) forgetReplaced(loc location, generations ...uint64) error {
	batch := s.index.NewBatch()
	for _, generation := range generations {
		batch.DropReplacedFile(loc.replacedFile(generation))
	}
	return batch.CommitNoSync()
}

// retryReplaced handles the replaced files that remain in the index. It reconciles them instead of just deleting them, because
// the record may be older than a takeover, or the newer file may have been lost since.
//
// It returns the last error, and stops early if the backend is unavailable.
func (s *Store) retryReplaced(ctx context.Context) error {
	s.AwaitDeletions()

	var lastErr error
	err := s.index.EachReplacedFile(func(f index.ReplacedFile) error {
		err := s.reconcileReplaced(ctx, f)
		if errors.Is(err, upstream.ErrUnavailable) || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if err != nil {
			lastErr = err
		}
		return nil
	})
	if err := errors.Join(err, lastErr); err != nil {
		return fmt.Errorf("deleting replaced files: %w", err)
	}
	return nil
}

func (s *Store) reconcileReplaced(ctx context.Context, f index.ReplacedFile) error {
	loc, err := s.locate(f.Bucket, f.Key, f.Version)
	if err != nil {
		return err
	}
	return s.locked(ctx, loc, func() error {
		if err := s.reconcile(ctx, loc, []file{{generation: f.FileGeneration}}, reconcileOptions{}); err != nil {
			return err
		}
		return s.forgetReplaced(loc, f.FileGeneration)
	})
}
