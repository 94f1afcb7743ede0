package maintenance

import (
	"slices"
	"testing"
	"time"

	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
)

const day = 24 * time.Hour

// at makes a backup while the clock of the machine shows when.
func (m *machine) at(when time.Time, seed int) *snapshot.Snapshot {
	m.s.t.Helper()
	p := m.begin()
	s := m.store(seed)
	s.Time = p.Start(when)
	must(m.s.t, p.Save(m.s.t.Context(), s))
	return s
}

// keeps applies rules, and compares the snapshots that are left with want, oldest first.
func (m *machine) keeps(o snapshot.ForgetOptions, want ...*snapshot.Snapshot) {
	m.s.t.Helper()
	rep, err := m.Forget(m.s.t.Context(), o)
	if err != nil || !slices.EqualFunc(rep.Kept, want, func(a, b *snapshot.Snapshot) bool { return a.First == b.First }) {
		m.s.t.Errorf("%+v keeps %d snapshots, want %d, or others; %v", o, len(rep.Kept), len(want), err)
	}
}

// The last backup of a machine is its newest, also across targets, and a wrong clock costs no recent backup.
func TestWrongClock(t *testing.T) {
	for _, wrong := range []time.Duration{2 * time.Hour, 3650 * day, -2 * time.Hour, -3650 * day} {
		now, m, second := time.Now(), newScenario(t).machine(), newScenario(t).machine()
		m.Dir = t.TempDir()
		second.Dir = m.Dir
		all := []*snapshot.Snapshot{m.at(now.Add(-time.Hour), 1), m.at(now.Add(-time.Minute), 2), m.at(now.Add(wrong), 3)}
		m.keeps(snapshot.ForgetOptions{Keep: snapshot.Retention{Within: day}}, all...)
		m.s.machine().keeps(snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}, Host: "host", DryRun: true}, all[2])
		if last := second.at(now, 4); snapshot.OldestFirst(last, all[2]) <= 0 || last.MachineID != all[2].MachineID {
			t.Errorf("a clock that was wrong by %v: the last backup is not the newest of the same machine", wrong)
		}
	}
}

func TestDailyRetentionAcrossTimeZones(t *testing.T) {
	m := newScenario(t).machine()
	var all []*snapshot.Snapshot
	for i, hour := range []int{23, 1, 23, 1} { // in UTC, there are two on one day
		all = append(all, m.at(time.Date(2020, 1, 1+i, hour, 0, 0, 0, time.FixedZone("", 5*3600+1800)), i))
	}
	m.keeps(snapshot.ForgetOptions{Keep: snapshot.Retention{Daily: 30}}, all...)
}

// The rules remove neither the last backup of a replaced machine, nor good backups because of forged ones.
func TestRetentionIgnoresOtherMachines(t *testing.T) {
	s, now := newScenario(t), time.Now()
	last, heir, thief := s.machine().at(now.Add(-9*day), 1), s.machine(), s.machine()
	heir.Dir = t.TempDir()
	must(t, snapshot.BecomeSuccessor(heir.Dir, last, time.Time{}))
	want := []*snapshot.Snapshot{last, heir.at(now.Add(-3*day), 2), heir.at(now.Add(-2*day), 3)}
	for i, good := range want[1:] {
		forged := *good // it even claims to be a version of the good one
		forged.Root, forged.Time = thief.store(9).Root, now.Add(time.Duration(i+1)*day)
		must(t, thief.begin().Publish(t.Context(), &forged))
		want = append(want, &forged)
	}
	heir.keeps(snapshot.ForgetOptions{Keep: snapshot.Retention{Daily: 2}}, want...)
	heir.keeps(snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}}, slices.Delete(want, 1, 2)...)
}

