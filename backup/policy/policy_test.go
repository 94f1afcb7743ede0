package policy

import (
	"testing"
	"time"

	"coffer/backup/choose"
	"coffer/backup/snapshot"
)

// A clock that was once ahead leaves a machine's order in the future for good.
func TestMachinesAreRankedByTime(t *testing.T) {
	now := time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)
	laptop := &snapshot.Snapshot{Host: "laptop", Time: now}
	retired := &snapshot.Snapshot{Host: "desktop", Time: now.AddDate(0, -3, 0)}
	retired.SetOrder(now.AddDate(1, 0, 0))

	machines := Machines([]Backup{{Backup: choose.Backup{Snapshot: laptop}}, {Backup: choose.Backup{Snapshot: retired}}})
	if len(machines) != 2 || machines[0][0].Snapshot != laptop {
		t.Errorf("got %+v, want the laptop first", machines)
	}
}
