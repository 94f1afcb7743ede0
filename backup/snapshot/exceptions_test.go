package snapshot

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/tree"
)

func onDay(n int) time.Time { return time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC) }

// madeOn returns a snapshot of the given day, whose root differs from that of other days.
func madeOn(n int, unread ...Unread) *Snapshot {
	s := &Snapshot{Time: onDay(n), Source: "~", MachineID: "old", Root: tree.Entry{Name: "root", Type: tree.Dir}}
	s.Root.Subtree[0] = byte(n)
	s.Unread = unread
	return s
}

func readOn(n int, path string) Unread { return Unread{Path: path, Order: onDay(n), Time: onDay(n)} }

func reencoded(t *testing.T, s *Snapshot) *Snapshot {
	t.Helper()
	raw, err := s.encode()
	if err != nil {
		t.Fatal(err)
	}
	decoded, err := decodeSnapshot(pack.Name{1}, raw)
	if err != nil {
		t.Fatal(err)
	}
	return decoded
}

func TestDateUnread(t *testing.T) {
	noCopy := Unread{Path: "/card", Reason: NotMounted, Missing: true}
	checkpoint := Unread{Path: "/", Reason: Interrupted, Partial: true}
	tests := []struct {
		name   string
		found  Unread
		parent *Snapshot
		want   []Unread
	}{
		{"no parent", noCopy, nil, []Unread{noCopy}},
		{"the parent has read it", Unread{Path: "/a"}, madeOn(5, readOn(1, "/ab")), []Unread{readOn(5, "/a")}},
		{"the parent has not", Unread{Path: "/a/f"}, madeOn(5, readOn(3, "/"), readOn(1, "/a")), []Unread{readOn(1, "/a/f")}},
		{"older inside", Unread{Path: "/a"}, madeOn(5, readOn(1, "/a/b/f")), []Unread{readOn(5, "/a"), readOn(1, "/a/b/f")}},
		{"a bare mount point is no copy", Unread{Path: "/card", Reason: NotMounted}, madeOn(5, noCopy), []Unread{noCopy}},
		{"after a checkpoint", Unread{Path: "/a"}, madeOn(5, Unread{Path: "/", Partial: true, Order: onDay(1), Time: onDay(1)}),
			[]Unread{{Path: "/a", Order: onDay(1), Time: onDay(1), MaybeNewer: true}}},
		{"checkpoint", checkpoint, madeOn(5, readOn(1, "/a")), []Unread{
			{Path: "/", Reason: Interrupted, Partial: true, Order: onDay(5), Time: onDay(5)},
			{Path: "/a", Reason: Interrupted, Partial: true, Order: onDay(1), Time: onDay(1)},
		}},
	}
	for _, test := range tests {
		if got := DateUnread([]Unread{test.found}, test.parent); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %+v, want %+v", test.name, got, test.want)
		}
	}
}

