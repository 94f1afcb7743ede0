package backup

import (
	"context"
	"errors"
	"fmt"

	"coffer/backup/scan"
)

// LeftOut says what a backup would save and what it would leave out.
type LeftOut = scan.LeftOut

// chooses returns the options that decide which files are backed up.
func (o *BackupOptions) chooses() scan.Options {
	return scan.Options{Paths: o.Paths, Files: o.Files, Targets: o.Targets, Exclude: o.Exclude, Private: o.Private, ExcludeCaches: o.ExcludeCaches,
		ExcludeLarger: o.ExcludeLarger, OneFileSystem: o.OneFileSystem, AllowUnmounted: o.AllowUnmounted}
}

// Look says what a backup of one path would leave out. It needs no repository. If ctx ends first, the
// result is marked as Partial.
func Look(ctx context.Context, o BackupOptions) (LeftOut, error) {
	err := o.fill(ctx)
	if err == nil && len(o.Paths) != 1 {
		err = errors.New("this needs exactly one path")
	}
	if err != nil {
		return LeftOut{}, fmt.Errorf("finding files that are left out: %w", err)
	}
	l, err := scan.Look(ctx, o.chooses())
	if err != nil {
		return l, fmt.Errorf("finding files that are left out: %w", err)
	}
	return l, nil
}
