package appbackup

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/subpath"
)

// filesPrefix starts the path of each of [Config.Files] in a snapshot.
const filesPrefix = "/" + filesName + "/"

// maxMissingNames limits [Status.MissingFiles], because apps poll the status.
const maxMissingNames = 1000

// fileStamp is what remains the same when a file is renamed or restored.
type fileStamp struct {
	size     int64 // in bytes
	modified int64 // in Unix nanoseconds
}

func stampOf(size int64, modified time.Time) fileStamp { return fileStamp{size, modified.UnixNano()} }

// walkFiles calls visit for each regular file of [Config.Files] in s. Paths are relative to that folder.
func (c *call) walkFiles(ctx context.Context, s *snapshot.Snapshot, visit func(path string, e snapshot.Entry)) error {
	err := c.repo.Walk(ctx, s, filesName, func(path string, e snapshot.Entry) error {
		if e.Type == "file" {
			visit(strings.TrimPrefix(path, filesPrefix), e)
		}
		return nil
	})
	if errors.Is(err, snapshot.ErrNoPath) {
		return nil
	}
	return err
}

// surveyFiles returns the size of [Config.Files] in bytes, and the path of a symlink that leads out of that folder, if
// there is one. A snapshot has such a link, but not the data behind it.
func (c *call) surveyFiles() (size int64, outsideLink string, err error) {
	if c.config.Files == "" {
		return 0, "", nil
	}
	root, err := filepath.EvalSymlinks(c.config.Files)
	if err != nil {
		return 0, "", err
	}

	err = filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		switch {
		case err != nil:
			// The backup reports what it cannot read.
		case info.Mode().IsRegular():
			size += info.Size()
		case info.Mode()&fs.ModeSymlink != 0 && leadsOutOf(root, path):
			outsideLink = path
		}
		return nil
	})
	return size, outsideLink, err
}

// leadsOutOf reports whether a symlink may lead to data outside root. A dangling link leads to none.
func leadsOutOf(root, link string) bool {
	target, err := filepath.EvalSymlinks(link)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}

	// On Windows, a name inside root may still be a device or an alternate data stream, which no snapshot has.
	rel, inside := subpath.Rel(root, target)
	return !inside || !filepath.IsLocal(rel)
}

// recordSnapshot makes s the snapshot that [Backup.Status] describes. The caller must save the state.
func (c *call) recordSnapshot(ctx context.Context, s *snapshot.Snapshot) error {
	var missing []string
	if s.Partial {
		err := c.walkFiles(ctx, s, func(path string, e snapshot.Entry) {
			if e.Missing || e.Changed {
				missing = append(missing, path)
			}
		})

		// Restoring the files reports a damaged directory.
		if err != nil && !isDamage(err) {
			return err
		}
	}

	c.LastBackup = s.Time
	c.MissingCount = len(missing)
	c.MissingFiles = missing[:min(len(missing), maxMissingNames)]
	return nil
}

// phoneSnapshots returns the readable snapshots and checkpoints of all phones, oldest first. It ignores the unreadable
// ones, which maintenance reports.
func (c *call) phoneSnapshots(ctx context.Context) ([]*snapshot.Snapshot, error) {
	all, err := c.repo.Snapshots(ctx)
	if err != nil && !isDamage(err) && codeOf(err) != ErrOutdated {
		return nil, err
	}

	// The snapshots of each phone are in order already.
	all = slices.DeleteFunc(all, func(s *snapshot.Snapshot) bool { return tokenOf(s) == "" })
	slices.SortStableFunc(all, func(a, b *snapshot.Snapshot) int { return strings.Compare(a.Host, b.Host) })
	return all, nil
}

func (c *call) isOwnCheckpoint(s *snapshot.Snapshot) bool {
	return s.Incomplete && tokenOf(s) == c.Token
}
