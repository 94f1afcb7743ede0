package upkeep

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"coffer/backup"
	"coffer/backup/maintenance"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
)

const (
	// fewestParts is the number of checks that together read all data, if the budget allows it. With a check each week,
	// this takes half a year.
	fewestParts = 26

	// plannedShare is the share of the budget for the data of files. The rest is for the index and the directories,
	// which each check reads, and for parts that are larger than the average.
	plannedShare = 0.9

	week = 7 * 24 * time.Hour
	year = 365 * 24 * time.Hour
)

// checkPart is the task "check". It checks that the backups at a target are complete. It also reads back a part of the
// data in each repository, and the same part of the objects of the S3 endpoint.
//
// If part has no Width, checkPart chooses one that fits the budget. The budget is the setting "download": the bytes
// that the checks of a remote target may read in a week. The result says which part was read, and how long the budget
// needs to pay for it.
func (k keeper) checkPart(
	ctx context.Context, t *machine.Target, repos []*machine.Repository, part Part,
) (Result, error) {
	// Measure all data at the target, because the width of the part depends on its size. Refresh reads the index, from
	// which Used takes the size. A repository whose index cannot be read has an unknown size, and fails its check below.
	var stored int64
	refreshErrors := make(map[*backup.Repo]error)
	for _, r := range repos {
		if err := r.Store.Refresh(ctx); err != nil {
			refreshErrors[r.Repo] = err
		}
		stored += r.Store.Used()
	}

	var objectsSize int64
	var objectsErr error
	if k.objects != nil {
		objectsSize, objectsErr = k.objects.Size(ctx, t.Name)
		stored += objectsSize
	}

	// If a size is unknown, assume the largest one, which gives the narrowest part that a budget allows. A part with
	// damage is read again later with the same width, and must then fit the budget for all repositories.
	if len(refreshErrors) > 0 {
		stored = math.MaxInt64
	}
	part.Width = cmp.Or(part.Width, partWidth(k.Maintenance, t.Target, stored))

	// Check each repository in the same way, whether new backups go to it or not.
	var bytesRead int64
	check := func(ctx context.Context, repo *backup.Repo) (string, error) {
		if err := refreshErrors[repo]; err != nil {
			return "", fmt.Errorf("checking: %w", err)
		}
		r, err := repo.Check(ctx, maintenance.CheckOptions{ReadData: true, Part: part})
		bytesRead += r.Bytes
		if err != nil {
			return "", err
		}
		text := fmt.Sprintf("%s checked, %s read back", human.Count(r.Snapshots, "backup"), human.Size(r.Bytes))
		return text, k.reportDamage(r)
	}
	text, err := forEachRepo(ctx, repos, check, check)

	// Read the same part of the S3 objects, if there are any.
	if objectsSize > 0 {
		var objects machine.ObjectsRead
		objects, objectsErr = k.objects.Read(ctx, t.Name, part.Selects)
		bytesRead += objects.Bytes
		text += "; " + describeObjects(objects)
	}

	// Only one error is returned, and that of the backups is more urgent.
	if objectsErr != nil && err == nil {
		err = fmt.Errorf("checking the objects of the S3 endpoint: %w", objectsErr)
	}

	result := Result{Text: text, Part: part}
	if hasBudget(t.Target) {
		// A failed check is repeated early, but not before the budget has paid for these downloads. The wait is never
		// longer than the regular interval.
		weeks := float64(bytesRead) / float64(k.Maintenance.Download)
		result.Rest = time.Duration(min(weeks*float64(week), float64(k.Maintenance.Check)))
	}
	return result, err
}

// describeObjects returns the result of a check of S3 objects. The endpoint itself reports lost objects as a problem.
func describeObjects(r machine.ObjectsRead) string {
	text := fmt.Sprintf("%s of the S3 endpoint read back, %s", human.Count(r.Versions, "object"), human.Size(r.Bytes))
	if !r.Sound {
		text += "; some objects are lost or damaged"
	}
	return text
}

// hasBudget reports whether downloads from a target may cost money.
func hasBudget(t config.Target) bool { return t.URL != "" }

// partWidth returns the width of the part that one check reads, at a target that contains stored bytes. The part is
// 1/fewestParts of the data, or less if the budget for one interval between checks is too small for this.
func partWidth(settings config.Maintenance, t config.Target, stored int64) uint32 {
	share := 1.0 / fewestParts
	if hasBudget(t) {
		weeks := float64(settings.Check) / float64(week)
		budget := plannedShare * weeks * float64(settings.Download)
		share = min(share, budget/float64(max(stored, 1)))
	}

	// The width is at least 1, because 0 would select all data.
	return uint32(max(math.Ceil(share*maintenance.WholeWidth), 1))
}

// RoundLength says in words how long the checks take to read all data of a target with stored bytes.
func RoundLength(settings config.Maintenance, t config.Target, stored int64) string {
	checks := math.Ceil(maintenance.WholeWidth / float64(partWidth(settings, t, stored)))
	length := checks * float64(settings.Check)
	if length >= 2*float64(year) {
		return human.Count(int64(math.Round(length/float64(year))), "year")
	}
	return human.Roughly(time.Duration(length))
}
