package history

import (
	"context"
	"encoding/json"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"coffer/backup/osfs"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/ignore"
	"coffer/machine"
	"coffer/machine/apps"
)

// kindLeftOut is the kind of a change if a rule has removed a path from the backups.
const kindLeftOut = "left out"

// diff is like [snapshot.Browser.Diff], but a removed path has the kind [kindLeftOut] if the settings in s exclude it.
func (h *History) diff(
	ctx context.Context, before, s *snapshot.Snapshot, name string, fn func(snapshot.Change) error,
) error {
	var rules *exclusions
	return h.Repo(s).Diff(ctx, before, s, name, func(x snapshot.Change) error {
		if x.Kind != "removed" {
			return fn(x)
		}

		if rules == nil {
			rules = h.exclusionsOf(before, s)
		}
		if rules.cover(ctx, x) {
			x.Kind = kindLeftOut
		}
		return fn(x)
	})
}

// exclusions are the rules with which the backup after was made.
type exclusions struct {
	history       *History
	before, after *snapshot.Snapshot
	folder        config.Folder
	patterns      ignore.Rules
	skipped       map[string]bool // results of skipsContent
}

// exclusionsOf reads the settings in after. A backup without readable settings, such as an import, has no rules.
func (h *History) exclusionsOf(before, after *snapshot.Snapshot) *exclusions {
	e := &exclusions{history: h, before: before, after: after, skipped: make(map[string]bool)}
	var saved machine.SavedSettings
	if json.Unmarshal(after.Settings, &saved) != nil {
		return e
	}
	u, _, err := config.ParseSaved(saved.Settings)
	if err != nil {
		return e
	}

	i := slices.IndexFunc(u.Folders, func(f config.Folder) bool {
		here, _ := config.Expand(filepath.Dir(h.Target.Machine.File), f.Path) // a wrong path matches nothing
		return here == h.Top(after) || here == after.Path || "/s3/"+f.Bucket == after.Source
	})
	if i >= 0 {
		e.folder = u.Folders[i]
	}
	e.patterns = append(ignore.Folder(after.Path, e.folder.Exclude), ignore.New(apps.WithoutDumped(u, after.Path))...)
	return e
}

// cover reports whether a rule leaves out the removed path of x.
func (e *exclusions) cover(ctx context.Context, x snapshot.Change) bool {
	matches := e.patterns.Excludes(strings.TrimPrefix(x.Path, "/"), x.Old.Dir())
	return matches || e.tooLarge(x) || e.skipsContent(ctx, path.Dir(x.Path))
}

// tooLarge reports whether the file exceeds exclude_larger. Only the file itself can show that it has grown.
func (e *exclusions) tooLarge(x snapshot.Change) bool {
	limit := int64(e.folder.ExcludeLarger)
	if limit == 0 || x.Old.Dir() {
		return false
	}
	if x.Old.Size > limit {
		return true
	}

	// A share may not answer.
	file := filepath.Join(e.history.Top(e.after), x.Path)
	if config.OnShare(file) {
		return false
	}
	now, err := os.Lstat(file)
	return err == nil && now.Mode().IsRegular() && now.Size() > limit
}

// skipsContent reports whether dir, or a directory above it, is left out as a cache or as another file system.
func (e *exclusions) skipsContent(ctx context.Context, dir string) bool {
	if skipped, known := e.skipped[dir]; known {
		return skipped
	}

	// The comparison itself reports directories that cannot be read.
	repo := e.history.Repo(e.after)
	skipped := dir != "/" && e.skipsContent(ctx, path.Dir(dir))
	if !skipped && e.folder.ExcludeCaches {
		// Of a cache, the backup has only the tag.
		now, _ := repo.Stat(ctx, e.after, dir)
		_, err := repo.Stat(ctx, e.after, path.Join(dir, osfs.CacheTag))
		skipped = err == nil && now.Count == 1
	}
	if !skipped && e.folder.OneFileSystem && dir != "/" {
		// Among directories, only mount points have a device.
		old, _ := repo.Stat(ctx, e.before, dir)
		skipped = old.Device != 0
	}

	e.skipped[dir] = skipped
	return skipped
}
