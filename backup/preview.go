package backup

import (
	"context"
	"fmt"

	"coffer/backup/internal/scan"
	"coffer/backup/report"
)

// PreviewBackup is a dry run of [Repo.Backup]. It compares the source with this machine's last snapshot of it.
func (r *Repo) PreviewBackup(ctx context.Context, o Input) (report.Preview, error) {
	if err := o.setDefaults(); err != nil {
		return report.Preview{}, err
	}
	all, err := r.Snapshots(ctx)
	if err != nil {
		return report.Preview{}, fmt.Errorf("finding the last backup of %s: %w", o.Source, err)
	}

	filter := scan.Options{Selection: o.Selection}
	for _, s := range r.Own(all) {
		if s.IsOf(o.Source, o.Path) && s.CheckWritable() == nil {
			filter.Parent = &s.Root
		}
	}
	return scan.Preview(ctx, r.Store, filter)
}

// FindExcluded reports what a backup would exclude, without needing a repository. If ctx is done before it finishes, the
// result is marked Partial.
func FindExcluded(ctx context.Context, o Input) (l report.Excluded, err error) {
	if err := o.setDefaults(); err != nil {
		return l, fmt.Errorf("finding excluded files: %w", err)
	}

	l, err = scan.FindExcluded(ctx, scan.Options{Selection: o.Selection})
	if err != nil {
		return l, fmt.Errorf("finding excluded files: %w", err)
	}
	return l, nil
}
