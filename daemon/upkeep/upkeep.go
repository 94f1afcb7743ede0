// Package upkeep maintains the backups at a target: it deletes old ones, frees their space, checks the
// rest, and rehearses restores.
//
// The daemon runs the [Tasks] for each target. Each can be interrupted and repeated at any time, and
// other machines may do the same concurrently.
package upkeep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/backup/maintenance"
	"coffer/daemon"
	"coffer/internal/human"
	"coffer/upstream"
)

// Config describes the tasks.
type Config struct {
	// Open returns the repositories of a target, one for each key. Backups go to the first. It is required.
	Open func(ctx context.Context, target string) ([]*backup.Repo, error)

	Host    string      // required: only this machine's backups are rehearsed
	Folders []string    // names of the folders to maintain
	Keep    backup.Keep // the zero value keeps all backups
	Dir     string      // required: private folder for rehearsals, deleted afterwards

	// Dumps contains, by folder, a function that loads a dump into an empty server. It returns [apps.ErrRefused] for
	// a bad dump.
	Dumps map[string]func(ctx context.Context, dump io.Reader, size int64) (result string, err error)

	Clean, Check, Rehearse time.Duration // intervals; 0 or less: never

	Log *zap.Logger
}

// readParts is the number of checks that together read all data.
const readParts = 26

// Tasks returns the tasks in the order in which they run if all are due.
func Tasks(c Config) []daemon.Task {
	task := func(name string, every time.Duration, parts int, fn func(context.Context, *backup.Repo, int) (string, error)) daemon.Task {
		return daemon.Task{Name: name, Every: every, Parts: parts, Run: func(ctx context.Context, target string, round int) (string, error) {
			repos, err := c.Open(ctx, target)
			if err != nil {
				return "", err
			}
			result, err := fn(ctx, repos[0], round)
			for i := 1; i < len(repos) && name != "rehearse"; i++ { // old backups need their checks and object locks, too
				_, e := fn(ctx, repos[i], round)
				err = cmp.Or(err, e)
			}
			return result, err
		}}
	}
	all := []daemon.Task{task("clean", c.Clean, 0, c.clean), task("check", c.Check, readParts, c.check), task("rehearse", c.Rehearse, 0, c.rehearse)}
	return slices.DeleteFunc(all, func(t daemon.Task) bool { return t.Every <= 0 })
}

// clean deletes the backups that no rule keeps, and frees their space.
func (c *Config) clean(ctx context.Context, repo *backup.Repo, _ int) (string, error) {
	forgotten := 0
	for _, folder := range c.Folders {
		if c.Keep.Empty() {
			break
		}
		r, err := repo.Forget(ctx, backup.ForgetOptions{Keep: c.Keep, Source: folder})
		if err != nil {
			return "", fmt.Errorf("forgetting old backups of %s: %w", folder, err)
		}
		forgotten += len(r.Removed)
	}
	if _, err := repo.Snapshots(ctx); err == nil {
		if deleted, _ := repo.Deleted(); len(deleted) > 0 { // a prune would end the chance to bring them back
			return "no space was freed, because another machine has deleted backups", repo.Relock(ctx)
		}
	}
	r, err := repo.Prune(ctx, maintenance.PruneOptions{})
	if errors.Is(err, backup.ErrRollback) || errors.Is(err, backup.ErrBadSnapshot) {
		err = damage(err, "See what is missing: coffer check")
	}
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s forgotten, %s freed", human.Count(forgotten, "old backup"), human.Size(r.RemovedBytes)), nil
}

// check verifies that everything is there, and reads a part of the data.
func (c *Config) check(ctx context.Context, repo *backup.Repo, round int) (string, error) {
	r, err := repo.Check(ctx, maintenance.CheckOptions{ReadData: true, Part: round%readParts + 1, Of: readParts})
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s checked, %s read back", human.Count(r.Snapshots, "backup"), human.Size(r.Bytes)), c.sound(r)
}

// sound returns an error if a check found damage.
func (c *Config) sound(r maintenance.CheckReport) error {
	for i, p := range r.Problems {
		if i == 100 {
			break // "coffer check" lists all
		}
		c.Log.Error("damage", zap.String("object", p.Object), zap.String("error", p.Err), zap.Int("touches", len(p.Touches)))
	}
	switch {
	case len(r.Problems) > 0:
		return damage(fmt.Errorf("%s damaged or missing", isAre(len(r.Problems), "object")), "Repair them: coffer check --repair")
	case len(r.Rollbacks) > 0:
		return damage(errors.New("some earlier backups have disappeared"), "Is it the right disk? To accept the loss: coffer check --accept")
	}
	return nil
}

func damage(err error, hint string) error { return daemon.Damage{Err: upstream.WithHint(err, hint)} }

// isAre returns "1 object is" or "2 objects are".
func isAre(n int, one string) string {
	if n == 1 {
		return "1 " + one + " is"
	}
	return human.Count(n, one) + " are"
}
