package checkup

import (
	"fmt"
	"math"
	"time"

	"coffer/backup"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
)

const (
	day = 24 * time.Hour

	silentChangeShown = 7 * day // how long the status reports a silently changed file
)

// rereadPasses reports how long backups take to reread every file on a file system, and warns if that is too long. Backups
// gradually reread files to catch edits that preserve size and mtime.
//
// A file system is listed only if it has no real ctime or is too large to reread in a year. It reads only local
// state.
func rereadPasses(m *machine.Machine) (found problem.List) {
	for _, f := range m.Settings.Folders {
		all, err := backup.RereadRounds(m.RereadDir(f))
		if err != nil {
			found.Warn(KindReread, advice.Say("The next backup starts a new pass."),
				"the record of unchanged files cannot be read: %v", err)
		}

		for _, round := range all {
			days := human.Count(int64(math.Ceil(float64(round.Length)/float64(day))), "day")
			text := fmt.Sprintf("backups reread all files in %s within %s to find changes that preserve size and time",
				config.FolderName(round.Top), days)
			if !round.Overdue {
				found.OK(KindReread, "%s", text)
			} else {
				found.Warn(KindReread, advice.Do("To read them now", action.Reread.For(f.Name)), "%s", text)
			}
		}
	}
	return found
}

// silentlyChanged warns about each folder in which file contents recently changed while size and timestamps did not. It
// reads only local state.
func silentlyChanged(m *machine.Machine) (found problem.List) {
	for _, f := range m.Settings.Folders {
		// The full status reports the error.
		recent, _ := backup.SilentlyChanged(m.RereadDir(f), silentChangeShown)
		if len(recent) == 0 {
			continue
		}

		first := recent[0]
		files := config.FolderName(first)
		if len(recent) > 1 {
			files += " and " + human.Count(len(recent)-1, "other file")
		}
		fix := advice.Do("VeraCrypt does this, but so does a failing disk. Older versions",
			action.ShowHistory.For(first))
		found.Warn(KindSilentChange, fix, "%s changed but kept its size and timestamp. The new content was saved", files)
	}
	return found
}
