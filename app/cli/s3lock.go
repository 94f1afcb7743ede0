package cli

import (
	"context"

	"coffer/app/gateway"
	"coffer/machine"
)

// s3TurnOnLock turns on Object Lock for a bucket if on is set.
func (c *cli) s3TurnOnLock(ctx context.Context, m *machine.Machine, bucket string, on bool) error {
	if !on {
		return nil
	}
	if err := gateway.TurnOnObjectLock(ctx, m, bucket); err != nil {
		return err
	}
	c.session.Done("The bucket %q has Object Lock and versioning, permanently.", bucket)
	c.printText("  Nothing is locked until a client sets a retention, a default retention or a legal hold.")
	return nil
}
