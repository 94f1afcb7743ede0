package upkeep

import (
	"context"
	"fmt"
	"math"
	"time"

	"coffer/backup"
	"coffer/backup/maintenance"
	"coffer/internal/human"
	"coffer/machine"
)

// Check is the name of the task that checks a target.
const Check = "check"

const (
	// fewestParts is the number of checks that together read all data, if the budget allows it.
	fewestParts = 26

	// plannedShare is the share of the budget for the data of files. The rest is for the index and the directories, which
	// each check reads, and for parts that are larger than the average.
	plannedShare = 0.9

	week = 7 * 24 * time.Hour
	year = 365 * 24 * time.Hour
)

// checkPart checks all repositories of a target, and reads the same part of each.
func (k keeper) checkPart(ctx context.Context, t *machine.Target, repos []*machine.Repository, part Part) (Result, error) {
	width, err := k.partWidth(ctx, t, repos)
	if err != nil {
		return Result{}, err
	}
	if part.Width == 0 {
		part.Width = width
	}

	check := func(ctx context.Context, repo *backup.Repo) (string, error) { return k.check(ctx, repo, part) }
	text, err := visit(ctx, repos, check, check)
	text += ". The checks read all data once in " + roundLength(width, time.Duration(k.Maintenance.Check))
	return Result{Text: text, Part: part}, err
}

// partWidth returns the width of the part that one check may read. Downloads from a network target may cost money, so
// they have a budget.
func (k keeper) partWidth(ctx context.Context, t *machine.Target, repos []*machine.Repository) (uint32, error) {
	share := 1.0 / fewestParts
	if t.URL != "" {
		var stored int64
		for _, r := range repos {
			if err := r.Store.Refresh(ctx); err != nil {
				return 0, fmt.Errorf("checking: %w", err)
			}
			stored += r.Store.Used()
		}

		weeks := float64(k.Maintenance.Check) / float64(week)
		budget := plannedShare * weeks * float64(k.Maintenance.Download)
		share = min(share, budget/float64(max(stored, 1)))
	}
	return uint32(max(math.Ceil(share*maintenance.WholeWidth), 1)), nil
}

// roundLength says how long checks of this width take to read all data, if one runs in each interval.
func roundLength(width uint32, interval time.Duration) string {
	checks := math.Ceil(maintenance.WholeWidth / float64(width))
	if years := checks * float64(interval) / float64(year); years >= 2 {
		return human.Count(int64(math.Round(years)), "year")
	}
	return human.Roughly(time.Duration(checks) * interval)
}
