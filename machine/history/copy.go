package history

import (
	"context"
	"errors"
	"fmt"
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

// Copy copies the backups in the repositories of one target to another repository. from is sorted, the newest key
// first. With forgotten, it also copies forgotten backups whose data is still there. A failed import does not stop the
// other repositories. But if a repository cannot be listed, nothing is copied. The result sums up all repositories,
// except that Files, Bytes and Read count only the oldest one.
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

	// The newest key comes first, because an import copies only one backup with each origin. A thief can claim any.
	for _, repo := range from {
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
	var until time.Time
	if forgotten {
		until = endOfTime
	}

	// The import reports damage. But another error may pass, and the import would then skip backups without a word.
	var unreadable error
	h, err = Gather(nil, from, func(r *backup.Repo) ([]*snapshot.Snapshot, error) {
		all, err := r.Rewind(ctx, until)
		if machine.Unreadable(err) {
			unreadable = errors.Join(unreadable, err)
		}
		return all, nil
	})
	if err := errors.Join(err, unreadable); err != nil {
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

// judgedIn returns a function that accepts those backups of repo that h has. So it refuses a backup that a thief has
// added since h was listed.
func (h *History) judgedIn(repo *machine.Repository) func(*snapshot.Snapshot) bool {
	ids := make(map[string]bool)
	for _, s := range h.Backups {
		if h.repoOf[s] == repo {
			ids[s.ID] = true
		}
	}
	return func(s *snapshot.Snapshot) bool { return ids[s.ID] }
}
