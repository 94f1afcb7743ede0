package backup

import (
	"context"
	"fmt"

	"coffer/backup/internal/scan"
	"coffer/backup/report"
)

// PreviewBackup is a dry run of [Repo.Backup]. It compares the source with this machine's last snapshot of it.
func (r *Repo) PreviewBackup(ctx context.Context, o BackupOptions) (report.Preview, error) {
	if err := o.setDefaults(); err != nil {
		return report.Preview{}, err
	}
	all, err := r.Snapshots(ctx)
	if err != nil {
		return report.Preview{}, fmt.Errorf("finding the last backup of %s: %w", o.Source, err)
	}

	filter := o.filterOptions()
	for _, s := range r.Own(all) {
		if s.IsOf(o.Source, o.Path) && s.CheckWritable() == nil {
			filter.Parent = &s.Root
		}
	}
	return scan.Preview(ctx, r.Store, filter)
}
