package catalog

import (
	"fmt"
	"strings"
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

func TestMergeDuplicates(t *testing.T) {
	// A version is written as a letter for its content and a digit for its day. Capitals are on an offline target.
	parse := func(list string) (all []Version) {
		for word := range strings.FieldsSeq(list) {
			lower := strings.ToLower(word)
			all = append(all, Version{
				Snapshot: &snapshot.Snapshot{Time: time.Date(2026, 1, int(word[1]-'0'), 0, 0, 0, 0, time.UTC)},
				Entry:    snapshot.Entry{Size: int64(lower[0])},
				Listing:  &Listing{Offline: lower != word},
			})
		}
		return all
	}

	for _, tt := range []struct{ name, first, second, want string }{
		{"only the second target saw the revert", "a1", "a5 b3 a2", "a5 b3 a1"},
		{"only the first target saw the revert", "a5 b3 a2", "a1", "a5 b3 a1"},
		{"both saw it", "a5 b3 a1", "a6 b4 a2", "a5 b3 a1"},
		{"an offline target saw it much later", "a3 b2 a1", "A9 B2 A1", "a3 b2 a1"},
		{"an offline target saw it much earlier", "A3 B2 A1", "a9 b2 a1", "a9 b2 a1"},
		{"the target that saw it is offline", "A5 B3 A2", "a1", "a5 b3 a1"},
		{"a target was added after it", "a7", "a5 b3 a1", "a5 b3 a1"},
		{"a slow backup read the file late", "c5 b3 a1", "c2", "c5 b3 c2 a1"},
	} {
		var got []string
		for _, v := range merge(parse(tt.first), parse(tt.second)) {
			got = append(got, fmt.Sprintf("%c%d", rune(v.Entry.Size), v.Snapshot.Time.Day()))
		}
		if got := strings.Join(got, " "); got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}

func TestIndexIn(t *testing.T) {
	version := func(day int, size int64) Version {
		s := &snapshot.Snapshot{Time: time.Date(2026, 1, day, 0, 0, 0, 0, time.UTC)}
		return Version{Snapshot: s, Entry: snapshot.Entry{Size: size}}
	}
	all := []Version{version(9, 1), version(6, 2), version(2, 1)}
	for _, tt := range []struct {
		name string
		v    Version
		want int
	}{
		{"restored later", version(3, 1), 2},
		{"after the restore", version(10, 1), 0},
		{"saved earlier on another target", version(4, 2), 1},
		{"unknown", version(7, 3), -1},
	} {
		if got := tt.v.indexIn(all); got != tt.want {
			t.Errorf("%s: got %d, want %d", tt.name, got, tt.want)
		}
	}
}
