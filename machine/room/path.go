package room

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"coffer/backup/choose"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/subpath"
	"coffer/machine"
	"coffer/machine/catalog"
)

// maxPaths limits the choices of the kind Path.
const maxPaths = 5

// otherMachines is where the files of other machines appear in a [snapshot.Usage]. No path element has this name.
const otherMachines = "/"

// byPath suggests deleting the files and folders that take up the most space in the backups.
func (an *analyzer) byPath(ctx context.Context) error {
	if !an.repo.Active {
		return nil
	}
	root, err := an.repo.Usage(ctx, an.all, func(x *snapshot.Snapshot) []string {
		if !slices.Contains(an.own, x) {
			return []string{otherMachines}
		}
		return strings.Split(strings.TrimSuffix(filepath.ToSlash(catalog.LocalDir(x)), "/"), "/")
	})
	if err != nil {
		return err
	}

	var found []Choice
	for volume, u := range root.Children {
		if volume != otherMachines {
			found = append(found, an.largePaths(filepath.FromSlash(volume+"/"), u)...)
		}
	}
	slices.SortFunc(found, func(a, b Choice) int { return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Path, b.Path)) })
	an.choices = append(an.choices, found[:min(len(found), maxPaths)]...)
	return nil
}

// largePaths returns the large files and folders at or below path as candidates for deletion. A folder is omitted if a
// single entry accounts for most of its size.
func (an *analyzer) largePaths(path string, u *snapshot.Usage) (found []Choice) {
	if !an.worthwhile(u.Bytes) {
		return nil
	}

	explained := false
	for name, child := range u.Children {
		found = append(found, an.largePaths(filepath.Join(path, name), child)...)
		explained = explained || child.Bytes > u.Bytes/4*3
	}
	if explained || SourceIn(an.target.Machine, path) != "" {
		return found
	}
	return append(found, Choice{Kind: Path, Bytes: u.Bytes, Repo: an.repo, Path: path})
}

// SourceIn returns the name of a folder in the settings that is at or inside path, or "" if there is none.
func SourceIn(m *machine.Machine, path string) string {
	for _, f := range m.Settings.Folders {
		if subpath.Contains(path, f.Path) {
			return f.Name
		}
	}
	return ""
}

// Find searches this machine's snapshots for an absolute path. Snapshots of the machines that it replaced are included.
func Find(ctx context.Context, repo *machine.Repository, path string) ([]maintenance.Occurrence, error) {
	all, err := repo.Snapshots(ctx)
	if err != nil {
		return nil, err
	}

	return occurrences(ctx, repo, all, path)
}

// InDeletedSnapshots reports whether a deleted snapshot of this machine that is still stored contains an absolute path,
// as after an interrupted purge.
func InDeletedSnapshots(ctx context.Context, repo *machine.Repository, path string) (bool, error) {
	forgotten, err := repo.Forgotten(ctx)
	if err != nil {
		return false, err
	}
	for _, s := range forgotten {
		// A prune may already have deleted its directories.
		found, err := occurrences(ctx, repo, []*snapshot.Snapshot{s}, path)
		if len(found) > 0 || (err != nil && !report.IsLost(err)) {
			return len(found) > 0, err
		}
	}
	return false, nil
}

func occurrences(
	ctx context.Context, repo *machine.Repository, all []*snapshot.Snapshot, path string,
) (found []maintenance.Occurrence, err error) {
	for _, s := range repo.Own(all) {
		b := choose.Backup{Snapshot: s, LocalDir: catalog.LocalDir(s)}
		if subpath.Contains(path, b.LocalPath()) {
			found = append(found, maintenance.Occurrence{Snapshot: s, Name: "/"})
			continue
		}
		name, inside := b.SnapshotPath(path)
		if !inside {
			continue
		}

		e, err := repo.Stat(ctx, s, name)
		switch {
		case err == nil && e.Dir() && e.Missing:
			// This directory was never saved, and may be one above the path.
		case err == nil:
			found = append(found, maintenance.Occurrence{Snapshot: s, Name: name})
		case !errors.Is(err, snapshot.ErrNoPath):
			return nil, err
		}
	}
	return found, nil
}
