package history

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/machine"
	"coffer/upstream"
)

// Copied is the result of [Copy].
type Copied struct {
	backup.ImportReport

	// Doubtful is the number of later backups with an older key. They were not copied.
	Doubtful int
}

// CopyTo copies the backups to t. It reads them from the first other target that answers.
func CopyTo(ctx context.Context, t *machine.Target, progress func(report.Progress)) (Copied, error) {
	to, err := t.Open(ctx)
	if err != nil {
		return Copied{}, err
	}

	for _, other := range t.Machine.Targets() {
		if other == t {
			continue
		}
		if repos, err := other.Writable(ctx); err == nil {
			return Copy(ctx, repos, to, false, progress)
		}
	}
	return Copied{}, fmt.Errorf("no other target answers: %w", upstream.ErrUnavailable)
}

// Copy copies the backups in the repositories of one target to another repository, those with the oldest key first.
// With forgotten, it also copies forgotten backups whose data is still there. An error does not stop the other
// repositories, and the result sums up all of them.
//
// It leaves out the backups that [setAside] doubts. Their copies would have a newer key, so a restore would trust them.
// Decision 0195 lists what this does not prevent.
func Copy(
	ctx context.Context, from []*machine.Repository, to *backup.Repo, forgotten bool, progress func(report.Progress),
) (all Copied, err error) {
	h, doubtful, err := judgeOriginals(ctx, from, forgotten)
	if err != nil {
		return all, fmt.Errorf("copying: %w", err)
	}
	all.Doubtful = doubtful

	for _, repo := range slices.Backward(from) {
		options := backup.ImportOptions{Forgotten: forgotten, Progress: progress}
		if repo.Age > 0 {
			options.Wanted = h.judgedIn(repo)
		}

		r, importErr := backup.Import(ctx, repo.Catalog, to.Catalog, options)
		r.Snapshots = append(all.Snapshots, r.Snapshots...)
		r.Failed = append(all.Failed, r.Failed...)
		r.Partial = append(all.Partial, r.Partial...)
		r.Present += all.Present
		r.Uploaded += all.Uploaded
		all.ImportReport = r
		err = errors.Join(err, importErr)
	}
	return all, err
}

// judgeOriginals returns the backups in from that are not doubtful, and the number of the other complete ones.
func judgeOriginals(
	ctx context.Context, from []*machine.Repository, forgotten bool,
) (h *History, doubtful int, err error) {
	h, err = Gather(nil, from, func(r *backup.Repo) ([]*snapshot.Snapshot, error) {
		var until time.Time
		if forgotten {
			until = endOfTime
		}
		all, err := r.Rewind(ctx, until)

		// No other repository is judged by the oldest one, and its import reports the error.
		if r == from[len(from)-1].Repo {
			return all, nil
		}
		return all, err
	})
	if err != nil {
		return nil, 0, err
	}

	for _, repo := range from {
		if repo.InUse {
			h.using = repo.ID
		}
	}
	for _, s := range setAside(anyFolders, h) {
		if !s.Incomplete {
			doubtful++
		}
	}
	return h, doubtful, nil
}

// endOfTime is later than the time at which any backend has received a backup.
var endOfTime = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// judgedIn returns a function that accepts those backups of repo that h has. It refuses one that claims to be the same
// as a backup with a newer key, because its copy would take the place of that backup.
func (h *History) judgedIn(repo *machine.Repository) func(*snapshot.Snapshot) bool {
	ids := make(map[string]bool)
	newer := make(map[string]bool)
	for _, s := range h.Backups {
		switch in := h.repoOf[s]; {
		case in == repo:
			ids[s.ID] = true
		case in.Age < repo.Age:
			newer[s.CopyOrigin()] = true
		}
	}
	return func(s *snapshot.Snapshot) bool { return ids[s.ID] && !newer[s.CopyOrigin()] }
}