func TestLongUnreadListCollapses(t *testing.T) {
	disk := Unread{Path: "/very/deep/in/the/source", Reason: NotMounted}
	found := []Unread{disk, {Path: "/photos/2026/new", Missing: true}}
	for i := range 5000 {
		found = append(found, Unread{Path: fmt.Sprint("/photos/2026/", i)})
	}

	disk.Order, disk.Time = onDay(5), onDay(5)
	want := []Unread{{Path: "/photos/2026", Order: onDay(1), Time: onDay(1), Missing: true, Partial: true}, disk}
	if got := DateUnread(found, madeOn(5, readOn(1, "/photos/2026/77"))); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// withAllExceptions returns the snapshot of the vector "exceptions".
func withAllExceptions() *Snapshot {
	s := madeOn(5, readOn(1, "/not UTF-8 \xff"), Unread{Path: "/x", Reason: NoRoom, Missing: true, Partial: true})
	s.MachineID = strings.Repeat("01", 16)
	s.Unread[0].MaybeNewer = true
	s.Mounts = []string{"/", "/\xff"}
	s.Succession = Succession{
		{MachineID: strings.Repeat("02", 16), Source: "~", Order: onDay(2), Roots: []chunk.ID{{7}}},
	}
	s.Alert = &Alert{Files: 12, Time: onDay(4), BeforeID: strings.Repeat("ab", 16), BeforeOrder: onDay(3), BeforeTime: onDay(2)}
	s.Dismissed = onDay(1)
	return s
}

func TestExceptionsEncoding(t *testing.T) {
	s := withAllExceptions()
	got := reencoded(t, s)
	if !reflect.DeepEqual(got.Exceptions, s.Exceptions) {
		t.Errorf("got %+v, want %+v", got.Exceptions, s.Exceptions)
	}

	without := *got
	without.Exceptions = Exceptions{}
	if got.fingerprint() != without.fingerprint() {
		t.Error("the exceptions change the fingerprint")
	}

	if got := reencoded(t, madeOn(5, Unread{Path: "/../../etc"})); got.Unread[0].Path != "/etc" {
		t.Errorf("a forged path becomes %q", got.Unread[0].Path)
	}
}

func TestLaterVersionCannotChangeExceptions(t *testing.T) {
	genuine := reencoded(t, madeOn(5, readOn(1, "/a")))
	genuine.uploadTime = onDay(5)
	forged := *genuine
	forged.Name, forged.Generation, forged.uploadTime, forged.Exceptions = pack.Name{2}, 1, onDay(9), Exceptions{}

	if got := newestVersions([]*Snapshot{genuine, &forged}); len(got) != 1 || len(got[0].Unread) != 1 {
		t.Errorf("got %+v", got)
	}
}

func TestPartialSnapshotWithoutExceptionsMayLackAnything(t *testing.T) {
	s := madeOn(5)
	s.Partial = true
	raw, err := s.encodeWith(nil)
	if err != nil {
		t.Fatal(err)
	}

	got, err := decodeSnapshot(pack.Name{1}, raw)
	if want := []Unread{{Path: "/", Missing: true, Partial: true}}; err != nil || !reflect.DeepEqual(got.Unread, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestWatermarks(t *testing.T) {
	restored := madeOn(5)
	twin := madeOn(6)
	twin.Root = restored.Root
	otherSource := madeOn(1)
	otherSource.Source = "/srv"
	marks := Succession{}.With(restored)

	tests := []struct {
		name    string
		marks   Succession
		s       *Snapshot
		covered bool
	}{
		{"there is no watermark", nil, restored, false},
		{"the same snapshot", marks, restored, true},
		{"the same tree", marks, twin, true},
		{"a later one", marks, madeOn(6), false},
		{"an earlier one", marks, madeOn(1), true},
		{"another source", marks, otherSource, false},
		{"a watermark never falls", marks.With(madeOn(1)), madeOn(4), true},
		{"both are in use", marks.WithMachine("old"), madeOn(9), true},
	}
	for _, test := range tests {
		if got := test.marks.Covers(test.s); got != test.covered {
			t.Errorf("%s: covered is %v", test.name, got)
		}
	}
}

// 1.0.0-rc.3 kept the watermarks of its last restore apart, and also had some for paths inside a source.
func TestWatermarksOfRC3(t *testing.T) {
	mark := func(path string, day int) successionDoc {
		return successionDoc{[]byte(path), Watermark{MachineID: "old", Source: "~", Order: onDay(day)}}
	}
	state := machineState{Watermarks: []successionDoc{mark("/", 2)}, LastRestore: []successionDoc{mark("/", 5), mark("/card", 9)}}
	if got, want := state.succession(), (Succession{mark("/", 5).Watermark}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestWatermarksOfCheckpoint(t *testing.T) {
	restored, later := madeOn(5), madeOn(6)
	own := madeOn(7)
	own.MachineID, own.Succession = "new", Succession{}.With(restored)
	both := own.Succession.With(later)

	tests := []struct {
		name    string
		marks   Succession
		base, s *Snapshot
		covered bool
	}{
		{"it continues what was restored", own.Succession, restored, restored, true},
		{"it continues what was not restored", nil, restored, restored, false},
		{"it continues nothing", own.Succession, nil, restored, false},
		{"an own backup has saved the files", both, own, restored, true},
		{"files were restored since", both, own, later, false},
		{"both are in use", both.WithMachine("old"), own, later, true},
	}
	for _, test := range tests {
		stated := test.marks.ForCheckpoint("~", test.base)
		if got := stated.Covers(test.s); got != test.covered || stated.Has(test.s) != test.marks.Has(test.s) {
			t.Errorf("%s: covered is %v with %+v", test.name, got, stated)
		}
	}
	if got := both.ForCheckpoint("other", nil); !reflect.DeepEqual(got, both) {
		t.Errorf("a checkpoint of another source states %+v", got)
	}
}

func TestDismissalCannotCoverFutureAttacks(t *testing.T) {
	s := madeOn(5)
	s.Dismissed = onDay(30)
	if got := reencoded(t, s).Dismissed; !got.Equal(onDay(5)) {
		t.Errorf("alerts are dismissed until %v, want the order of the snapshot", got)
	}
}
