//go:build !linux

package main

import (
	"context"
	"errors"

	"coffer/machine"
)

func (a *app) mount(context.Context, *machine.Machine, string, *fromFlags) error {
	return hint(errors.New("showing backups as folders is only possible on Linux"),
		"coffer find NAME, then coffer restore PATH --to DIR")
}
