package snapshot

import (
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"

	"coffer/backup/internal/pack"
)

func TestOnlyComparableSnapshotDisplacesAnother(t *testing.T) {
	m := &Manager{LocalState: &LocalState{Log: zap.NewNop()}}
	for _, test := range []struct {
		name      string
		newer     Snapshot
		displaces bool
	}{
		{"complete snapshot", Snapshot{}, true},
		{"checkpoint", Snapshot{Incomplete: true}, false},
		{"snapshot that did not fit", Snapshot{Incomplete: true, NoRoom: true}, false},
		{"other source", Snapshot{Source: "other"}, false},
		{"other machine with the same name", Snapshot{machineID: pack.Name{1}}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			old := &Snapshot{ID: "old", Host: "laptop", Time: at(0)}
			newer := &test.newer
			newer.ID, newer.Host, newer.Time = "newer", "laptop", at(1)

			expired := m.expiredByRules([]*Snapshot{old, newer}, &ForgetOptions{Keep: Retention{Last: 1}, Host: "laptop"})
			if got := slices.Contains(expired, old); got != test.displaces {
				t.Errorf("the older snapshot expires: %t, want %t", got, test.displaces)
			}
		})
	}
}

// While the machine's clock is still ahead, only the upload time shows that the other snapshots are recent.
func TestClockAheadOfBackendExpiresNothing(t *testing.T) {
	group := []*Snapshot{{Time: at(0), uploadTime: at(0)}, {Time: at(400), uploadTime: at(1)}}
	keep := Retention{Within: 7 * day}
	if got := keep.Expired(group, nil); len(got) > 0 {
		t.Error("yesterday's snapshot expires")
	}

	// Without an upload time, the current time is the limit.
	group = []*Snapshot{{Time: time.Now().Add(-day)}, {Time: time.Now().Add(400 * day)}}
	if got := keep.Expired(group, nil); len(got) > 0 {
		t.Error("a snapshot from the future makes yesterday's expire")
	}
}
