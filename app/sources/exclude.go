package sources

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"coffer/app/op"
	"coffer/internal/ask"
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
	folders = slices.DeleteFunc(slices.Clone(folders), func(f config.Folder) bool { return len(f.Command) > 0 })
	if path != "" {
		folders = make([]config.Folder, 1)
		folders[0], err = Lookup(m.Settings, path)
	}
	if err != nil || len(patterns) == 0 {
		return folders, err
	}

	reader := newPatternReader(folders, op.Absolute("."))
	reader.withBuckets = path != ""
	edit := addPatterns
	if undo {
		edit = removePatterns
	} else if err := refuseOtherBuckets(m.Settings, reader, patterns); err != nil {
		return nil, err
	}
	edits, err := edit(ctx, s, reader, patterns)
	if err != nil {
		return nil, err
	}

	for i, f := range folders {
		folders[i].Exclude = edits[f.Name].apply(f.Exclude)
	}
	err = config.Edit(s.ConfigFile, func(cfg *config.Settings) {
		for i, f := range cfg.Folders {
			cfg.Folders[i].Exclude = edits[f.Name].apply(f.Exclude)
		}
	})
	if err != nil {
		return nil, err
	}
	return folders, s.ReloadService(ctx, m.Settings)
}

// refuseOtherBuckets fails for a path in a bucket that is not backed up, which would otherwise become a pattern of the folders.
func refuseOtherBuckets(settings *config.Settings, reader patternReader, typed []string) error {
	for _, text := range typed {
		f, _, inBucket := settings.BucketAt(text)
		isInFolder := slices.ContainsFunc(reader.folders, func(folder config.Folder) bool { return reader.isName(folder, config.BucketsDir) })
		if inBucket && !settings.BacksUpBucket(f.Bucket) && !isInFolder {
			return op.Usagef(`"%s" would have no effect: the bucket %q is not backed up`, text, f.Bucket)
		}
	}
	return nil
}

// patternEdit is a change to the patterns of one folder.
type patternEdit struct{ add, remove []string }

// apply returns the changed patterns. One that is added again moves to the end, where it overrules the others.
func (e patternEdit) apply(patterns []string) []string {
	patterns = slices.Clone(patterns)
	for _, p := range slices.Concat(e.remove, e.add) {
		patterns = slices.DeleteFunc(patterns, func(old string) bool { return old == p })
		if slices.Contains(e.add, p) {
			patterns = append(patterns, p)
		}
	}
	return patterns
}

// addPatterns returns the edits that add what the user has typed, by the folder's name.
func addPatterns(ctx context.Context, s *op.Session, reader patternReader, typed []string) (map[string]patternEdit, error) {
	edits := make(map[string]patternEdit)
	var unmatched []string
	for _, text := range typed {
		patterns, err := reader.read(text)
		if err != nil {
			return nil, err
		}

		matches := false
		for _, f := range reader.folders {
			if pattern, applies := patterns[f.Name]; applies {
				edits[f.Name] = patternEdit{add: append(edits[f.Name].add, pattern)}
				matches = matches || slices.Contains(f.Exclude, pattern) || mayMatch(ctx, f, pattern)
			}
		}
		if !matches {
			unmatched = append(unmatched, text)
		}
	}

	for _, text := range unmatched {
		warnOfNoMatch(s, text)
	}
	return edits, nil
}

func warnOfNoMatch(s *op.Session, pattern string) {
	s.Warn(`"%s" matches nothing that is backed up now. It will apply to new files.`, pattern)
}

// removePatterns is the counterpart of [addPatterns].
func removePatterns(_ context.Context, s *op.Session, reader patternReader, typed []string) (map[string]patternEdit, error) {
	edits := make(map[string]patternEdit)
	for _, text := range typed {
		found := false
		for _, f := range reader.folders {
			spellings := reader.spellings(f, text)
			edits[f.Name] = patternEdit{remove: append(edits[f.Name].remove, spellings...)}
			found = found || slices.ContainsFunc(spellings, func(p string) bool { return slices.Contains(f.Exclude, p) })
		}
		if !found {
			s.Warn(`"%s" is not among the patterns, so it was not removed.`, text)
		}
	}
	return edits, nil
}

// matchTimeout limits the search for the files of new patterns while a form is being saved.
const matchTimeout = 2 * time.Second

// ErrExclusionsChanged means that a folder's patterns are no longer those that the user has edited.
var ErrExclusionsChanged = errors.New("the exclusions have changed in the meantime")

// ReplaceExclusions replaces the exclude patterns of the folder at path, which must still be those in before, with lines. It
// refuses a pattern that would have no effect.
func ReplaceExclusions(ctx context.Context, s *op.Session, m *machine.Machine, before, lines []string, path string) error {
	folder, err := Lookup(m.Settings, path)
	if err != nil {
		return err
	}

	folder.Exclude = slices.Clone(lines)
	reader := newPatternReader([]config.Folder{folder}, "")
	reader.withBuckets = true
	for i, line := range lines {
		if !slices.Contains(before, line) && !strings.HasPrefix(line, "#") {
			folder.Exclude[i] = cmp.Or(reader.translate(line)[folder.Name], line)
		}
	}
	if ineffective := ignore.Check(folder.Path, folder.Exclude); len(ineffective) > 0 {
		return ineffectivePatternError(ineffective[0])
	}

	replaced := false
	err = config.Edit(s.ConfigFile, func(cfg *config.Settings) {
		for i, f := range cfg.Folders {
			if f.Name == folder.Name && slices.Equal(f.Exclude, before) {
				cfg.Folders[i].Exclude = folder.Exclude
				replaced = true
			}
		}
	})
	if err != nil {
		return err
	}
	if !replaced {
		return ErrExclusionsChanged
	}

	searching, cancel := context.WithTimeout(ctx, matchTimeout)
	defer cancel()
	for i, pattern := range folder.Exclude {
		if !slices.Contains(before, pattern) && !strings.HasPrefix(pattern, "#") && !mayMatch(searching, folder, pattern) {
			warnOfNoMatch(s, lines[i])
		}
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

// showExclusions reports the patterns of each folder, and how much they exclude. It also lists the largest entries, and
// the btrfs snapshots.
func showExclusions(ctx context.Context, s *op.Session, m *machine.Machine, folders []config.Folder) ([]ExcludeResult, error) {
	all := []ExcludeResult{}
	for _, f := range folders {
		if !f.OnDisk() {
			if len(f.Exclude) > 0 {
				s.Say("%s: these patterns are excluded.", f.Name)
				showPatterns(s, f)
				all = append(all, ExcludeResult{Folder: f.Name, Patterns: f.Exclude})
			}
			continue
		}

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
		showPatterns(s, f)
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

// showPatterns lists the patterns of f, and warns of those from the settings file that cannot have an effect.
func showPatterns(s *op.Session, f config.Folder) {
	for _, p := range f.Exclude {
		s.Detail("%s", p)
	}
	for _, p := range ignore.Check(f.Path, f.Exclude) {
		err := ineffectivePatternError(p)
		s.Tell(ask.Warning, human.Sentence(err.Error()), errhint.Of(err))
	}
}
