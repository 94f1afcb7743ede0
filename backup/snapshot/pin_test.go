package snapshot

import (
	"slices"
	"testing"
	"time"
)

var start = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

func at(days int) time.Time { return start.Add(time.Duration(days) * day) }

func TestPinTTL(t *testing.T) {
	for _, test := range []struct {
		keep Retention
		days int
	}{
		{Retention{Last: 1}, 30}, {Retention{Daily: 60}, 60}, {Retention{Weekly: 10}, 70}, {Retention{Monthly: 1200}, 365}, {Retention{Within: 90 * day}, 90},
		{Retention{Within: 900 * day}, 365},
	} {
		group := []*Snapshot{{Time: at(0)}, {Time: at(2)}, {Time: at(3)}, {Time: at(4), Pin: at(2)}, {Time: at(5)}}
		if pinned := test.keep.Pinned(group, Pins(group), at(4+test.days)); len(pinned) != 3 || pinned[group[0]] || pinned[group[4]] {
			t.Errorf("%+v: %d backups are pinned on the last day, want those from 2 to 4", test.keep, len(pinned))
		}
		if pinned := test.keep.Pinned(group, Pins(group), at(5+test.days)); len(pinned) != 0 {
			t.Errorf("%+v: the pin lasts longer than %d days", test.keep, test.days)
		}
	}
}

// An incomplete snapshot may lack the very files that the pin is meant to protect.
func TestPinReachesBackToCompleteSnapshot(t *testing.T) {
	group := []*Snapshot{{Time: at(0)}, {Time: at(1)}, {Time: at(2), Incomplete: true, NoRoom: true}, {Time: at(3)}}
	keep := Retention{Last: 1}
	if got := keep.Expired(group, []Pin{{From: at(2), To: at(2)}}); !slices.Equal(got, group[:1]) {
		t.Errorf("%d backups expire, want only the first", len(got))
	}
}

// Nothing closes a loss that 1.0.0-rc.1 has left open, so it must expire.
func TestOpenLossExpires(t *testing.T) {
	open := Loss{From: at(1), To: at(2), Files: 50}
	group := []*Snapshot{{Time: at(0)}, {Time: at(2), Pin: at(1), Loss: open}, {Time: at(3), Loss: open}, {Time: at(900), Loss: open}}
	keep := Retention{Last: 1}
	if got := keep.Expired(group, Pins(group)); !slices.Equal(got, group[2:3]) {
		t.Errorf("%d backups expire, want only the third", len(got))
	}

	later := append(slices.Clone(group), &Snapshot{Time: at(931)})
	if got := keep.Expired(later, Pins(later)); !slices.Equal(got, group) {
		t.Errorf("%d backups expire a month after the upgrade, want 4", len(got))
	}

	group[3].Loss = Loss{From: at(1), To: at(900)}
	if got := keep.Expired(group, Pins(group)); !slices.Equal(got, group[:3]) {
		t.Errorf("%d backups expire after the loss was closed, want 3", len(got))
	}
}

func TestLastLoss(t *testing.T) {
	all := []*Snapshot{
		{Time: at(5), Loss: Loss{To: at(2), Files: 7}},
		{Time: at(3), Loss: Loss{To: at(2), Files: 50}},
		{Time: at(6), Loss: Loss{To: at(1)}},
		{Time: at(4), Loss: Loss{To: at(999)}},
		{Time: at(8), Loss: Loss{To: at(7)}, Incomplete: true},
	}
	if _, in := lastLoss(all); in != all[0] {
		t.Errorf("got the loss %+v", in.Loss)
	}
}
