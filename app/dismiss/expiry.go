package dismiss

import (
	"context"

	"coffer/app/gateway"
	"coffer/app/op"
	"coffer/daemon/service/endpoint"
	"coffer/machine"
)

// ExpiryHold lets the lifecycle rules of a bucket run again after an alert, which this machine need not remember. It also dismisses the
// bucket's mass deletions, which would put the rules back on hold.
//
// Nothing else ends a hold. Whoever dismisses a warning has not been asked about the rules, and the hold may have an older cause.
func ExpiryHold(ctx context.Context, s *op.Session, m *machine.Machine, bucket string) error {
	if _, err := gateway.FindBucket(ctx, m, bucket); err != nil {
		return err
	}
	if err := m.DismissBucketDeletions(bucket); err != nil {
		return err
	}
	if err := gateway.ChangeOptions(ctx, m, bucket, func(o *endpoint.BucketOptions) { o.ExpiryHeld = false }); err != nil {
		return err
	}

	s.Done("The lifecycle rules of %q no longer wait for you.", bucket)
	if reason := m.ExpiryHold(); reason != "" {
		s.Warn("Still, nothing expires %s.", reason)
	}
	return nil
}
