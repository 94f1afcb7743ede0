package backup

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"coffer/backup/store"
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

// A repair that leaves out the lost files of a forged snapshot does not make it one that this machine wrote.
func TestRepairAdoptsNothing(t *testing.T) {
	s := newScene(t)
	owner, thief := s.machine(), s.machine()
	good, lost := owner.save(1), thief.orphan(2)
	forged := *good
	forged.root, forged.Time, forged.unrecorded = thief.store(2, 3).root, time.Now().Add(day), true
	must(t, (&publishing{r: thief.Repo}).write(t.Context(), &forged))
	delete(s.bucket.objects, store.PackName(lost))
	rep, err := owner.Repair(t.Context(), RepairOptions{GiveUp: true})
	must(t, err)
	owner.keeps(ForgetOptions{Keep: Keep{Last: 1}}, good, rep.GivenUp[0])
}

// A thief cannot hide a backup from the recovery behind a newer version.
func TestVersionAfterTheft(t *testing.T) {
	s := newScene(t)
	good, heir, stolen := s.machine().save(1), s.machine(), time.Now()
	copied, moved := *good, *good
	moved.Paths, moved.generation = []string{"/etc"}, 9
	for _, forged := range []*Snapshot{&copied, &moved} {
		must(t, (&publishing{r: s.machine().Repo}).write(t.Context(), forged))
	}
	heir.memory.dir = t.TempDir()
	must(t, Continue(heir.memory.dir, good, stolen))
	all, err := heir.Snapshots(t.Context())
	if own := heir.Own(all); err != nil || len(own) != 1 || own[0].Paths[0] != good.Paths[0] {
		t.Errorf("the new machine has %v, %v", own, err)
	}
}

