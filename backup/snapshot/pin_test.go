package snapshot

import (
	"slices"
	"testing"
	"time"
)

var start = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

func at(days int) time.Time { return start.Add(time.Duration(days) * day) }

// An incomplete snapshot may lack the very files that the pin is meant to protect.
func TestPinReachesBackToCompleteSnapshot(t *testing.T) {
	group := []*Snapshot{{Time: at(0)}, {Time: at(1)}, {Time: at(2), Incomplete: true, NoRoom: true}, {Time: at(3)}}
	keep := Retention{Last: 1}
	if got := keep.Expired(group, []Pin{{From: at(2), To: at(2)}}); !slices.Equal(got, group[:1]) {
		t.Errorf("%d backups expire, want only the first", len(got))
	}
}

func TestPinCoversItsPeriodAndSource(t *testing.T) {
	var group []*Snapshot
	for i := range 6 {
		group = append(group, &Snapshot{Source: "~", Time: at(i)})
	}
	keep := Retention{Last: 1}
	pins := []Pin{{Source: "~", From: at(1), To: at(3)}, PinAll("other")}
	if got := keep.Expired(group, pins); !slices.Equal(got, []*Snapshot{group[0], group[4]}) {
		t.Errorf("%d backups expire, want those of days 0 and 4", len(got))
	}
	if got := keep.Expired(group, []Pin{PinAll("~")}); len(got) > 0 {
		t.Errorf("%d backups expire although all are pinned", len(got))
	}
}
