package machine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/test/need"
)

const (
	simulatedDay = 24 * time.Hour
	promiseLasts = 30 * simulatedDay
)

// TestRetentionPromise checks, for every preset, that a file which was in the snapshots for an hour stays restorable
// for 30 days after it was changed or deleted.
func TestRetentionPromise(t *testing.T) {
	need.Slow(t)
	for _, preset := range config.KeepPresets {
		if preset.Keep.All {
			continue
		}
		for seed := range uint64(6) {
			if err := simulateRetention(RetentionPolicy(preset.Keep), seed); err != nil {
				t.Errorf("preset %q, seed %d: %v", preset.Name, seed, err)
			}
		}
	}
}

// The simulation must be strict enough to notice a policy that falls short by a single day.
func TestRetentionSimulationNoticesShortPolicy(t *testing.T) {
	for _, days := range []int{0, config.PromisedDays - 1} {
		keep := RetentionPolicy(config.KeepPresets[0].Keep.WithHourly(&days))
		noticed := false
		for seed := uint64(0); seed < 12 && !noticed; seed++ {
			noticed = simulateRetention(keep, seed) != nil
		}
		if !noticed {
			t.Errorf("hourly = %d appears to keep the promise", days)
		}
	}
}

// simulateRetention takes snapshots at random times for 120 days, applies keep about twice a day, and returns the first
// violation of the promise. Depending on the seed, the user also travels, or switches the machine off for weeks.
func simulateRetention(keep snapshot.Retention, seed uint64) error {
	random := rand.New(rand.NewPCG(seed, 0))
	upTo := func(d time.Duration) time.Duration { return time.Duration(1 + random.Int64N(int64(d))) }
	travels, pauses := seed%2 == 1, seed%3 == 2

	now := time.Date(2020, time.February, 1, 0, 0, 0, 0, time.UTC)
	var made, kept []*snapshot.Snapshot
	for end, nextPrune := now.Add(120*simulatedDay), now; now.Before(end); {
		switch dice := random.IntN(1000); {
		case dice < 2 && pauses:
			now = now.Add(upTo(40 * simulatedDay))
		case dice < 30:
			now = now.Add(upTo(14 * time.Hour))
		default:
			now = now.Add(upTo(70 * time.Minute))
		}
		if travels && random.IntN(50) == 0 {
			now = now.In(time.FixedZone("", (random.IntN(100)-48)*15*60))
		}

		s := &snapshot.Snapshot{ID: fmt.Sprint(len(made)), Time: now}
		made = append(made, s)
		kept = append(kept, s)
		if now.Before(nextPrune) {
			continue
		}

		nextPrune = now.Add(upTo(simulatedDay))
		expired := setOf(keep.Expired(kept, nil))
		kept = slices.DeleteFunc(kept, func(s *snapshot.Snapshot) bool { return expired[s] })
		if err := checkPromise(made, setOf(kept), now); err != nil {
			return err
		}
	}

	// The promise must not be met by keeping everything.
	const most = 32*24 + 2*24*4 + 52
	if len(kept) > most {
		return fmt.Errorf("%d of %d snapshots remain", len(kept), len(made))
	}
	return nil
}

// checkPromise covers every file that could have existed: a run of deleted snapshots loses exactly the files that
// appeared in its first snapshot or later and were gone in the kept snapshot that follows it.
func checkPromise(made []*snapshot.Snapshot, kept map[*snapshot.Snapshot]bool, now time.Time) error {
	var firstDeleted *snapshot.Snapshot
	for _, s := range made {
		if firstDeleted != nil && s.Time.Sub(firstDeleted.Time) >= time.Hour && now.Sub(s.Time) <= promiseLasts {
			return fmt.Errorf("on %v, a file that existed from %v to %v is lost", now, firstDeleted.Time, s.Time)
		}
		if kept[s] {
			firstDeleted = nil
		} else if firstDeleted == nil {
			firstDeleted = s
		}
	}
	return nil
}

func setOf(all []*snapshot.Snapshot) map[*snapshot.Snapshot]bool {
	set := make(map[*snapshot.Snapshot]bool, len(all))
	for _, s := range all {
		set[s] = true
	}
	return set
}
