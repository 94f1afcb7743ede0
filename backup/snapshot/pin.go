package snapshot

import (
	"slices"
	"time"
)

// Pin exempts snapshots of a source from the retention policy at every target. It keeps those between From and To,
// and the last complete one at or before From. Both are [Snapshot.Order] values.
type Pin struct {
	Source   string
	From, To time.Time
}

// PinAll returns a pin for all snapshots of a source.
func PinAll(source string) Pin {
	return Pin{Source: source, To: endOfTime}
}

// Pinned returns the snapshots in group that a pin exempts from the retention policy. group must hold the snapshots of one
// machine at one target, oldest first.
func Pinned(group []*Snapshot, pins []Pin) map[*Snapshot]bool {
	lasting := slices.DeleteFunc(slices.Clone(group), (*Snapshot).IsCheckpoint)
	pinned := make(map[*Snapshot]bool)
	for _, pin := range pins {
		// Go back from pin.To. The first complete snapshot at or before pin.From is the last one to keep.
		for _, s := range slices.Backward(lasting) {
			if s.Source != pin.Source || s.Order().After(pin.To) {
				continue
			}
			pinned[s] = true
			if !s.Incomplete && !s.Order().After(pin.From) {
				break
			}
		}
	}
	return pinned
}
