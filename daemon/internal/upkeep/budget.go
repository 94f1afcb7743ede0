package upkeep

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"coffer/backup/maintenance"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
)

const (
	// minSubsets is the number of checks needed to read all data when the budget is not a constraint. With weekly
	// checks, that takes half a year.
	minSubsets = 26

	// degradedSubsets replaces minSubsets after a repair, because the disk probably has more bad sectors, which must be
	// healed before they outgrow the parity. One check of everything might never finish on a disk that gets unplugged.
	degradedSubsets = 4

	// dataBudgetShare is the fraction of the budget allotted to file data. The rest covers the index and directories,
	// which every check reads, and subsets that are larger than average.
	dataBudgetShare = 0.9

	week = 7 * 24 * time.Hour
	year = 365 * 24 * time.Hour
)

// checkSubset runs the periodic integrity check of a target. It verifies that the snapshots are complete, and reads back
// a fraction of the backup data and S3 objects.
//
// The last argument selects that fraction. If its Width is zero, checkSubset chooses a size, taking the weekly download
// budget for remote targets into account. The result says what was read, and how long a retry must wait to stay within
// the budget.
func (r runner) checkSubset(
	ctx context.Context, t *machine.Target, repos []*machine.Repository, subset Subset,
) (Result, error) {
	// The width of the subset depends on the total size of the target, which Used takes from the index loaded by
	// Refresh. A repository with an unreadable index has an unknown size and fails its check below.
	var stored int64
	refreshErrors := make(map[*machine.Repository]error)
	for _, repo := range repos {
		if err := repo.Store.Refresh(ctx); err != nil {
			refreshErrors[repo] = err
		}
		stored += repo.Store.Used()
	}

	var objectsSize int64
	var objectsErr error
	if r.objects != nil {
		objectsSize, objectsErr = r.objects.Size(ctx, t.Name)
		stored += objectsSize
	}

	// If a size is unknown, assume the maximum to get the narrowest subset. A damaged one is later reread with the
	// same width, and must still fit the budget when all repositories are readable.
	if len(refreshErrors) > 0 {
		stored = math.MaxInt64
	}
	if subset.Width == 0 && t.Parity().RepairedRecently() {
		subset.Width = maintenance.FullWidth / degradedSubsets
	}
	subset.Width = cmp.Or(subset.Width, subsetWidth(r.Maintenance, t.Target, stored))

	// Check each repository in the same way, whether new backups go to it or not.
	var bytesRead int64
	check := func(ctx context.Context, repo *machine.Repository) (string, error) {
		if err := refreshErrors[repo]; err != nil {
			return "", fmt.Errorf("checking: %w", err)
		}
		result, err := r.lock.Check(ctx, repo.Repo, maintenance.CheckOptions{ReadData: true, Subset: subset})
		bytesRead += result.Bytes
		if err != nil {
			return "", err
		}
		text := fmt.Sprintf("%s checked, %s read back", human.Count(result.Snapshots, "backup"), human.Size(result.Bytes))
		return text, r.reportDamage(result)
	}
	text, err := forEachRepo(ctx, repos, check, check)

	// Read the same subset of the S3 objects, if there are any.
	if objectsSize > 0 {
		var objects machine.ObjectCheckResult
		objects, objectsErr = r.objects.Read(ctx, t.Name, subset.Selects)
		bytesRead += objects.Bytes
		text += "; " + describeObjects(objects)
	}

	// Only one error is returned, and that of the backups is more urgent.
	if objectsErr != nil && err == nil {
		err = fmt.Errorf("checking the objects of the S3 gateway: %w", objectsErr)
	}

	result := Result{Text: text, Subset: subset}
	if hasBudget(t.Target) {
		// A failed check is retried early, but only once the budget has recovered from these downloads. The wait is
		// capped at the regular interval.
		weeks := float64(bytesRead) / float64(r.Maintenance.Download)
		result.Cooldown = time.Duration(min(weeks*float64(week), float64(r.Maintenance.Check)))
	}
	return result, err
}

// describeObjects returns a one-line summary of an integrity check of S3 objects. It mentions any losses, but raising
// an alarm is left to the S3 gateway.
func describeObjects(r machine.ObjectCheckResult) string {
	text := fmt.Sprintf("%s of the S3 gateway read back, %s", human.Count(r.Versions, "object"), human.Size(r.Bytes))
	if !r.Intact {
		text += "; some objects are lost or damaged"
	}
	return text
}

// hasBudget reports whether the download budget applies to a target, which is the case if reading from it may cost
// money.
func hasBudget(t config.Target) bool { return t.URL != "" }

// subsetWidth decides what fraction of a target's data each periodic check reads. It uses a fixed fraction, reduced if
// necessary to fit the download budget. The last argument is the data's total size in bytes. A result of
// [maintenance.FullWidth] would mean 100%.
func subsetWidth(settings config.Maintenance, t config.Target, stored int64) uint32 {
	share := 1.0 / minSubsets
	if hasBudget(t) {
		weeks := float64(settings.Check) / float64(week)
		budget := dataBudgetShare * weeks * float64(settings.Download)
		share = min(share, budget/float64(max(stored, 1)))
	}

	// The width is at least 1, because 0 would select all data.
	return uint32(max(math.Ceil(share*maintenance.FullWidth), 1))
}

// CycleLength returns, in human-readable form, how long the periodic checks take to read all the data on target t.
// Each check reads only a fraction. The last argument is the size of the data in bytes.
func CycleLength(settings config.Maintenance, t config.Target, stored int64) string {
	checks := math.Ceil(maintenance.FullWidth / float64(subsetWidth(settings, t, stored)))
	length := checks * float64(settings.Check)
	if length >= 2*float64(year) {
		return human.Count(int64(math.Round(length/float64(year))), "year")
	}
	return human.Roughly(time.Duration(length))
}
