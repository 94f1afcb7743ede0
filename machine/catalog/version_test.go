package catalog

import (
	"testing"
	"time"

	"coffer/backup/snapshot"
)

// A full target carries an old version into snapshots that are later than those with a newer version elsewhere.
func TestMergeSortsByReading(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC) }
	version := func(saved int, size int64) Version {
		return Version{Snapshot: &snapshot.Snapshot{Time: day(saved)}, SnapshotPath: "/notes", Entry: snapshot.Entry{Size: size}}
	}
	carried, newer := version(3, 1), version(2, 2)
	carried.Snapshot.Unread = []snapshot.Unread{{Path: "/notes", Reason: snapshot.NoRoom, Order: day(1)}}

	if got := merge([]Version{carried}, []Version{newer}); got[0].Snapshot != newer.Snapshot {
		t.Errorf("the newest version is from %v, want %v", got[0].Snapshot.Time, newer.Snapshot.Time)
	}
}
