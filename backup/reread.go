package backup

import (
	"maps"
	"slices"
	"time"

	"coffer/backup/internal/reread"
)

// RereadRound describes how long it takes backups to reread all unchanged files on one file system.
type RereadRound struct {
	Top     string // the top directory of the file system
	Length  time.Duration
	Overdue bool // the round takes longer than it should
}

// RereadRounds reports how long backups take to reread all files on each file system, which they do to catch silent
// changes. It lists only file systems that lack a reliable ctime or take over a year, sorted by path. dir is
// [Input.RereadDir]. On error, it still returns what it could read.
func RereadRounds(dir string) ([]RereadRound, error) {
	states, err := reread.States(dir)
	rounds := shortestRounds(states)

	var notable []RereadRound
	for _, top := range slices.Sorted(maps.Keys(rounds)) {
		round := rounds[top]

		// A round should take a month on a file system without a reliable ctime, and a year elsewhere.
		if !round.NoCtime && round.Length <= reread.Year {
			continue
		}

		inTime := round.NoCtime && round.Length <= reread.Month
		notable = append(notable, RereadRound{Top: top, Length: round.Length, Overdue: !inTime})
	}
	return notable, err
}

// shortestRounds returns, for each recently scanned file system, the fastest cycle in which backups reread all its
// files. Each target has its own cycle. Only the fastest matters, because a silent change found for one target is
// picked up for the others too.
func shortestRounds(states map[string]reread.State) map[string]reread.Round {
	rounds := make(map[string]reread.Round)
	for _, state := range states {
		for top, round := range state.Rounds {
			other, known := rounds[top]
			if time.Since(round.Scanned) < reread.Month && (!known || round.Length < other.Length) {
				rounds[top] = round
			}
		}
	}
	return rounds
}

// SilentlyChanged returns the sorted paths of files whose content changed while their size and timestamps did not. It lists
// only changes that a backup has saved within the given duration. dir is [Input.RereadDir]. On error,
// it still returns the paths that could be read.
func SilentlyChanged(dir string, within time.Duration) ([]string, error) {
	states, err := reread.States(dir)

	recent := make(map[string]bool)
	for _, state := range states {
		for path, recorded := range state.Changed {
			if time.Since(recorded) < within && !state.Unsaved[path] {
				recent[path] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(recent)), err
}
