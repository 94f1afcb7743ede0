package restore

import (
	"context"
	"fmt"
	"strings"

	"coffer/app/op"
	"coffer/daemon/service"
	"coffer/daemon/service/endpoint"
	"coffer/machine"
)

// bucketOwner implements [catalog.BucketOwner] by asking the user.
type bucketOwner struct {
	session *op.Session
	machine *machine.Machine
}

// TurnOnLock asks only if the bucket is in use, because an empty one is being rebuilt. A gateway that cannot lock objects must
// still get them back, so its refusal is only a warning.
func (o bucketOwner) TurnOnLock(ctx context.Context, bucket string, isEmpty bool) (bool, error) {
	if !isEmpty {
		if !o.session.Interactive {
			return false, nil
		}
		question := fmt.Sprintf("Turn on Object Lock for %q again?\nRestored objects then get their locks back. This cannot be undone.", bucket)
		if yes, err := o.session.ConfirmRisky(ctx, "Turn it on", "Restore without locks", question); err != nil || !yes {
			return false, err
		}
	}

	client := service.NewClient(o.machine.Settings.Control)
	options, err := client.BucketOptions(ctx, bucket)
	if err == nil {
		change := endpoint.OptionsChange{Bucket: bucket, Old: options, New: options}
		change.New.ObjectLock = true
		err = client.ChangeBucketOptions(ctx, change)
	}
	if err != nil {
		o.session.Warn("Object Lock could not be turned on for %q: %v", bucket, err)
		return false, ctx.Err()
	}
	o.session.Done("The bucket %q has Object Lock again, as in the backup.", bucket)
	return true, nil
}

// ConfirmRules suggests declining, because a rule may be what has deleted the objects.
func (o bucketOwner) ConfirmRules(ctx context.Context, bucket, document string) (bool, error) {
	if !o.session.Interactive {
		return false, nil
	}
	rules, err := endpoint.DescribeRules(document)
	if err != nil {
		return false, fmt.Errorf("reading the lifecycle rules in the backup: %w", err)
	}

	question := fmt.Sprintf("Reinstate the lifecycle rules of %q?", bucket)
	if len(rules) > 0 {
		question += "\nThey delete " + strings.Join(rules, ";\n") + "."
	}
	return o.session.ConfirmRisky(ctx, "Reinstate them", "Restore without them", question)
}
