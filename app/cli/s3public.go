package cli

import (
	"context"

	"coffer/app/gateway"
	"coffer/internal/action"
	"coffer/machine"
)

// publicChoice returns what --public-reads and --no-public-reads ask for, or nil if neither is given.
func publicChoice(public, noPublic bool) *bool {
	if !public && !noPublic {
		return nil
	}
	return &public
}

// s3SetPublicReads allows public reads in a bucket or ends them, and says what that means. It does nothing if allow is nil.
func (c *cli) s3SetPublicReads(ctx context.Context, m *machine.Machine, name string, allow *bool) error {
	if allow == nil {
		return nil
	}
	if err := gateway.SetPublicReads(ctx, m, name, *allow); err != nil {
		return err
	}
	if !*allow {
		c.session.Done("Nothing in the bucket %q is public. Earlier ACLs and policies no longer apply.", name)
		return nil
	}

	c.session.Done("Public reads are allowed in the bucket %q.", name)
	c.printText("  Its clients can publish objects with the ACL public-read or a bucket policy.")
	c.printText("  Anyone who reaches the gateway can then read those without a key.")
	c.note("  To make everything private again: %s", action.EndPublicReads.For(name))
	return nil
}
