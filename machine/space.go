package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/upstream"
)

// Space reports whether backups fit on a target. Package machine/room works out what could be deleted.
type Space struct{ target *Target }

// Space returns the space on the target.
func (t *Target) Space() Space { return Space{t} }

// recordResult records in [State.OutOfSpaceFolder] whether the backup of f ran out of space. Only a successful
// backup of the same folder clears the record, because a smaller folder may still fit on a full target.
func (sp Space) recordResult(f config.Folder, err error) {
	var full string
	switch {
	case errors.Is(err, upstream.ErrFull):
		full = f.Name
	case err != nil || sp.target.State().OutOfSpaceFolder != f.Name:
		return
	}

	if err := sp.target.Update(func(s *State) { s.OutOfSpaceFolder = full }); err != nil {
		sp.target.Machine.Log.Warn("could not record whether the target is full", zap.Error(err))
	}
}

// Full reports whether the last backup of a configured folder ran out of space on the target.
func (sp Space) Full() bool {
	name := sp.target.State().OutOfSpaceFolder
	return slices.ContainsFunc(sp.target.Machine.Settings.Folders, func(f config.Folder) bool { return f.Name == name })
}

// Fits reports whether size more bytes fit on the target, with a margin of 5% plus 32 MiB for subsequent backups.
func (sp Space) Fits(ctx context.Context, size int64) (bool, error) {
	const spare = 32 << 20
	free, err := sp.target.backend.Free(ctx)
	return free >= size+size/20+spare, err
}

// rewordIfFull simplifies a "target full" error, since it does not matter which object failed to fit.
func (sp Space) rewordIfFull(f config.Folder, err error) error {
	if errors.Is(err, upstream.ErrFull) {
		return errhint.Reword(err, fmt.Sprintf("%q is full, so %s is not backed up there", sp.target.Name, f.Name))
	}
	return err
}
