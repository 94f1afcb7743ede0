package snapshot

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"coffer/backup/pack"
	"coffer/backup/store"
	"coffer/backup/tree"
)

// FuzzSnapshot: a snapshot that can be parsed keeps its meaning when it is encoded again. Otherwise, the error is
// ErrCorrupt or ErrVersion.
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
			if !errors.Is(err, store.ErrCorrupt) && !errors.Is(err, store.ErrVersion) {
				t.Errorf("got %v, want ErrCorrupt or ErrVersion", err)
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
