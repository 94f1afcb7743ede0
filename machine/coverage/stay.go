package coverage

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/internal/problem"
	"coffer/internal/statefile"
	"coffer/machine"
)

const (
	// stayTime is how long after its first sighting data must be seen again to count as staying. It is longer than a working
	// day, for which a share or a test database may be there, but short enough for a daily "coffer status" to notice.
	stayTime = 20 * time.Hour

	// absenceTime is how long data may be away without counting as new, such as a share that is not mounted at weekends.
	absenceTime = 4 * 24 * time.Hour

	reminderInterval = 30 * 24 * time.Hour
)

// CheckShares reports the findings of [Shares].
func CheckShares(m *machine.Machine) problem.List {
	return judge(m, "shares", Shares(m.Settings), time.Now())
}

// CheckExclusions reports the data that the built-in exclusions of the whole machine hide.
func CheckExclusions(_ context.Context, m *machine.Machine) problem.List {
	return judge(m, "disks", append(Disks(m.Settings), hiddenTrash(m)...), time.Now())
}

// CheckApps reports the database servers that have no dump, and the findings of [Volumes].
func CheckApps(ctx context.Context, m *machine.Machine) problem.List {
	return judge(m, "apps", append(databases(ctx, m), Volumes(ctx, m.Settings)...), time.Now())
}

// sighting says when the data at a path has been there.
type sighting struct {
	First time.Time `json:"first"`
	Last  time.Time `json:"last"` // to the hour, which keeps the file from being written at each check
}

// judge returns the problems for the findings of the named check, and makes errors of those that have stayed.
func judge(m *machine.Machine, check string, found []Finding, now time.Time) (all problem.List) {
	seen, err := recordSightings(m, check, found, now)
	if err != nil {
		m.Log.Warn("cannot tell how long data has been without a backup, so it counts as staying", zap.Error(err))
	}

	for _, f := range found {
		p := f.Problem()
		p.MinReminderInterval = reminderInterval
		switch {
		case f.Tenure != Uncertain:
		case err != nil || now.Sub(seen[f.Path].First).Abs() >= stayTime:
			p.Severity = problem.Error
		default:
			p.After = absenceTime // nobody is notified before it is an error
		}
		all = append(all, p)
	}
	return all
}

// recordSightings notes that the data of the uncertain findings is there now, and returns the sightings by path.
func recordSightings(m *machine.Machine, check string, found []Finding, now time.Time) (map[string]sighting, error) {
	file := statefile.JSON[map[string]sighting](filepath.Join(m.Settings.StateDir, "sightings-"+check+".json"))
	before, _ := file.Read() // a damaged file counts as empty, and other errors recur below

	isFound := func(path string) bool {
		return slices.ContainsFunc(found, func(f Finding) bool { return f.Path == path })
	}
	seen := make(map[string]sighting)
	maps.Copy(seen, before)
	maps.DeleteFunc(seen, func(path string, s sighting) bool { return !isFound(path) && now.Sub(s.Last).Abs() > absenceTime })
	for _, f := range found {
		s, known := seen[f.Path]
		if !known {
			s.First = now
		}
		if f.Tenure == Uncertain && now.Sub(s.Last).Abs() > time.Hour {
			seen[f.Path] = sighting{First: s.First, Last: now}
		}
	}

	if maps.Equal(seen, before) {
		return seen, nil
	}
	return seen, file.Write(seen)
}
