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
		{MachineID: strings.Repeat("02", 16), Source: "~", Path: "/", Order: onDay(2), Roots: []chunk.ID{{7}}},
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

func TestSuccession(t *testing.T) {
	restored := madeOn(5, readOn(1, "/card"))
	twin := madeOn(6)
	twin.Root = restored.Root
	settled := Succession(nil).With(restored, "/")

	tests := []struct {
		name    string
		settled Succession
		s       *Snapshot
		want    []string
	}{
		{"nothing is restored", nil, restored, []string{"/"}},
		{"the same snapshot", settled, restored, nil},
		{"the same tree", settled, twin, nil},
		{"a later one", settled, madeOn(6), []string{"/"}},
		{"an earlier one", settled, madeOn(1), nil},
		{"a later reading", settled, madeOn(3), []string{"/card"}},
		{"that path is restored", settled.With(madeOn(3), "/card"), madeOn(3), nil},
		{"only a file in it", settled.With(madeOn(3), "/card/f"), madeOn(3), []string{"/card"}},
		{"a part does not settle the whole", settled.With(madeOn(6), "/card"), madeOn(6), []string{"/"}},
		{"an earlier restore is not forgotten", settled.With(madeOn(1), "/"), madeOn(4, readOn(1, "/card")), nil},
		{"both are in use", settled.WithDeclined("old"), madeOn(9), nil},
	}
	for _, test := range tests {
		if got := test.settled.Unsettled(test.s); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestSuccessionOfCheckpoint(t *testing.T) {
	restored, later := madeOn(5, readOn(1, "/card")), madeOn(6)
	own := madeOn(7)
	own.MachineID, own.Succession = "new", Succession(nil).With(restored, "/")
	both := own.Succession.With(later, "/")

	tests := []struct {
		name    string
		settled Succession
		base, s *Snapshot
		want    []string
	}{
		{"it continues what was restored", own.Succession, restored, restored, nil},
		{"it continues what was not restored", nil, restored, restored, []string{"/"}},
		{"it continues nothing", own.Succession, nil, restored, []string{"/"}},
		{"an own backup has saved the files", both, own, restored, nil},
		{"files were restored since", both, own, later, []string{"/"}},
		{"a disk was restored since", own.Succession.With(madeOn(3), "/card"), own, madeOn(3), []string{"/card"}},
		{"both are in use", both.WithDeclined("old"), own, later, nil},
	}
	for _, test := range tests {
		stated := test.settled.ForCheckpoint("~", test.base)
		if got := stated.Unsettled(test.s); !slices.Equal(got, test.want) || stated.Has(test.s) != test.settled.Has(test.s) {
			t.Errorf("%s: got %q from %+v, want %q", test.name, got, stated, test.want)
		}
	}
	if got := both.ForCheckpoint("other", nil); !reflect.DeepEqual(got, both) {
		t.Errorf("a checkpoint of another source states %+v", got)
	}
}
