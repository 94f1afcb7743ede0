package snapshot

import (
	"slices"
	"testing"

	"go.uber.org/zap"

	"coffer/backup/internal/pack"
)

func TestOwnershipAfterTheft(t *testing.T) {
	stolen := predecessor{ID: pack.Name{1}, Until: at(5), Stolen: at(3)}
	retired := predecessor{ID: pack.Name{2}, Until: at(5)}
	for _, test := range []struct {
		name     string
		s        Snapshot
		recorded bool // the machine has seen s
		needed   bool // and has accepted it as its own
		want     string
	}{
		{name: "uploaded at the theft", s: Snapshot{machineID: stolen.ID, uploadTime: at(3)}, want: "own"},
		{name: "uploaded later", s: Snapshot{machineID: stolen.ID, uploadTime: at(3).Add(1)}, want: "forged"},
		{name: "unknown upload time", s: Snapshot{machineID: stolen.ID}, want: "forged"},
		{name: "merely seen", s: Snapshot{machineID: stolen.ID}, recorded: true, want: "forged"},
		{name: "uploaded again", s: Snapshot{machineID: stolen.ID}, recorded: true, needed: true, want: "unvouched"},
		{name: "made at the replacement", s: Snapshot{machineID: retired.ID, Time: at(5)}, want: "own"},
		{name: "made later", s: Snapshot{machineID: retired.ID, Time: at(6)}, want: "foreign"},
		{name: "another machine", s: Snapshot{machineID: pack.Name{9}}, recorded: true, needed: true, want: "foreign"},
		{name: "no machine ID, like the successor", want: "foreign"},
	} {
		state := &LocalState{Log: zap.NewNop(), state: machineState{Predecessors: []predecessor{stolen, retired}}}
		_ = state.update(func(m *machineState) {
			m.Known = []KnownSnapshot{{Fingerprint: fingerprint{1}, Needed: true}}
			if test.recorded {
				m.Known = append(m.Known, KnownSnapshot{Fingerprint: test.s.fingerprint(), Needed: test.needed})
			}
		})

		all := []*Snapshot{&test.s}
		got := "foreign"
		switch {
		case len(state.WithoutForged(all)) == 0:
			got = "forged"
		case len(state.Unvouched(all)) == 1:
			got = "unvouched"
		case len(state.Own(all)) == 1:
			got = "own"
		}
		if got != test.want {
			t.Errorf("%s: the snapshot is %s, want %s", test.name, got, test.want)
		}
	}
}

func TestListsAsStolen(t *testing.T) {
	stolen := predecessor{ID: pack.Name{1}, Stolen: at(3)}
	retired := predecessor{ID: pack.Name{2}}
	s := &Snapshot{machineID: pack.Name{3}, predecessors: []predecessor{retired, stolen}}
	heirOf := func(p predecessor, uploaded int) Snapshot {
		return Snapshot{machineID: pack.Name{9}, predecessors: []predecessor{p}, uploadTime: at(uploaded)}
	}
	for _, test := range []struct {
		name            string
		other           Snapshot
		related, stolen bool
	}{
		{"the stolen machine", Snapshot{machineID: stolen.ID}, true, true},
		{"a retired machine", Snapshot{machineID: retired.ID}, true, false},
		{"stolen before its first backup", heirOf(predecessor{ID: stolen.ID}, 4), true, true},
		{"a successor before the theft", heirOf(predecessor{ID: stolen.ID}, 2), true, false},
		{"a successor that knows of the theft", heirOf(stolen, 4), true, false},
		{"an unrelated machine", heirOf(predecessor{ID: pack.Name{8}}, 4), false, false},
	} {
		related, listed := s.SharesLineage(&test.other), s.ListsAsStolen(&test.other)
		if related != test.related || listed != test.stolen {
			t.Errorf("%s: related is %t, and stolen is %t", test.name, related, listed)
		}
	}
	if new(Snapshot).SharesLineage(new(Snapshot)) {
		t.Error("snapshots without a machine ID are related")
	}
}

// A second theft must not legitimize what the first attacker has uploaded since the first.
func TestSuccessorKeepsEarlierTheft(t *testing.T) {
	first := predecessor{ID: pack.Name{1}, Until: at(9), Stolen: at(2)}
	retired := predecessor{ID: pack.Name{2}, Until: at(9)}
	last := &Snapshot{machineID: pack.Name{3}, Time: at(4), uploadTime: at(4), predecessors: []predecessor{first, retired}}
	state := &LocalState{Dir: t.TempDir(), Log: zap.NewNop()}
	if err := BecomeSuccessor(state.Dir, last, at(5)); err != nil {
		t.Fatal(err)
	}

	all := []*Snapshot{last, {machineID: first.ID, uploadTime: at(3)}, {machineID: retired.ID, uploadTime: at(6)}}
	if own := state.Own(all); !slices.Equal(own, all[:1]) {
		t.Errorf("the machine owns %d snapshots, want only the last one before the theft", len(own))
	}
}

func TestSnapshotAfterLastBackupIsNotTrusted(t *testing.T) {
	id := pack.Name{1}
	state := &LocalState{Log: zap.NewNop(), state: machineState{MachineID: id, LastOrder: at(2)}}
	all := []*Snapshot{{machineID: id, Time: at(2)}, {machineID: id, Time: at(3)}}
	if got := state.OwnUntilLastBackup(all); !slices.Equal(got, all[:1]) {
		t.Errorf("got %d snapshots, want only the first", len(got))
	}
}

// The clock was set back before the third backup, so its date is earlier than the moment although it is the newest.
func TestAsOfIgnoresBackdatedSnapshot(t *testing.T) {
	all := []*Snapshot{{Time: at(3)}, {Time: at(5)}, {Time: at(1)}}
	all[2].SetOrder(at(6))
	for until, want := range map[int][]*Snapshot{0: nil, 3: all[:1], 4: all[:1], 5: all[:2]} {
		if got := filter(all, AsOf(all, at(until))); !slices.Equal(got, want) {
			t.Errorf("day %d: got %d snapshots, want %d", until, len(got), len(want))
		}
	}
}
