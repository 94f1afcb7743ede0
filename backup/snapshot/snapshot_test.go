package snapshot

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"testing"
	"time"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/tree"
	"coffer/test/testvector"
)

// FuzzSnapshot: a snapshot that can be parsed keeps its meaning when it is encoded again. Otherwise, the error is
// ErrVersion.
func FuzzSnapshot(f *testing.F) {
	seed := &Snapshot{Time: time.Unix(1, 0).UTC(), End: time.Unix(2, 0).UTC(), Host: "host", Source: "s", Path: "/a\xff",
		Tags: []string{"t"}, Root: tree.Entry{Name: "root", Type: tree.Dir}, Users: map[uint32]string{0: "root"}}
	raw, err := seed.encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(raw)
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := decodeSnapshot(pack.Name{1}, b)
		if err != nil {
			if !errors.Is(err, report.ErrVersion) {
				t.Errorf("got %v, want ErrVersion", err)
			}
			return
		}
		once, err := s.encode()
		if err != nil {
			return // it contains a text that is not UTF-8, or an impossible time
		}
		again, err := decodeSnapshot(pack.Name{1}, once)
		if err != nil {
			t.Fatalf("an encoded snapshot does not parse again: %v", err)
		}
		if twice, err := again.encode(); err != nil || !bytes.Equal(once, twice) {
			t.Errorf("%x, then %x, %v", once, twice, err)
		}
	})
}

// This release drops what a later one has added to keys 12 and 27. The result is still a version of the snapshot.
func TestVersionIgnoresAdditions(t *testing.T) {
	const when = "2027-01-09T03:04:05Z"
	versionOf := func(stats []int64, unknown map[int]any) fingerprint {
		earlier := map[int]any{1: make([]byte, 16), 2: when, 3: nil}
		maps.Copy(earlier, unknown)
		root := tree.EncodeEntry(&tree.Entry{Name: "root", Type: tree.Dir})

		raw, err := store.Encoding.Marshal(map[int]any{1: 1, 9: root, 12: stats, 27: []any{earlier}})
		if err != nil {
			t.Fatal(err)
		}
		s, err := decodeSnapshot(pack.Name{1}, raw)
		if err != nil {
			t.Fatal(err)
		}
		return s.fingerprint()
	}

	want := versionOf([]int64{0: 7, 10: 0}, nil)
	if versionOf([]int64{7}, nil) != want || versionOf([]int64{0: 7, 11: 1}, map[int]any{99: "later"}) != want {
		t.Error("a missing or unknown value counts")
	}
	if versionOf([]int64{0: 7, 10: 1}, nil) == want {
		t.Error("the eleventh number does not count")
	}
}

// Fingerprints are stored in the local state, so they must stay the same for snapshots with retired keys.
func TestRetiredKeysArePreserved(t *testing.T) {
	const when = "2027-01-09T03:04:05Z"
	root := tree.EncodeEntry(&tree.Entry{Name: "root", Type: tree.Dir})
	for key, value := range map[int]any{32: map[int]any{1: when, 2: when, 3: 50}, 33: when, 35: when} {
		raw, err := store.Encoding.Marshal(map[int]any{1: 1, 9: root, key: value})
		if err != nil {
			t.Fatal(err)
		}
		s, err := decodeSnapshot(pack.Name{1}, raw)
		if err != nil {
			t.Fatal(err)
		}

		with := s.fingerprint()
		if reencoded(t, s).fingerprint() != with {
			t.Errorf("rewriting changes key %d", key)
		}
		s.retired = retiredKeys{}
		if s.fingerprint() == with {
			t.Errorf("key %d does not count", key)
		}
	}
}

