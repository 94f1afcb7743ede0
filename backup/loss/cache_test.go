package loss

import (
	"testing"
	"time"

	"coffer/backup/snapshot"
)

// A new machine has reported absent files. Then it sees a target at which the old machine had reported ransomware.
func TestOnlyCompleteBackupClosesEarlierLoss(t *testing.T) {
	at := func(hour int) time.Time { return time.Date(2026, 5, 3, hour, 0, 0, 0, time.UTC) }
	absent := snapshot.Loss{From: at(2), To: at(9), Files: 1, Absent: true}
	widened := snapshot.Loss{From: at(1), To: at(9), Files: 1, Absent: true, Garbled: true}

	for checkpoint, want := range map[bool]snapshot.Loss{false: absent, true: widened} {
		state := sourceState{Loss: absent}
		state.absorb([]*snapshot.Snapshot{
			{Time: at(3), Loss: snapshot.Loss{From: at(1), To: at(3), Files: 20, Garbled: true}},
			{Time: at(5), Loss: snapshot.Loss{From: at(1), To: at(4), Garbled: true}, Incomplete: checkpoint},
		})
		if !state.Loss.Equal(want) {
			t.Errorf("checkpoint %v: the loss is %+v, want %+v", checkpoint, state.Loss, want)
		}
	}
}
