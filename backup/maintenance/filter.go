package maintenance

import (
	"context"
	"fmt"

	"coffer/backup/internal/scan"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// PurgeFiles replaces the snapshot s with a copy that lacks the given regular files. Their paths are relative to the
// root, and start with "/". Like [Maintainer.Purge], it saves the copy before it drops the original, but it writes each
// directory only once, however many files are removed from it.
func (m *Maintainer) PurgeFiles(ctx context.Context, s *snapshot.Snapshot, paths map[string]bool) error {
	publisher, err := m.snapshots.NewPublisher(ctx)
	if err != nil {
		return err
	}

	next := *s
	intake := scan.NewIntake(ctx, m.chunkStore)
	removed, err := m.removeFiles(ctx, intake, &next.Root, "/", paths)
	intake.Fail(err)
	if err := intake.Finish(); err != nil {
		return fmt.Errorf("rewriting snapshot %.8s: %w", s.ID, err)
	}

	next.Stats.Files = max(next.Stats.Files-removed, 0)
	next.Stats.Bytes = next.Root.Size
	return publisher.Replace(ctx, s, &next)
}

// removeFiles rewrites the directory dir at path without the given files, and returns how many it has removed.
func (m *Maintainer) removeFiles(
	ctx context.Context, intake *scan.Intake, dir *tree.Entry, path string, paths map[string]bool,
) (removed int64, err error) {
	entries, err := m.chunkStore.Dir(ctx, dir.Subtree)
	if err != nil {
		return 0, err
	}

	var kept []tree.Entry
	for _, e := range entries {
		child := tree.Join(path, e.Name)
		switch {
		case e.Type == tree.File && paths[child]:
			removed++
			continue
		case e.Type == tree.Dir && e.Flags&tree.Missing == 0:
			below, err := m.removeFiles(ctx, intake, &e, child, paths)
			if err != nil {
				return 0, err
			}
			removed += below
		}
		kept = append(kept, e)
	}

	if removed == 0 {
		return 0, nil
	}
	return removed, intake.Dir(dir, kept)
}
