package gateway

import (
	"context"

	"coffer/daemon/service/endpoint"
	"coffer/machine"
)

// SetPublicReads sets whether the clients of an existing bucket may let anyone read its objects. Withdrawing the permission ends
// all their grants permanently.
func SetPublicReads(ctx context.Context, m *machine.Machine, bucket string, allow bool) error {
	return ChangeOptions(ctx, m, bucket, func(o *endpoint.BucketOptions) { o.PublicReads = allow })
}
