package main

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/ignore"
	"coffer/machine"
)

func (a *app) skipCommand() *cobra.Command {
	var folder string
	var undo bool
	cmd := &cobra.Command{
		Use:   "skip [PATTERN]...",
		Short: "Leave files out, or show which files are left out and which are largest",
		Long: `Skip leaves out files that match a PATTERN, as in .gitignore: "*.iso" anywhere, "/scratch"
at the top of a folder, "node_modules/" for folders. A full path works, too.
Existing backups keep these files.
Snapper's .snapshots, read-only btrfs snapshots and the folder .zfs are always left out.

Without a PATTERN, it shows what is left out.`,
		Example: "  coffer skip\n  coffer skip '*.iso' node_modules/\n  coffer skip --undo '*.iso'",
		Args:    cobra.ArbitraryArgs,
		RunE: a.on(func(ctx context.Context, m *machine.Machine, args []string) error {
			return a.skip(ctx, m, args, folder, undo)
		}),
	}
	cmd.Flags().StringVar(&folder, "folder", "", "only in the folder at this `PATH`")
	cmd.Flags().BoolVar(&undo, "undo", false, "back up files that match these patterns again")
	return cmd
}

// skipped is the output of "skip" with --json for one folder.
type skipped struct {
	Folder    string   `json:"folder"`
	Patterns  []string `json:"patterns"`
	Files     int64    `json:"files"` // left out
	Bytes     int64    `json:"bytes"`
	Largest   []string `json:"largest"`
	Snapshots []string `json:"snapshots"` // of btrfs; always left out, and not counted
}

// skip changes the patterns of the folder at path, or of all folders, and shows the result.
func (a *app) skip(ctx context.Context, m *machine.Machine, patterns []string, path string, undo bool) error {
	folders, err := chosenFolders(m.Settings, nil)
	folders = slices.DeleteFunc(slices.Clone(folders), func(f config.Folder) bool { return !f.OnDisk() })
	if path != "" {
		folders = make([]config.Folder, 1)
		folders[0], err = folderAt(m.Settings, path)
	}
	if err != nil {
		return err
	}

	if len(patterns) > 0 {
		if err := a.changeSkipped(folders, patterns, undo); err != nil {
			return err
		}
		if err := a.reloadService(ctx, m.Settings); err != nil {
			return err
		}
	}
	return a.showSkipped(ctx, m, folders)
}

// changeSkipped adds patterns, or removes them with undo. It changes both the settings file and the elements of
// folders.
func (a *app) changeSkipped(folders []config.Folder, patterns []string, undo bool) error {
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
	return config.Edit(a.configFile, func(u *config.User) {
		for i, f := range u.Folders {
			n := slices.IndexFunc(folders, func(chosen config.Folder) bool { return chosen.Name == f.Name })
			if n >= 0 {
				u.Folders[i].Exclude = append(slices.DeleteFunc(f.Exclude, given), added[f.Name]...)
				folders[n].Exclude = u.Folders[i].Exclude
			}
		}
	})
}

// addPattern adds a pattern to added for each folder where it has an effect. It returns an error if there is none.
func addPattern(added map[string][]string, folders []config.Folder, pattern string) error {
	if strings.HasPrefix(pattern, "#") {
		return hint(usagef(`"%s" would have no effect: # begins a comment`, pattern),
			"coffer skip "+human.ShellWord(`\`+pattern))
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

		useless = usagef(`"%s" would have no effect: %s`, pattern, all[n].Why)
		if all[n].Instead != "" {
			useless = hint(useless, "use "+all[n].Instead)
		}
	}
	if used {
		return nil
	}
	return useless
}

// showSkipped prints the patterns of each folder, and how much they leave out. It also lists the largest entries, and
// the btrfs snapshots.
func (a *app) showSkipped(ctx context.Context, m *machine.Machine, folders []config.Folder) error {
	all := []skipped{}
	for _, f := range folders {
		left, err := m.LeftOut(ctx, f)
		if err != nil {
			return err
		}
		s := skipped{
			Folder:    f.Name,
			Patterns:  f.Exclude,
			Files:     left.Files,
			Bytes:     left.Bytes,
			Snapshots: left.Snapshots,
		}
		a.printText("%s: %s, %s are left out.", f.Name, human.Count(left.Files, "file"), human.Size(left.Bytes))
		for _, p := range f.Exclude {
			a.printText("  %s", p)
		}
		for i, p := range left.Biggest {
			s.Largest = append(s.Largest, p.Path)
			if i == 0 {
				a.printText("  Largest:")
			}
			a.printText("%10s  %s", human.Size(p.Bytes), shellPath(p.Path))
		}
		for _, path := range left.Snapshots {
			a.printText("%10s  %s", "snapshot", shellPath(path))
		}
		all = append(all, s)
	}
	return a.answer(all)
}
