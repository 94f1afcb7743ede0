package app

import (
	"context"
	"slices"
	"strings"

	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/ignore"
	"coffer/machine"
)

// Skipped is the output of "skip" with --json for one folder.
type Skipped struct {
	Folder    string   `json:"folder"`
	Patterns  []string `json:"patterns"`
	Files     int64    `json:"files"` // left out
	Bytes     int64    `json:"bytes"`
	Largest   []string `json:"largest"`
	Snapshots []string `json:"snapshots"` // of btrfs; always left out, and not counted
}

// Skip adds exclude patterns to the folder at path, or to all folders, and shows the result. If undo is set, it
// removes them instead.
func (a *App) Skip(
	ctx context.Context, m *machine.Machine, patterns []string, path string, undo bool,
) ([]Skipped, error) {
	folders, err := a.ChangeSkipped(ctx, m, patterns, path, undo)
	if err != nil {
		return nil, err
	}
	return a.showSkipped(ctx, m, folders)
}

// ChangeSkipped is like [App.Skip], but returns the folders with their new patterns instead of scanning them.
func (a *App) ChangeSkipped(
	ctx context.Context, m *machine.Machine, patterns []string, path string, undo bool,
) ([]config.Folder, error) {
	folders, err := chosenFolders(m.Settings, nil)
	folders = slices.DeleteFunc(slices.Clone(folders), func(f config.Folder) bool { return !f.OnDisk() })
	if path != "" {
		folders = make([]config.Folder, 1)
		folders[0], err = folderAt(m.Settings, path)
	}
	if err != nil || len(patterns) == 0 {
		return folders, err
	}

	if err := a.editPatterns(folders, patterns, undo); err != nil {
		return nil, err
	}
	return folders, a.ReloadService(ctx, m.Settings)
}

// ReplaceSkipped replaces all exclude patterns of the folder at path. It refuses a pattern that would have no effect.
func (a *App) ReplaceSkipped(ctx context.Context, m *machine.Machine, patterns []string, path string) error {
	folder, err := folderAt(m.Settings, path)
	if err != nil {
		return err
	}
	if useless := ignore.Check(folder.Path, patterns); len(useless) > 0 {
		return noEffect(useless[0])
	}

	err = config.Edit(a.ConfigFile, func(u *config.User) {
		for i, f := range u.Folders {
			if f.Name == folder.Name {
				u.Folders[i].Exclude = patterns
			}
		}
	})
	if err != nil {
		return err
	}
	return a.ReloadService(ctx, m.Settings)
}

// noEffect returns the error for a pattern that would exclude nothing.
func noEffect(p ignore.IneffectivePattern) error {
	err := Usagef(`"%s" would have no effect: %s`, p.Pattern, p.Why)
	if p.Instead != "" {
		return errhint.With(err, "Use this pattern instead: "+p.Instead)
	}
	return err
}

// editPatterns adds exclude patterns to the given folders, or removes them if undo is set. It updates both the
// configuration file and the elements of the folders slice.
func (a *App) editPatterns(folders []config.Folder, patterns []string, undo bool) error {
	given := func(p string) bool { return slices.Contains(patterns, p) }
	added := make(map[string][]string) // by folder
	for _, p := range patterns {
		if err := addPattern(added, folders, p); err != nil && !undo {
			return err
		}
	}
	if undo {
		clear(added)
	}

	// Remove the patterns first in both cases, so that no pattern appears twice.
	return config.Edit(a.ConfigFile, func(u *config.User) {
		for i, f := range u.Folders {
			n := slices.IndexFunc(folders, func(chosen config.Folder) bool { return chosen.Name == f.Name })
			if n >= 0 {
				u.Folders[i].Exclude = append(slices.DeleteFunc(f.Exclude, given), added[f.Name]...)
				folders[n].Exclude = u.Folders[i].Exclude
			}
		}
	})
}

// addPattern adds an exclude pattern for each folder where it would have an effect. The additions go into the map,
// keyed by folder name. It returns an error if the pattern affects no folder.
func addPattern(added map[string][]string, folders []config.Folder, pattern string) error {
	if strings.HasPrefix(pattern, "#") {
		return errhint.Do(Usagef(`"%s" would have no effect: # starts a comment`, pattern),
			"", action.Skip.For(`\`+pattern))
	}

	// A full path must not match at the top of other folders, too.
	isFullPathIn := func(f config.Folder) bool { return strings.HasPrefix(strings.TrimPrefix(pattern, "!"), f.Path+"/") }
	isFullPath := slices.ContainsFunc(folders, isFullPathIn)

	var useless error
	used := false
	for _, f := range folders {
		if isFullPath && !isFullPathIn(f) && f.Path != "/" {
			continue
		}

		all := ignore.Check(f.Path, append(slices.Clone(f.Exclude), pattern))
		n := slices.IndexFunc(all, func(p ignore.IneffectivePattern) bool { return p.Pattern == pattern })
		if n < 0 {
			added[f.Name] = append(added[f.Name], pattern)
			used = true
			continue
		}

		useless = noEffect(all[n])
	}
	if used {
		return nil
	}
	return useless
}

// showSkipped reports the patterns of each folder, and how much they leave out. It also lists the largest entries, and
// the btrfs snapshots.
func (a *App) showSkipped(ctx context.Context, m *machine.Machine, folders []config.Folder) ([]Skipped, error) {
	all := []Skipped{}
	for _, f := range folders {
		left, err := m.LeftOut(ctx, f)
		if err != nil {
			return nil, err
		}
		s := Skipped{
			Folder:    f.Name,
			Patterns:  f.Exclude,
			Files:     left.Files,
			Bytes:     left.Bytes,
			Snapshots: left.Snapshots,
		}
		a.say("%s: %s, %s are left out.", f.Name, human.Count(left.Files, "file"), human.Size(left.Bytes))
		for _, p := range f.Exclude {
			a.detail("%s", p)
		}
		for i, p := range left.Biggest {
			s.Largest = append(s.Largest, p.Path)
			if i == 0 {
				a.detail("Largest:")
			}
			a.say("%10s  %s", human.Size(p.Bytes), shellPath(p.Path))
		}
		for _, path := range left.Snapshots {
			a.say("%10s  %s", "snapshot", shellPath(path))
		}
		all = append(all, s)
	}
	return all, nil
}