func TestDeletedByOthers(t *testing.T) {
	s := newScene(t)
	owner, other := s.machine(), s.machine()
	all := []*Snapshot{owner.save(1), owner.save(2), owner.save(3), other.save(4)}
	reports := func(want int) {
		t.Helper()
		_, err := owner.list(t.Context())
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
	last := owner.save(5)
	reports(1)
	owner.Accept()
	reports(0)

	before := s.bucket.state() // a backup is deleted without a removal, and comes back
	must(t, s.bucket.Delete(t.Context(), store.SnapshotDir+last.ID))
	reports(1)
	s.bucket.restore(before)
	reports(0)
}

// A machine backs up and applies its rules while its clock jumps. A second machine with the key deletes and forges its
// backups, and a program saves files during restores. Nothing is lost without a report.
func TestHostileMachine(t *testing.T) {
	f, rnd, ctx := newFixture(t), rand.New(rand.NewPCG(*roundsSeed, 2)), t.Context()
	other := f.conf
	other.CacheDir, other.StateDir = "", ""
	thief, err := Open(other)
	must(t, err)
	clock, did := time.Now().Add(-400*day), make(map[string]int)
	var mine []*Snapshot // in the order of writing
	for round := range *rounds * 2 {
		jump := []time.Duration{time.Minute, time.Hour, day}[rnd.IntN(3)] * time.Duration(rnd.IntN(9)-3)
		clock = clock.Add(jump).In(time.FixedZone("", (rnd.IntN(25)-12)*3600))
		for i := range 4 {
			f.write(fmt.Sprint("file", i), fmt.Append(nil, round, i))
		}
		last, _ := f.backup(func(o *BackupOptions) { o.Time = clock })
		mine = append(mine, last)
		all, err := f.reopen().Snapshots(ctx)
		if own := f.repo.Own(all); err != nil || own[len(own)-1].ID != last.ID {
			t.Fatalf("round %d: the last backup is not the newest: %v", round, err)
		}
		victim := mine[rnd.IntN(len(mine))]
		action := []string{"keep", "keep", "forge", "delete", "restore"}[rnd.IntN(5)]
		switch did[action]++; action {
		case "keep":
			keep := Keep{Daily: 1 + rnd.IntN(4)}
			expired := keep.expired(slices.DeleteFunc(slices.Clone(mine), func(s *Snapshot) bool { return s.history != last.history }))
			rep, err := f.repo.Forget(ctx, ForgetOptions{Keep: keep})
			if err != nil || !slices.EqualFunc(rep.Removed, expired, func(a, b *Snapshot) bool { return a.ID == b.ID }) {
				t.Fatalf("round %d: the rules removed %d backups, and %d without the thief: %v", round, len(rep.Removed), len(expired), err)
			}
			mine = slices.DeleteFunc(mine, func(s *Snapshot) bool { return slices.Contains(expired, s) })
			f.prune(atOnce)
		case "forge":
			forged := *victim
			forged.Time, forged.unrecorded = clock.Add(time.Duration(rnd.IntN(200)-100)*day+1), rnd.IntN(4) > 0 // or the owner begins a new history
			p, err := thief.begin(ctx)
			must(t, err)
			must(t, p.rewrite(ctx, &forged))
		case "delete":
			_, err := thief.Forget(ctx, ForgetOptions{IDs: []string{victim.ID}})
			must(t, err)
			back, err := f.repo.Unforget(ctx, nil) // only what it would report
			if len(back) != 1 || err != nil {
				t.Fatalf("round %d: %d backups came back: %v", round, len(back), err)
			}
			mine = slices.Replace(mine, slices.Index(mine, victim), slices.Index(mine, victim)+1, back...)
		case "restore":
			edit, saved := fmt.Sprint("edit ", round), make(chan error)
			file, pause := filepath.Join(f.src, fmt.Sprint("file", rnd.IntN(4))), time.Duration(rnd.IntN(20000))*time.Microsecond
			go func() { time.Sleep(pause); saved <- os.WriteFile(file, []byte(edit), 0o600) }()
			_, err := f.repo.Restore(ctx, victim, RestoreOptions{To: f.src})
			must(t, errors.Join(err, <-saved))
			if exec.Command("grep", "-rqx", edit, f.src).Run() != nil {
				t.Fatalf("round %d: the restore lost an edit", round)
			}
			must(t, os.RemoveAll(filepath.Join(f.src, "Replaced")))
		}
		if ids, _ := f.repo.Deleted(); len(ids) > 0 {
			t.Fatalf("round %d: false report of %d deleted backups", round, len(ids))
		}
	}
	for _, s := range mine {
		readAll(t, f.repo, s, "file0", 0, -1)
	}
	t.Logf("%d rounds: %v", *rounds*2, did)
}

// A backup that begins while old backups are forgotten does not mistake them for those of a clone.
func TestForgottenIsNoStranger(t *testing.T) {
	s := newScene(t)
	m, command := s.machine(), s.machine()
	m.memory.dir = t.TempDir()
	command.memory.dir = m.memory.dir
	m.save(1)
	kept := m.save(2)
	m.before("list "+store.IndexDir, func() {
		for range 2 {
			command.keeps(ForgetOptions{Keep: Keep{Last: 1}}, kept)
		}
	})
	m.keeps(ForgetOptions{Keep: Keep{Last: 1}}, m.save(3))
}

// After a theft, the new machine reports if the backups of the stolen one are deleted. Otherwise, the old machine may
// still apply its rules.
func TestDeletedAfterRecovery(t *testing.T) {
	for want, stolen := range []time.Time{{}, time.Now().Add(day)} {
		s := newScene(t)
		old, heir := s.machine(), s.machine()
		last := old.save(1)
		heir.memory.dir = t.TempDir()
		must(t, Continue(heir.memory.dir, last, stolen))
		mine := heir.save(2)
		old.keeps(ForgetOptions{IDs: []string{last.ID}}, mine)
		heir.save(3)
		if ids, _ := heir.Deleted(); len(ids) != want {
			t.Errorf("stolen at %v: %d backups are reported as deleted", stolen, len(ids))
		}
	}
}
