package sources

import (
	"context"
	"slices"
	"strings"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/ignore"
	"coffer/machine"
)

// ExcludeResult is the output of "exclude" with --json for one folder.
type ExcludeResult struct {
	Folder    string   `json:"folder"`
	Patterns  []string `json:"patterns"`
	Files     int64    `json:"files"` // excluded
	Bytes     int64    `json:"bytes"`
	Largest   []string `json:"largest"`
	Snapshots []string `json:"snapshots"` // of btrfs; always excluded, and not counted
}

// Exclude adds exclude patterns to the folder at path, or to all folders, and shows the result. If undo is set, it
// removes them instead.
func Exclude(
	ctx context.Context, s *op.Session, m *machine.Machine, patterns []string, path string, undo bool,
) ([]ExcludeResult, error) {
	folders, err := ChangeExclusions(ctx, s, m, patterns, path, undo)
	if err != nil {
		return nil, err
	}
	return showExclusions(ctx, s, m, folders)
}

// ChangeExclusions is like [Exclude], but returns the folders with their new patterns instead of scanning them.
func ChangeExclusions(
	ctx context.Context, s *op.Session, m *machine.Machine, patterns []string, path string, undo bool,
) ([]config.Folder, error) {
	folders, err := Select(m.Settings, nil)
	folders = slices.DeleteFunc(slices.Clone(folders), func(f config.Folder) bool { return !f.OnDisk() })
	if path != "" {
		folders = make([]config.Folder, 1)
		folders[0], err = Lookup(m.Settings, path)
	}
	if err != nil || len(patterns) == 0 {
		return folders, err
	}

	if err := editPatterns(s, folders, patterns, undo); err != nil {
		return nil, err
	}
	return folders, s.ReloadService(ctx, m.Settings)
}

// ReplaceExclusions replaces all exclude patterns of the folder at path. It refuses a pattern that would have no effect.
func ReplaceExclusions(ctx context.Context, s *op.Session, m *machine.Machine, patterns []string, path string) error {
	folder, err := Lookup(m.Settings, path)
	if err != nil {
		return err
	}
	if ineffective := ignore.Check(folder.Path, patterns); len(ineffective) > 0 {
		return ineffectivePatternError(ineffective[0])
	}

	err = config.Edit(s.ConfigFile, func(cfg *config.Settings) {
		for i, f := range cfg.Folders {
			if f.Name == folder.Name {
				cfg.Folders[i].Exclude = patterns
			}
		}
	})
	if err != nil {
		return err
	}
	return s.ReloadService(ctx, m.Settings)
}

// ineffectivePatternError returns the error for a pattern that would exclude nothing.
func ineffectivePatternError(p ignore.IneffectivePattern) error {
	err := op.Usagef(`"%s" would have no effect: %s`, p.Pattern, p.Why)
	if p.Instead != "" {
		return errhint.With(err, "Use this pattern instead: "+p.Instead)
	}
	return err
}

// editPatterns adds exclude patterns to the given folders, or removes them if undo is set. It updates both the
// configuration file and the elements of the folders slice.
func editPatterns(s *op.Session, folders []config.Folder, patterns []string, undo bool) error {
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
	return config.Edit(s.ConfigFile, func(cfg *config.Settings) {
		for i, f := range cfg.Folders {
			n := slices.IndexFunc(folders, func(chosen config.Folder) bool { return chosen.Name == f.Name })
			if n >= 0 {
				cfg.Folders[i].Exclude = append(slices.DeleteFunc(f.Exclude, given), added[f.Name]...)
				folders[n].Exclude = cfg.Folders[i].Exclude
			}
		}
	})
}

// addPattern adds an exclude pattern for each folder where it would have an effect. The additions go into the map,
// keyed by folder name. It returns an error if the pattern affects no folder.
func addPattern(added map[string][]string, folders []config.Folder, pattern string) error {
	if strings.HasPrefix(pattern, "#") {
		return errhint.Do(op.Usagef(`"%s" would have no effect: # starts a comment`, pattern),
			"", action.Exclude.For(`\`+pattern))
	}

	// A full path must not match at the top of other folders, too.
	isFullPathIn := func(f config.Folder) bool { return strings.HasPrefix(strings.TrimPrefix(pattern, "!"), f.Path+"/") }
	isFullPath := slices.ContainsFunc(folders, isFullPathIn)

	var ineffective error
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

		ineffective = ineffectivePatternError(all[n])
	}
	if used {
		return nil
	}
	return ineffective
}

// showExclusions reports the patterns of each folder, and how much they exclude. It also lists the largest entries, and
// the btrfs snapshots.
func showExclusions(ctx context.Context, s *op.Session, m *machine.Machine, folders []config.Folder) ([]ExcludeResult, error) {
	all := []ExcludeResult{}
	for _, f := range folders {
		excluded, err := m.FindExcluded(ctx, f)
		if err != nil {
			return nil, err
		}
		result := ExcludeResult{
			Folder:    f.Name,
			Patterns:  f.Exclude,
			Files:     excluded.Files,
			Bytes:     excluded.Bytes,
			Snapshots: excluded.Snapshots,
		}
		s.Say("%s: %s, %s are excluded.", f.Name, human.Count(excluded.Files, "file"), human.Size(excluded.Bytes))
		for _, p := range f.Exclude {
			s.Detail("%s", p)
		}
		for i, p := range excluded.Largest {
			result.Largest = append(result.Largest, p.Path)
			if i == 0 {
				s.Detail("Largest:")
			}
			s.Say("%10s  %s", human.Size(p.Bytes), op.ShellPath(p.Path))
		}
		for _, path := range excluded.Snapshots {
			s.Say("%10s  %s", "snapshot", op.ShellPath(path))
		}
		all = append(all, result)
	}
	return all, nil
}
