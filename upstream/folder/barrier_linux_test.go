package folder

import (
	"os"
	"testing"
)

// If a failed flush counted, a deletion could reach the disk before the copies that it relies on.
func TestFailedBarrierIsRepeated(t *testing.T) {
	closed, err := os.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	closed.Close()

	b := &Backend{noJournal: true, tmp: closed}
	for attempt := range 2 {
		if b.barrier() == nil {
			t.Errorf("attempt %d succeeds without a flush", attempt)
		}
	}
}
