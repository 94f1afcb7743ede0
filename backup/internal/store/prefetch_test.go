//go:build unix

package store_test

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/change"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/test/need"
	"coffer/test/testbackend"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// distantBackend answers each Get after a delay.
type distantBackend struct {
	*testbackend.Memory
	delay time.Duration
}

func (b *distantBackend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	time.Sleep(b.delay)
	return b.Memory.Get(ctx, name, off, n)
}

// emptyPools drops the pooled compressors, because their channels belong either to a bubble or to the world outside.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}

// After many small backups, each directory is in another pack. A simulated clock counts the round trips.
func TestRoundTripsAfterSmallBackups(t *testing.T) {
	need.Slow(t)
	emptyPools()
	defer emptyPools()
	synctest.Test(t, func(t *testing.T) {
		const backups = 100
		ctx := t.Context()

		// The clock must be later than the times of the files.
		time.Sleep(time.Until(time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)))
		f := backuptest.NewFixture(t)
		backend := &distantBackend{Memory: testbackend.New()}
		f.Config.Backend = backend

		// With the usual sizes, the test would spend its time on clearing buffers.
		f.Config.Format.SegmentSize = 32 << 10
		f.Config.Format.ChunksInMemory = store.DefaultFormat.ChunksInMemory
		f.Reopen()

		for i := range backups {
			name := fmt.Sprintf("%d/letter", i)
			f.Write(name, []byte(name))
			_, _, err := f.Repo.Backup(ctx, backup.BackupOptions{Source: "home", Path: f.Src})
			testfiles.Must(t, err)
			time.Sleep(time.Minute)
		}

		backend.delay = 50 * time.Millisecond
		count := func(what string, most int, read func(all []*snapshot.Snapshot)) {
			f.LoseCache()
			began := time.Now()
			all, err := f.Repo.Snapshots(ctx)
			testfiles.Must(t, err)
			read(all)

			trips := int(time.Since(began) / backend.delay)
			t.Logf("%s: %d round trips", what, trips)
			if trips > most {
				t.Errorf("%s waits for %d round trips, want at most %d", what, trips, most)
			}
		}

		count("a restore", 40, func(all []*snapshot.Snapshot) {
			report, err := f.Repo.Restore(ctx, all[backups-1], restore.Options{To: t.TempDir()})
			if err != nil || report.Files != backups || len(report.Failed) > 0 {
				t.Errorf("restored %d files: %v, %v", report.Files, report.Failed, err)
			}
		})
		count("a check", 45, func([]*snapshot.Snapshot) {
			report, err := f.Repo.Check(ctx, maintenance.CheckOptions{})
			if err != nil || report.Snapshots != backups || len(report.Problems) > 0 {
				t.Errorf("checked %d backups: %v, %v", report.Snapshots, report.Problems, err)
			}
		})
		count("a comparison of the first and the last backup", 30, func(all []*snapshot.Snapshot) {
			testfiles.Must(t, f.Repo.Diff(ctx, all[0], all[backups-1], "/", func(snapshot.Change) error { return nil }))
		})

		type finder = func(context.Context, []change.Tree, change.Tree, change.Options) (change.Finding, error)
		search := func(find finder, folder string) func([]*snapshot.Snapshot) {
			return func(all []*snapshot.Snapshot) {
				var trees []change.Tree
				for _, s := range all {
					trees = append(trees, change.NewTree(f.Repo.Store, s))
				}
				found, err := find(ctx, trees[:backups-1], trees[backups-1], change.Options{Folder: folder})
				if err != nil || found.Encrypted+found.Deleted > 0 {
					t.Errorf("found %+v, %v", found.Summary, err)
				}
			}
		}
		count("a search for ransomware", 20, search(change.FindEncrypted, ""))
		count("a search for deletions in a folder", 30, search(change.FindDeleted, "0"))

		count("a list of the changes", 30, func(all []*snapshot.Snapshot) {
			f.Repo.Prefetch(ctx, all)
			changes := 0
			for i := 1; i < backups; i++ {
				testfiles.Must(t, f.Repo.Diff(ctx, all[i-1], all[i], "/", func(c snapshot.Change) error {
					if c.Kind == "added" {
						changes++
					}
					return nil
				}))
			}
			if changes != 2*(backups-1) {
				t.Errorf("%d paths were added", changes)
			}
		})
	})
}