// Key 34 is an array of texts, as FORMAT.md says.
func TestSourcesEncoding(t *testing.T) {
	s := &Snapshot{Root: tree.Entry{Name: "root", Type: tree.Dir}, Sources: []string{"/a", "~"}}
	raw, err := s.encodeWith(nil) // so that key 34 is the last
	if err != nil {
		t.Fatal(err)
	}
	if want := "\x18\x22\x82\x62/a\x61~"; !bytes.HasSuffix(raw, []byte(want)) {
		t.Errorf("%x does not end with %x", raw, want)
	}

	got, err := decodeSnapshot(pack.Name{1}, raw)
	if err != nil || !got.ListsSource("~") || got.ListsSource("/b") {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestMayHide(t *testing.T) {
	name := pack.Name{1}
	chosen := &Snapshot{Source: "s", Time: time.Unix(100, 0)}
	child := func(source string, second int64) []*Snapshot {
		return []*Snapshot{{Source: source, Parent: name.String(), Time: time.Unix(second, 0)}}
	}
	tests := []struct {
		name     string
		seen     []KnownSnapshot
		ahead    time.Duration
		readable []*Snapshot
		want     bool
	}{
		{name: "unknown", want: true},
		{name: "seen earlier", seen: []KnownSnapshot{{Name: name, Time: 90}}},
		{name: "seen later", seen: []KnownSnapshot{{Name: name, Time: 110}}, want: true},
		{name: "seen after the clock was set back", seen: []KnownSnapshot{{Name: name, Time: 90}}, ahead: time.Minute, want: true},
		{name: "parent of the chosen backup", readable: child("s", 100)},
		{name: "parent of a later backup", readable: child("s", 110), want: true},
		{name: "parent in another source", readable: child("other", 110)},
	}
	for _, test := range tests {
		m := machineState{OrderOffset: test.ahead, repoState: &repoState{Known: test.seen}}
		err := &listingError{error: ErrBadSnapshot, unreadable: []unreadableSnapshot{m.describe(name, test.readable)}}
		if got := MayHide(errors.Join(err), chosen); got != test.want {
			t.Errorf("%s: got %v", test.name, got)
		}
	}

	// An unreadable tombstone says nothing about which snapshots are affected.
	unknown := fmt.Errorf("listing: %w", (&Listing{tombstoneErr: ErrBadTombstone}).Err())
	if !MayHide(errors.Join(&listingError{error: ErrBadSnapshot}, unknown), chosen) {
		t.Error("an unreadable tombstone hides nothing")
	}
}

func TestVectors(t *testing.T) {
	decoded := make(map[string]*Snapshot)
	testvector.Each(t, 9, func(name, expect string, b []byte) {
		s, err := decodeSnapshot(pack.Name{1}, b)
		if expect == "version" && errors.Is(err, report.ErrVersion) {
			return
		}
		if expect == "version" || err != nil || (s.CheckWritable() == nil) != (expect == "ok") {
			t.Fatalf("%s: %v, want %s", name, err, expect)
		}
		decoded[name] = s

		hasUnknownKey := bytes.HasSuffix(b, []byte("unknown"))
		var stored snapshotDoc
		if err := store.Decoding.Unmarshal(b, &stored); err != nil {
			t.Fatal(err)
		}
		var exceptions *exceptionsDoc // the oldest vectors have none
		if stored.Exceptions != nil {
			exceptions = s.document()
		}
		if again, err := s.encodeWith(exceptions); err != nil || bytes.Equal(again, b) == hasUnknownKey {
			t.Errorf("%s encodes to %x, %v", name, again, err)
		}
		if s.vouchedFor(pack.Name(bytes.Repeat([]byte{9}, 16)), nil) != (name == "voucher") {
			t.Errorf("%s: wrong result for the voucher", name)
		}
	})

	s := decoded["all-keys"]
	got := fmt.Sprintln(s.Order().Format(time.RFC3339Nano), s.Host, s.User, s.Source, s.Path, s.Stats, s.Generation)
	if got != "2027-01-09T02:04:05.500001-01:00 laptop anna ~/docs /home/anna/docs {1 2 3 4 5 6 7 8 9 10 11} 2\n" {
		t.Errorf("all-keys: %s", got)
	}

	if got, want := decoded["exceptions"].Exceptions, withAllExceptions().Exceptions; !reflect.DeepEqual(got, want) {
		t.Errorf("exceptions: got %+v, want %+v", got, want)
	}

	minimal := decoded["minimal"].fingerprint()
	if decoded["unknown-key"].fingerprint() != minimal || decoded["write-version-2"].fingerprint() == minimal {
		t.Error("versions of one snapshot may differ in unknown keys, but not in the write version")
	}
}
