package snapshot

import (
	"slices"
	"time"
)

const (
	day       = 24 * time.Hour
	minPinTTL = 30 * day
	maxPinTTL = 365 * day
)

// Pin exempts snapshots of a source from the retention policy at every target. It keeps those between From and To,
// and the last complete one at or before From. Both are [Snapshot.Order] values.
type Pin struct {
	Source   string
	From, To time.Time
	Set      time.Time // when a backup set the pin, by the clock; zero: the pin does not expire
}

// PinAll returns a pin for all snapshots of a source.
func PinAll(source string) Pin {
	return Pin{Source: source, To: endOfTime}
}

// Pins extracts legacy pins from one machine's snapshots. A pin protects snapshots from expiry. Only release 1.0.0-rc.1
// stored pins inside snapshots.
//
// That release also recorded mass deletions ([Loss]), which later releases cannot resolve. An unresolved one is
// returned as a pin, dated by the last snapshot that mentions it.
func Pins(all []*Snapshot) (pins []Pin) {
	bySource := make(map[string][]*Snapshot)
	for _, s := range all {
		bySource[s.Source] = append(bySource[s.Source], s)
		if !s.Pin.IsZero() {
			pins = append(pins, Pin{Source: s.Source, From: s.Pin, To: s.Order(), Set: s.Time})
		}
	}

	for source, group := range bySource {
		loss, in := lastLoss(group)
		if loss.Open() {
			pins = append(pins, Pin{Source: source, From: loss.From, To: loss.To, Set: in.Time})
		}
	}
	return pins
}

// pinTTL returns how long a pin protects snapshots from expiry: as long as the longest retention rule in r, but at
// least 30 and at most 365 days.
func (r *Retention) pinTTL() time.Duration {
	days := min(max(r.Daily, 7*r.Weekly, 31*r.Monthly), int(maxPinTTL/day))
	longestRule := max(r.Within, time.Duration(days)*day)
	return min(max(longestRule, minPinTTL), maxPinTTL)
}

// Pinned returns the snapshots in group that a pin exempts from the retention policy, ignoring pins that have expired
// at the given time. group must hold the snapshots of one machine at one target, oldest first.
func (r *Retention) Pinned(group []*Snapshot, pins []Pin, now time.Time) map[*Snapshot]bool {
	lasting := slices.DeleteFunc(slices.Clone(group), (*Snapshot).IsCheckpoint)
	pinned := make(map[*Snapshot]bool)
	for _, pin := range pins {
		expired := !pin.Set.IsZero() && now.Sub(pin.Set) > r.pinTTL()
		if expired {
			continue
		}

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
