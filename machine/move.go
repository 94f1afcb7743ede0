package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"coffer/backup"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/upstream"
	"coffer/upstream/open"
)

// CopyError means that a new target was made by copying the files of an existing one. The two have the same ID and
// share what this machine remembers, so the copy can only replace the original. See [Copy].
type CopyError struct{ Of string }

func (e CopyError) Error() string { return fmt.Sprintf("this is a copy of the target %q", e.Of) }

// Copy is a copy of a target that the user has made with another program.
type Copy struct {
	original *Target
	settings config.Target
	target   *Target // has no state until it replaces the original

	folders []string // of the original's repositories, once CatchUp has reached it
}

// OpenCopy opens the location c, to which the user has copied the files of the original target. Call it after
// [Machine.AddTarget] has rejected c with a [CopyError].
func OpenCopy(original *Target, c config.Target) (*Copy, error) {
	t, err := original.Machine.plannedTarget(c)
	if err != nil {
		return nil, err
	}

	// A removed target with the same name may have left its state behind.
	if err := os.RemoveAll(t.StateDir()); err != nil {
		return nil, err
	}
	return &Copy{original: original, settings: c, target: t}, nil
}

// CatchUp brings the copy up to date with the original target by transferring any missing or truncated objects. The
// copy may be behind because copying was interrupted or backups have continued since. CatchUp deletes nothing.
//
// It may be called once more after [Copy.Adopt], for the backups that were still running.
func (c *Copy) CatchUp(ctx context.Context, lock *MaintenanceLock) error {
	lock.mustHold()

	// After Adopt, the original has no state from which to tell its repositories.
	if c.folders == nil {
		repos, err := c.original.Repositories().Writable(ctx)
		if err != nil {
			return err
		}
		for _, repo := range repos {
			c.folders = append(c.folders, keyring.Folder(repo.ID))
		}
	}
	defer c.target.Parity().Protect(ctx)

	for _, folder := range c.folders {
		// Snapshots are listed first and copied last, so that none arrives without its data.
		var lacking []string
		for _, kind := range []string{"snapshots/", "tombstones/", "index/", "packs/"} {
			names, err := c.missingObjects(ctx, folder+kind)
			if err != nil {
				return err
			}
			lacking = append(lacking, names...)
		}
		if len(lacking) == 0 {
			continue
		}

		if err := open.CreateFolders(ctx, c.target.backend, folder); err != nil {
			return err
		}
		for _, name := range slices.Backward(lacking) {
			if err := c.fetch(ctx, name); err != nil {
				return fmt.Errorf("copying %s: %w", name, err)
			}
		}
	}
	return nil
}

// missingObjects returns the names of the original target's objects under prefix that are missing or truncated in the copy.
func (c *Copy) missingObjects(ctx context.Context, prefix string) (names []string, err error) {
	sizes := make(map[string]int64)
	err = c.target.backend.List(ctx, prefix, "", func(o upstream.Info) error {
		sizes[o.Name] = o.Size
		return nil
	})
	if err != nil {
		return nil, err
	}

	err = c.original.backend.List(ctx, prefix, "", func(o upstream.Info) error {
		if sizes[o.Name] < o.Size {
			names = append(names, o.Name)
		}
		return nil
	})
	return names, err
}

func (c *Copy) fetch(ctx context.Context, name string) error {
	body, info, err := c.original.backend.Get(ctx, name, 0, -1)
	if errors.Is(err, upstream.ErrNotExist) {
		return nil // it was deleted after the listing
	}
	if err != nil {
		return err
	}
	defer body.Close()

	_, err = c.target.backend.Put(ctx, name, body, info.Size, upstream.PutOptions{})
	return err
}

// CopyDefects is the result of [Copy.Check].
type CopyDefects struct {
	Snapshots int // that this machine has last seen at the original, and that the copy lacks
	Objects   int // that are missing or damaged
	Undated   int // snapshots that have lost the file time which proves that they predate a theft
}

// Check reads and verifies all data in this machine's repositories on the copied target. The original target need not
// be connected.
func (c *Copy) Check(ctx context.Context, lock *MaintenanceLock, progress func(report.Progress)) (defects CopyDefects, err error) {
	missing := c.original.Repositories().ListedIDs()
	for _, key := range c.original.Machine.Ring.State().Own {
		// The cache would hide damage, and the state must keep describing the original.
		keys := key.Repository(c.original.State().ID)
		backend := keyring.Repository(c.target.backend, keys.RepositoryID())
		repo, err := backup.Open(backup.Config{Backend: backend, Keys: keys})
		if err != nil {
			return defects, err
		}

		checked, err := lock.Check(ctx, repo, maintenance.CheckOptions{ReadData: true, Progress: progress})
		if err != nil {
			return defects, err
		}
		defects.Objects += len(checked.Problems)

		listing, err := repo.Listing(ctx)
		if err != nil {
			return defects, err
		}
		if states := c.original.Repositories().LocalStates(); len(states) > 0 {
			defects.Undated += len(states[0].Unvouched(listing.Live))
		}
		missing = slices.DeleteFunc(missing, func(id string) bool {
			return slices.ContainsFunc(listing.Live, func(s *snapshot.Snapshot) bool { return s.ID == id })
		})
	}
	defects.Snapshots = len(missing)
	return defects, nil
}

// Adopt replaces the original target with its copy in the configuration file, in one atomic edit. The original's
// local state directory is handed over later, by [Target.SaveID], when the copy is first used.
func (c *Copy) Adopt() error {
	// These facts are about the old disk.
	err := c.original.Update(func(s *State) {
		s.OutOfSpaceFolder = ""
		s.Trend = Trend{}
		s.NoSpaceForNewKey = false
		s.RepairedAt = 0
		s.CardCheckedAt = 0
	})
	if err := errors.Join(err, os.RemoveAll(c.target.StateDir())); err != nil {
		return err
	}

	m := c.original.Machine
	return config.Edit(m.File, func(cfg *config.Settings) {
		// Only appending a new name preserves the comments in the file.
		cfg.Targets = slices.DeleteFunc(cfg.Targets, func(t config.Target) bool { return t.Name == c.original.Name })
		cfg.Targets = append(cfg.Targets, c.settings)

		usesEndpoint := cfg.S3.Target != "" || cfg.S3.Listen != ""
		if usesEndpoint && m.Settings.S3.Target == c.original.Name {
			cfg.S3.Target = c.settings.Name
		}
	})
}
