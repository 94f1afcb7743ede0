//go:build !linux

package cli

import (
	"context"
	"errors"

	"coffer/machine"
)

// mount always fails, because mounting is implemented only on Linux. The error suggests other ways to get the files.
func (c *cli) mount(context.Context, *machine.Machine, string, *fromFlags) error {
	return withHint(errors.New("showing backups as folders is only possible on Linux"),
		"coffer find NAME, then coffer restore PATH --to DIR")
}
