package catalog

import (
	"context"
	"encoding/json"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"coffer/backup/change"
	"coffer/backup/osfs"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/ignore"
	"coffer/machine"
	"coffer/machine/apps"
)

// The kinds of change for a path that has disappeared without being deleted.
const (
	kindExcluded = "excluded"
	kindMoved    = "moved"
)

// diff is like [snapshot.Browser.Diff], but distinguishes excluded and moved files from deleted ones. A path that is absent
// from the newer snapshot s is reported as [kindExcluded] if the configuration stored in s excludes the path.
func (l *Listing) diff(
	ctx context.Context, before, s *snapshot.Snapshot, name string, fn func(snapshot.Change) error,
) error {
	rules := sync.OnceValue(func() *Exclusions { return l.Exclusions(before, s) })
	moved := sync.OnceValue(func() map[string]bool { return movedPaths(ctx, l.Repo(s).Tree(before), l.Repo(s).Tree(s)) })
	return l.Repo(s).Diff(ctx, before, s, name, func(x snapshot.Change) error {
		switch {
		case x.Kind != "removed":
		case rules().Match(ctx, x.Path, *x.Old):
			x.Kind = kindExcluded
		case moved()[x.Path]:
			x.Kind = kindMoved
		}
		return fn(x)
	})
}

// movedPaths is [change.Moved], except that nothing counts as moved if the snapshots cannot be compared. Files are then shown
// as deleted, which hides none of them.
func movedPaths(ctx context.Context, before, after change.Tree) map[string]bool {
	moved, _ := change.Moved(ctx, before, after)
	return moved
}

// Exclusions holds the exclusion rules in effect when a snapshot was made.
type Exclusions struct {
	listing       *Listing
	before, after *snapshot.Snapshot
	folder        config.Folder
	patterns      ignore.Rules
	excludedDirs  map[string]bool // results of excludesContents
}

// Exclusions returns the exclusion rules stored in the later of two snapshots, so that a comparison of the two can
// tell excluded files from deleted ones. A snapshot without a readable configuration, such as an imported one, has no
// rules.
func (l *Listing) Exclusions(before, after *snapshot.Snapshot) *Exclusions {
	e := &Exclusions{listing: l, before: before, after: after, excludedDirs: make(map[string]bool)}
	var saved machine.SavedSettings
	if json.Unmarshal(after.Settings, &saved) != nil {
		return e
	}
	cfg, _, err := config.ParseSaved(saved.Settings)
	if err != nil {
		return e
	}

	for i, f := range cfg.Folders {
		// An invalid path becomes empty and matches nothing.
		cfg.Folders[i].Path, _ = config.Expand(filepath.Dir(l.Target.Machine.File), f.Path)
	}

	top := LocalDir(after)
	i := slices.IndexFunc(cfg.Folders, func(f config.Folder) bool {
		return f.Path == top || f.Path == after.Path || "/s3/"+f.Bucket == after.Source
	})
	if i >= 0 {
		e.folder = cfg.Folders[i]
	}
	e.patterns = ignore.Folder(after.Path, e.folder.Exclude).Then(apps.DumpedExcludes(cfg, top))
	return e
}

// Match reports whether the rules exclude the named file or directory from backups. The old entry supplies its type
// and size as of the earlier snapshot.
func (e *Exclusions) Match(ctx context.Context, name string, old snapshot.Entry) bool {
	matches := e.patterns.Excludes(strings.TrimPrefix(name, "/"), old.Dir())
	return matches || e.tooLarge(name, old) || e.excludesContents(ctx, path.Dir(path.Join("/", name)))
}

// tooLarge reports whether the named file exceeds the exclude_larger limit, either in its old snapshot entry or on
// disk now. The disk must be checked because a file that outgrows the limit is no longer backed up, so no snapshot
// records its new size.
func (e *Exclusions) tooLarge(name string, old snapshot.Entry) bool {
	limit := int64(e.folder.ExcludeLarger)
	if limit == 0 || old.Dir() {
		return false
	}
	if old.Size > limit {
		return true
	}

	// Avoid network shares, which may hang.
	file := filepath.Join(LocalDir(e.after), name)
	if config.OnShare(file) {
		return false
	}
	now, err := os.Lstat(file)
	return err == nil && now.Mode().IsRegular() && now.Size() > limit
}

// excludesContents reports whether backups skip the contents of dir because dir or one of its ancestors is an excluded
// cache directory, an excluded mount point or a vault server's folder.
func (e *Exclusions) excludesContents(ctx context.Context, dir string) bool {
	if excluded, known := e.excludedDirs[dir]; known {
		return excluded
	}

	// The comparison itself reports directories that cannot be read.
	repo := e.listing.Repo(e.after)
	excluded := dir != "/" && e.excludesContents(ctx, path.Dir(dir))
	if !excluded && e.folder.ExcludeCaches {
		// An excluded cache directory contains only its tag file.
		now, _ := repo.Stat(ctx, e.after, dir)
		_, err := repo.Stat(ctx, e.after, path.Join(dir, osfs.CacheTag))
		excluded = err == nil && now.Count == 1
	}
	if !excluded && e.folder.OneFileSystem && dir != "/" {
		// Among directories, only mount points have a device.
		old, _ := repo.Stat(ctx, e.before, dir)
		excluded = old.Device != 0
	}
	if !excluded {
		excluded = e.isVaultServer(ctx, dir)
	}

	e.excludedDirs[dir] = excluded
	return excluded
}

// isVaultServer reports whether the later snapshot has dir as an empty folder because a vault server lives there. Only the
// disk shows the reason.
func (e *Exclusions) isVaultServer(ctx context.Context, dir string) bool {
	if now, err := e.listing.Repo(e.after).Stat(ctx, e.after, dir); err != nil || now.Count > 0 {
		return false
	}

	// Avoid network shares, which may hang.
	local := filepath.Join(LocalDir(e.after), dir)
	return !config.OnShare(local) && osfs.IsVaultServerAt(local)
}
