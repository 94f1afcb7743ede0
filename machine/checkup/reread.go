package checkup

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"coffer/backup/reread"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
)

const (
	day = 24 * time.Hour

	differedShown = 7 * day // how long the status names a file that has changed without a sign
)

// Rounds says how long the backups take to read all unchanged files again. It names the file systems without a real
// change time, and those that are too large for a round of one year. It makes no request.
func Rounds(m *machine.Machine) (found machine.Findings) {
	for _, f := range m.Settings.Folders {
		states, err := reread.States(m.RereadDir(f))
		if err != nil {
			found.Warn("reread", "The next backup begins a new round.", "the record of unchanged files cannot be read: %v", err)
		}

		rounds := shortestRounds(states)
		for _, top := range slices.Sorted(maps.Keys(rounds)) {
			round := rounds[top]
			if !round.Weak && round.Length <= reread.Year {
				continue
			}

			days := human.Count(int64(math.Ceil(float64(round.Length)/float64(day))), "day")
			text := fmt.Sprintf("backups read all files of %s again within %s, to find changes that keep size and time", config.FolderName(top), days)
			if round.Weak && round.Length <= reread.Month {
				found.OK("reread", "%s", text)
			} else {
				found.Warn("reread", "To read them now: coffer backup --reread "+human.ShellWord(f.Name), "%s", text)
			}
		}
	}
	return found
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

// Differed returns a warning for each folder in which files have recently changed without a new size or time.
// It makes no request.
func Differed(m *machine.Machine) (found machine.Findings) {
	for _, f := range m.Settings.Folders {
		// Rounds reports the error.
		states, _ := reread.States(m.RereadDir(f))

		recent := make(map[string]bool)
		for _, state := range states {
			for path, recorded := range state.Found {
				if time.Since(recorded) < differedShown && !state.Unsaved[path] {
					recent[path] = true
				}
			}
		}
		if len(recent) == 0 {
			continue
		}

		first := slices.Min(slices.Collect(maps.Keys(recent)))
		files := config.FolderName(first)
		if len(recent) > 1 {
			files += " and " + human.Count(len(recent)-1, "other file")
		}
		fix := "VeraCrypt does this, but so does a failing disk. Older versions: coffer history " + human.ShellPath(first)
		found.Warn("differed", fix, "%s changed without a new size or time. The new content is saved", files)
	}
	return found
}
