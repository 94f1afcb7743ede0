package sources

import (
	"context"
	"errors"
	"fmt"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/daemon/service"
	"coffer/internal/errhint"
	"coffer/machine"
)

// StoreBucketChoice returns once the S3 gateway's target has what the settings say about the backups of a bucket. The service must
// have read them. One that is not running stores the choice when it starts.
func StoreBucketChoice(ctx context.Context, s *op.Session, m *machine.Machine, bucket string) error {
	err := service.NewClient(m.Settings.Control).SyncBackupChoice(ctx, bucket)
	if err == nil || errors.Is(err, service.ErrNotRunning) {
		return nil
	}

	err = fmt.Errorf("your choice for the backups of %q has not reached the target, so a new computer would not know of it: %w", bucket, err)
	err = errhint.With(err, "It applies on this computer, and the service keeps trying.")
	return s.ReportGaps([]report.Gap{op.GapFromError(report.Failed, err)})
}
