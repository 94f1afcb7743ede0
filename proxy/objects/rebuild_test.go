package objects

import (
	"fmt"
	"slices"
	"testing"

	"coffer/seal"
)

// After a tenth of the listing, the estimate of the total is already good.
func TestRebuildEstimate(t *testing.T) {
	const files = 20_000
	s := &Store{keys: seal.NewKey().Keys(seal.NewID())}
	var names []string
	for i := range files {
		loc, err := s.locate("bucket", fmt.Sprint(i), "")
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, loc.file(1)[len(s.prefix()):])
	}
	slices.Sort(names)

	var r Rebuild
	for _, name := range names[:files/10] {
		r.addListed(name)
	}
	r.addListed("vvvvvvvvvvvv/bucket.0000000000000001")
	r.addDone(7)

	// The tolerance is about nine standard deviations.
	if done, total := r.Progress(); done != 7 || total < files*0.8 || total > files*1.25 {
		t.Errorf("got %d of %d, want 7 of about %d", done, total, files)
	}
}
