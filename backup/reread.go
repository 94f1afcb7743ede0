package backup

import (
	"maps"
	"slices"
	"time"

	"coffer/backup/internal/reread"
)

// RereadRound says how long the backups take to read all unchanged files of one file system again.
type RereadRound struct {
	Top    string // the top directory of the file system
	Length time.Duration
	Late   bool // the round takes longer than it should
}

// RereadRounds returns the rounds that the owner should know about, sorted by Top: those of file systems without a real
// change time, and those that take more than a year. dir is [BackupOptions.RereadDir]. With an error, the result has
// the rounds that could be read.
func RereadRounds(dir string) ([]RereadRound, error) {
	states, err := reread.States(dir)
	rounds := shortestRounds(states)

	var notable []RereadRound
	for _, top := range slices.Sorted(maps.Keys(rounds)) {
		round := rounds[top]

		// Weak means that the file system has no real change time. Its round should take a month, and any other a year.
		if !round.Weak && round.Length <= reread.Year {
			continue
		}

		inTime := round.Weak && round.Length <= reread.Month
		notable = append(notable, RereadRound{Top: top, Length: round.Length, Late: !inTime})
	}
	return notable, err
}

// shortestRounds returns the shortest round of each file system that a recent scan has seen. One target is enough to
// find a difference, because the backups to the others then read the file, too.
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

// Differed returns the sorted paths of files whose content changed without a new size or time. It lists only files that
// a backup has saved within the given time. dir and the error are as in [RereadRounds].
func Differed(dir string, within time.Duration) ([]string, error) {
	states, err := reread.States(dir)

	recent := make(map[string]bool)
	for _, state := range states {
		for path, recorded := range state.Found {
			if time.Since(recorded) < within && !state.Unsaved[path] {
				recent[path] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(recent)), err
}