// A repair that omits the lost files of a forged snapshot does not make it one that this machine wrote.
func TestRepairAdoptsNothing(t *testing.T) {
	s := newScenario(t)
	owner, thief := s.machine(), s.machine()
	good, lost := owner.save(1), thief.orphan(2)
	forged := *good
	forged.Root, forged.Time, forged.Unrecorded = thief.store(2, 3).Root, time.Now().Add(day), true
	must(t, thief.begin().Write(t.Context(), &forged))
	delete(s.backend.Objects, store.PackName(lost))
	rep, err := owner.Repair(t.Context(), RepairOptions{GiveUp: true})
	must(t, err)
	owner.keeps(snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}}, good, rep.Salvaged[0])
}

// An attacker cannot hide a backup from the recovery behind a newer version.
func TestVersionAfterTheft(t *testing.T) {
	s := newScenario(t)
	good, heir, stolen := s.machine().save(1), s.machine(), time.Now()
	copied, moved := *good, *good
	moved.Path, moved.Generation = "/etc", 9
	for _, forged := range []*snapshot.Snapshot{&copied, &moved} {
		must(t, s.machine().begin().Write(t.Context(), forged))
	}
	heir.Dir = t.TempDir()
	must(t, snapshot.BecomeSuccessor(heir.Dir, good, stolen))
	all, err := heir.Snapshots(t.Context())
	if own := heir.Own(all); err != nil || len(own) != 1 || own[0].Path != good.Path {
		t.Errorf("the new machine has %v, %v", own, err)
	}
}

func TestDeletedByOthers(t *testing.T) {
	s := newScenario(t)
	owner, other := s.machine(), s.machine()
	all := []*snapshot.Snapshot{owner.save(1), owner.save(2), owner.save(3), other.save(4)}
	reports := func(want int) {
		t.Helper()
		_, err := owner.Listing(t.Context())
		if ids, _ := owner.DeletedByOthers(); err != nil || len(ids) != want {
			t.Fatalf("%d backups are reported as deleted, want %d; %v", len(ids), want, err)
		}
	}
	owner.keeps(snapshot.ForgetOptions{IDs: []string{all[0].ID}}, all[1:]...)
	other.keeps(snapshot.ForgetOptions{IDs: []string{all[3].ID}}, all[1:3]...)
	reports(0)
	other.keeps(snapshot.ForgetOptions{IDs: []string{all[1].ID, all[2].ID}})
	reports(2)
	back, err := owner.Unforget(t.Context(), nil)
	must(t, err)
	reports(0)
	other.keeps(snapshot.ForgetOptions{IDs: []string{back[0].ID}}, all[2])
	other.prunes()
	other.prunes()
	last := owner.save(5)
	reports(1)
	owner.AcceptLoss()
	reports(0)

	before := s.backend.State() // a backup is deleted without a tombstone, and comes back
	must(t, s.backend.Delete(t.Context(), store.SnapshotDir+last.ID))
	reports(1)
	s.backend.Restore(before)
	reports(0)
}

// A backup that begins while old backups are forgotten does not mistake them for those of a clone.
func TestForgottenSnapshotKeepsMachineID(t *testing.T) {
	s := newScenario(t)
	m, command := s.machine(), s.machine()
	m.Dir = t.TempDir()
	command.Dir = m.Dir
	m.save(1)
	kept := m.save(2)
	m.before("list "+store.IndexDir, func() {
		for range 2 {
			command.keeps(snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}}, kept)
		}
	})
	m.keeps(snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}}, m.save(3))
}

// After a theft, the new machine reports if the backups of the stolen one are deleted. Otherwise, the old machine may
// still apply its rules.
func TestDeletedAfterRecovery(t *testing.T) {
	for want, stolen := range []time.Time{{}, time.Now().Add(day)} {
		s := newScenario(t)
		old, heir := s.machine(), s.machine()
		last := old.save(1)
		heir.Dir = t.TempDir()
		must(t, snapshot.BecomeSuccessor(heir.Dir, last, stolen))
		mine := heir.save(2)
		old.keeps(snapshot.ForgetOptions{IDs: []string{last.ID}}, mine)
		heir.save(3)
		if ids, _ := heir.DeletedByOthers(); len(ids) != want {
			t.Errorf("stolen at %v: %d backups are reported as deleted", stolen, len(ids))
		}
	}
}
