package dismiss

import (
	"context"

	"go.uber.org/zap"

	"coffer/app/gateway"
	"coffer/app/op"
	"coffer/daemon/service/endpoint"
	"coffer/machine"
)

// ExpiryHold lets the lifecycle rules of a bucket run again after an alert, which this machine need not remember. It also dismisses the
// bucket's mass deletions, which would put the rules back on hold.
func ExpiryHold(ctx context.Context, s *op.Session, m *machine.Machine, bucket string) error {
	if _, err := gateway.FindBucket(ctx, m, bucket); err != nil {
		return err
	}
	if err := m.DismissBucketDeletions(bucket); err != nil {
		return err
	}
	if err := releaseRules(ctx, m, bucket); err != nil {
		return err
	}

	s.Done("The lifecycle rules of %q no longer wait for you.", bucket)
	if reason := m.ExpiryHold(); reason != "" {
		s.Warn("Still, nothing expires %s.", reason)
	}
	return nil
}

func releaseRules(ctx context.Context, m *machine.Machine, bucket string) error {
	return gateway.ChangeOptions(ctx, m, bucket, func(o *endpoint.BucketOptions) { o.ExpiryHeld = false })
}

// releaseIfAnswered ends the hold on the rules of source, if that is a bucket whose last warning has been dismissed. A dismissal must work
// while the service is stopped, so a failure is only logged, and the status goes on reporting the hold.
func releaseIfAnswered(ctx context.Context, m *machine.Machine, source string) {
	for _, f := range m.Settings.Folders {
		if f.Name != source || f.Bucket == "" || m.BucketHasAlert(f.Bucket) {
			continue
		}
		if err := releaseRules(ctx, m, f.Bucket); err != nil {
			m.Log.Warn("lifecycle rules may still be on hold", zap.Error(err))
		}
	}
}
