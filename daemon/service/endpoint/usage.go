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
	options := i.BucketOptions()
	s.Target = i.target.Name
	s.Counted = usage != nil
	for _, name := range i.Buckets() {
		u := usage[name]
		s.Buckets = append(s.Buckets, daemon.BucketStatus{
			Name: name, BackedUp: settings.BacksUpBucket(name), LastWrite: u.LastWrite, PublicReads: options[name].PublicReads,
			ObjectLock: options[name].ObjectLock,
			Objects:    daemon.Amount(u.Objects), OldVersions: daemon.Amount(u.OldVersions), Uploads: daemon.Amount(u.Uploads),
		})

		s.Bytes += u.FileBytes
		if !i.target.StagesUploads() {
			s.Bytes += u.Uploads.Bytes
		}
	}
}

// Traffic returns the recent traffic of the gateway, which is zero if the gateway is off.
func (runner *Runner) Traffic() daemon.Traffic {
	e, err := runner.current()
	if err != nil {
		return daemon.Traffic{}
	}

	counted := e.Traffic()
	t := daemon.Traffic{Since: counted.Since, LastUsed: counted.LastUsed, Refused: counted.Refused}
	for _, h := range counted.Hours {
		t.Hours = append(t.Hours, daemon.TrafficHour(h))
	}
	return t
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
