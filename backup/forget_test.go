package backup

import (
	"slices"
	"testing"
	"time"
)

const day = 24 * time.Hour

// at makes a backup while the clock of the machine shows when.
func (m *machine) at(when time.Time, seed int) *Snapshot {
	m.s.t.Helper()
	p, err := m.begin(m.s.t.Context())
	must(m.s.t, err)
	p.start(&BackupOptions{Time: when})
	s := m.store(seed)
	s.Time, s.later = when, p.later
	must(m.s.t, p.publish(m.s.t.Context(), s))
	return s
}

// keeps applies rules, and compares the snapshots that are left with want, oldest first.
func (m *machine) keeps(o ForgetOptions, want ...*Snapshot) {
	m.s.t.Helper()
	rep, err := m.Forget(m.s.t.Context(), o)
	if err != nil || !slices.EqualFunc(rep.Kept, want, func(a, b *Snapshot) bool { return a.first == b.first }) {
		m.s.t.Errorf("%+v keeps %d snapshots, want %d, or others; %v", o, len(rep.Kept), len(want), err)
	}
}

// The last backup of a machine is its newest, also across targets, and a wrong clock costs no recent backup.
func TestWrongClock(t *testing.T) {
	for _, wrong := range []time.Duration{2 * time.Hour, 3650 * day, -2 * time.Hour, -3650 * day} {
		now, m, second := time.Now(), newScene(t).machine(), newScene(t).machine()
		m.memory.dir = t.TempDir()
		second.memory.dir = m.memory.dir
		all := []*Snapshot{m.at(now.Add(-time.Hour), 1), m.at(now.Add(-time.Minute), 2), m.at(now.Add(wrong), 3)}
		m.keeps(ForgetOptions{Keep: Keep{Within: day}}, all...)
		m.s.machine().keeps(ForgetOptions{Keep: Keep{Last: 1}, Host: "host", DryRun: true}, all[2])
		if last := second.at(now, 4); OldestFirst(last, all[2]) <= 0 || last.History != all[2].History {
			t.Errorf("a clock that was wrong by %v: the last backup is not the newest of the same history", wrong)
		}
	}
}

func TestDaysOfJourney(t *testing.T) {
	m := newScene(t).machine()
	var all []*Snapshot
	for i, hour := range []int{23, 1, 23, 1} { // in UTC, there are two on one day
		all = append(all, m.at(time.Date(2020, 1, 1+i, hour, 0, 0, 0, time.FixedZone("", 5*3600+1800)), i))
	}
	m.keeps(ForgetOptions{Keep: Keep{Daily: 30}}, all...)
}

// The rules remove neither the last backup of a replaced machine, nor good backups because of forged ones.
func TestOthersDisplaceNothing(t *testing.T) {
	s, now := newScene(t), time.Now()
	last, heir, thief := s.machine().at(now.Add(-9*day), 1), s.machine(), s.machine()
	heir.memory.dir = t.TempDir()
	must(t, Continue(heir.memory.dir, last, time.Time{}))
	want := []*Snapshot{last, heir.at(now.Add(-3*day), 2), heir.at(now.Add(-2*day), 3)}
	for i, good := range want[1:] {
		forged := *good // it even claims to be a version of the good one
		forged.root, forged.Time = thief.store(9).root, now.Add(time.Duration(i+1)*day)
		must(t, (&publishing{r: thief.Repo}).publish(t.Context(), &forged))
		want = append(want, &forged)
	}
	heir.keeps(ForgetOptions{Keep: Keep{Daily: 2}}, want...)
	heir.keeps(ForgetOptions{Keep: Keep{Last: 1}}, slices.Delete(want, 1, 2)...)
}

func TestDeletedByOthers(t *testing.T) {
	s := newScene(t)
	owner, other := s.machine(), s.machine()
	all := []*Snapshot{owner.save(1), owner.save(2), owner.save(3), other.save(4)}
	reports := func(want int) {
		t.Helper()
		_, err := owner.Snapshots(t.Context())
		if ids, _ := owner.Deleted(); err != nil || len(ids) != want {
			t.Fatalf("%d backups are reported as deleted, want %d; %v", len(ids), want, err)
		}
	}
	owner.keeps(ForgetOptions{IDs: []string{all[0].ID}}, all[1:]...)
	other.keeps(ForgetOptions{IDs: []string{all[3].ID}}, all[1:3]...)
	reports(0)
	other.keeps(ForgetOptions{IDs: []string{all[1].ID, all[2].ID}})
	reports(2)
	back, err := owner.Unforget(t.Context(), nil)
	must(t, err)
	reports(0)
	other.keeps(ForgetOptions{IDs: []string{back[0].ID}}, all[2])
	other.prunes()
	other.prunes()
	owner.save(5)
	reports(1)
	owner.Accept()
	reports(0)
}
