package backup_test

import (
	"testing"
	"time"

	"coffer/backup/internal/reread"
	"coffer/backup/snapshot"
)

// A killed run leaves a checkpoint, but no state of rereading. The checkpoint may still have the old content.
func TestCheckpointHidesNoKnownDifference(t *testing.T) {
	s := newTracked(t, 40)
	s.options.Baseline = nil
	path := s.write("vault")
	time.Sleep(50 * time.Millisecond) // a backup reads a file again if it was only just written
	last := s.backup()

	// A later backup has found a difference, and is gone.
	plan, err := reread.NewPlan(reread.Options{Dir: s.options.RereadDir, Repository: s.repo.Store.ID(), Now: time.Now()})
	s.must(err)
	plan.RecordChange(path)
	s.must(plan.Save(last.Order().Add(1), time.Now()))

	publisher, err := s.repo.NewPublisher(t.Context())
	s.must(err)
	checkpoint := &snapshot.Snapshot{End: time.Now().UTC(), Host: last.Host, Source: last.Source, Path: last.Path}
	checkpoint.Time = publisher.Start(last.Time.Add(time.Millisecond))
	checkpoint.Root = last.Root
	checkpoint.Incomplete = true
	s.must(publisher.Save(t.Context(), checkpoint))

	for run, want := range []bool{true, false} {
		_, rep, err := s.repo.Backup(t.Context(), s.options)
		s.must(err)
		if (rep.Read > 0) != want {
			t.Errorf("run %d has read %d bytes", run+1, rep.Read)
		}
	}
}
