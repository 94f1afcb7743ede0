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
	// fewestParts is the number of checks that together read all data, if the budget allows it.
	fewestParts = 26

	// plannedShare is the share of the budget for the data of files. The rest is for the index and the directories,
	// which each check reads, and for parts that are larger than the average.
	plannedShare = 0.9

	week = 7 * 24 * time.Hour
	year = 365 * 24 * time.Hour
)

// checkPart checks all repositories of a target and its S3 objects, and reads the same part of each.
func (k keeper) checkPart(
	ctx context.Context, t *machine.Target, repos []*machine.Repository, part Part,
) (Result, error) {
	var stored int64
	unmeasured := make(map[*backup.Repo]error)
	for _, r := range repos {
		if err := r.Store.Refresh(ctx); err != nil {
			unmeasured[r.Repo] = err
		}
		stored += r.Store.Used()
	}

	var objectsSize int64
	var objectsErr error
	if k.objects != nil {
		objectsSize, objectsErr = k.objects.Size(ctx, t.Name)
		stored += objectsSize
	}

	// A part with damage is repeated later, so it must also be narrow enough for a repository of unknown size.
	if len(unmeasured) > 0 {
		stored = math.MaxInt64
	}
	part.Width = cmp.Or(part.Width, partWidth(k.Maintenance, t.Target, stored))

	var read int64
	check := func(ctx context.Context, repo *backup.Repo) (string, error) {
		if err := unmeasured[repo]; err != nil {
			return "", fmt.Errorf("checking: %w", err)
		}
		r, err := repo.Check(ctx, maintenance.CheckOptions{ReadData: true, Part: part})
		read += r.Bytes
		if err != nil {
			return "", err
		}
		text := fmt.Sprintf("%s checked, %s read back", human.Count(r.Snapshots, "backup"), human.Size(r.Bytes))
		return text, k.sound(r)
	}
	text, err := visit(ctx, repos, check, check)

	if objectsSize > 0 {
		var objects machine.ObjectsRead
		objects, objectsErr = k.objects.Read(ctx, t.Name, part.Selects)
		read += objects.Bytes
		text += "; " + describeObjects(objects)
	}

	// Damage of the backups is more urgent.
	if objectsErr != nil && err == nil {
		err = fmt.Errorf("checking the objects of the S3 endpoint: %w", objectsErr)
	}

	result := Result{Text: text, Part: part}
	if hasBudget(t.Target) {
		weeks := float64(read) / float64(k.Maintenance.Download)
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

// partWidth returns the width of the part that one check reads, if the target has stored bytes.
func partWidth(settings config.Maintenance, t config.Target, stored int64) uint32 {
	share := 1.0 / fewestParts
	if hasBudget(t) {
		weeks := float64(settings.Check) / float64(week)
		budget := plannedShare * weeks * float64(settings.Download)
		share = min(share, budget/float64(max(stored, 1)))
	}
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
