package gateway

import (
	"context"
	"fmt"
	"reflect"

	"coffer/daemon/service"
	"coffer/daemon/service/endpoint"
	"coffer/machine"
)

// Options asks the service for the options of a bucket.
func Options(ctx context.Context, m *machine.Machine, bucket string) (endpoint.BucketOptions, error) {
	options, err := service.NewClient(m.Settings.Control).BucketOptions(ctx, bucket)
	if err != nil {
		return options, fmt.Errorf("reading the options of the bucket %q: %w", bucket, err)
	}
	return options, nil
}

// TurnOnObjectLock permanently gives a bucket Object Lock, and the versioning that it needs.
func TurnOnObjectLock(ctx context.Context, m *machine.Machine, bucket string) error {
	return ChangeOptions(ctx, m, bucket, func(o *endpoint.BucketOptions) { o.ObjectLock = true })
}

// ChangeOptions edits the options of a bucket, and returns once the service has stored them on the target. change receives a
// shallow copy, so it must replace a slice or pointer instead of modifying what that refers to.
func ChangeOptions(ctx context.Context, m *machine.Machine, bucket string, change func(*endpoint.BucketOptions)) error {
	old, err := Options(ctx, m, bucket)
	if err != nil {
		return err
	}
	q := endpoint.OptionsChange{Bucket: bucket, Old: old, New: old}
	change(&q.New)
	if reflect.DeepEqual(q.New, old) {
		return nil
	}

	if err := service.NewClient(m.Settings.Control).ChangeBucketOptions(ctx, q); err != nil {
		return fmt.Errorf("changing the options of the bucket %q: %w", bucket, err)
	}
	return nil
}
