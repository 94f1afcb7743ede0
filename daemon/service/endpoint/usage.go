package endpoint

import (
	"context"
	"time"

	"coffer/daemon"
	"coffer/internal/config"
	"coffer/proxy/objects"
)

// addUsage adds the buckets and their sizes to s.
func (i *instance) addUsage(s *daemon.EndpointHealth, settings *config.Settings) {
	usage := i.Usage()
	s.Target = i.target.Name
	s.Counted = usage != nil
	for _, name := range i.Buckets() {
		u := usage[name]
		s.Buckets = append(s.Buckets, daemon.BucketStatus{
			Name: name, BackedUp: settings.BacksUpBucket(name), LastWrite: u.LastWrite,
			Objects: daemon.Amount(u.Objects), OldVersions: daemon.Amount(u.OldVersions), Uploads: daemon.Amount(u.Uploads),
		})

		s.Bytes += u.FileBytes
		if !i.target.StagesUploads() {
			s.Bytes += u.Uploads.Bytes
		}
	}
}

// AbortRequest selects unfinished multipart uploads to abort.
type AbortRequest struct {
	MinIdle time.Duration `json:"min_idle"` // the least time since an upload has received a part
	DryRun  bool          `json:"dry_run"`  // only count them
}

// AbortUploads aborts unfinished uploads, and returns their amount.
func (runner *Runner) AbortUploads(ctx context.Context, q AbortRequest) (daemon.Amount, error) {
	e, err := runner.current()
	if err != nil {
		return daemon.Amount{}, err
	}

	var total objects.Amount
	err = e.WithStore(ctx, func(ctx context.Context, s *objects.Store) (err error) {
		total, err = s.AbortIdleUploads(ctx, q.MinIdle, q.DryRun)
		return err
	})
	return daemon.Amount(total), err
}
