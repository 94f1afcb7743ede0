// Package coverage finds data that the user expects in the backups of their folders, but that these lack or copy in a form that
// may not work: other disks, network shares, volumes of Docker projects and running database servers.
//
// Each [Finding] is a question that the user answers in the settings, by adding the data, excluding it or accepting its state.
// Until then it fails the status, unless it may only be passing through. Symlinks and the like, which a backup finds and records
// in its snapshot, are a [machine.Omission] instead.
package coverage

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/ignore"
	"coffer/internal/problem"
	"coffer/internal/subpath"
	"coffer/machine"
)

// Kind says what a [Finding] is about.
type Kind int

// The kinds of findings.
const (
	Excluded Kind = iota // local files that the built-in exclusions of the whole machine hide
	Share                // a network share or cloud drive, which backups do not enter
	Volume               // files that a Docker project keeps outside all folders
	Database             // a running server whose files are copied without a dump
)

// Tenure says whether data is expected to stay where it is.
type Tenure int

// The tenures.
const (
	Uncertain Tenure = iota // the status fails once it has been seen for a day
	Permanent               // the status fails at once
	Visiting                // it is not expected in the backups, like a USB stick, so it is only mentioned
)

// Finding is data that needs the user's decision.
type Finding struct {
	Kind   Kind
	Tenure Tenure
	Folder config.Folder // in whose backups the user expects it
	Path   string

	App string // the Docker project, or the kind of server

	// Unseen means that only its files show a database server, so that coffer cannot find out how to dump it.
	Unseen bool

	// Unreadable means that this user may not read a volume, so that adding it cannot work.
	Unreadable bool
}

// Problem describes f and the user's choices. Its severity is that for data which has not been seen before.
func (f Finding) Problem() problem.Problem {
	name := config.FolderName(f.Path)
	p := problem.Problem{
		Kind:     problem.Omission,
		Severity: [...]problem.Severity{Uncertain: problem.Warning, Permanent: problem.Error, Visiting: problem.Info}[f.Tenure],
		Folder:   f.Folder.Name,
		Hint: advice.Do("To back it up", action.AddFolder.For(name).KeepSudo()).
			Do("If it needs no backup", action.DismissOmission.For(name).KeepSudo()),
	}

	summary := name + " is not backed up"
	switch {
	case f.Kind == Database:
		p = problem.Problem{
			Kind:     problem.Database,
			Severity: p.Severity,
			Text:     fmt.Sprintf("%s is a %s server. Copies of its files may not work.", name, f.App),
			Hint:     f.databaseHint(),
		}
	case f.Kind == Share:
		p.Kind = problem.Share
		p = p.WithReason(summary, "it is a share or a cloud drive")
	case f.Unreadable:
		p.Hint = advice.Say("Set coffer up as root to include it.").Do("If it needs no backup", action.DismissOmission.For(name))
		p = p.WithReason(summary, "the Docker project "+f.App+" stores files there, which you may not read")
	case f.Kind == Volume:
		p = p.WithReason(summary, "the Docker project "+f.App+" stores files there, outside your folders")
	case f.Tenure == Visiting:
		p = p.WithReason(summary, "it is a removable disk")
	default:
		p = p.WithReason(summary, "the standard exclusions for the whole computer leave it out")
	}
	p.ID = string(p.Kind) + ":" + f.Path
	return p
}

func (f Finding) databaseHint() advice.Hint {
	name := config.FolderName(f.Path)
	hint := advice.Do("Save a dump", action.AddFolder.For(name).KeepSudo())
	if f.Unseen {
		hint = advice.Do("Save a dump with your own command", action.AddCommand.For(name+".sql").KeepSudo())
	}
	hint = hint.Do("To copy its files anyway", action.DismissLiveDatabase.For(name).KeepSudo())

	if rel, _ := config.Within(f.Folder.Path, f.Path); rel != "." {
		hint = hint.Do("If it needs no backup", action.ExcludeIn.For(f.Folder.Name, ignore.Literal(f.Folder.Path, rel)).KeepSudo())
	}
	return hint
}

// Problems describes findings without recording them; see [Finding.Problem].
func Problems(found []Finding) (all problem.List) {
	for _, f := range found {
		all = append(all, f.Problem())
	}
	return all
}

// AcceptMissing saves in the settings that the findings at or below path need no backup, and returns the names of their folders.
// Databases are not among them, because their files are backed up.
func AcceptMissing(ctx context.Context, m *machine.Machine, path string) (names []string, err error) {
	entries := make(map[string][]string) // by folder
	for _, f := range slices.Concat(Shares(m.Settings), Disks(m.Settings), hiddenTrash(m), Volumes(ctx, m.Settings)) {
		if !contains(path, f.Path) {
			continue
		}

		// The answer covers later data below path too, unless that would mean everything in the folder.
		entry := entryFor(f.Folder, path)
		if contains(path, f.Folder.Path) {
			entry = entryFor(f.Folder, f.Path)
		}
		if entries[f.Folder.Name] == nil {
			names = append(names, f.Folder.Name)
		}
		entries[f.Folder.Name] = append(entries[f.Folder.Name], entry)
	}
	if len(names) == 0 {
		return nil, nil
	}

	return names, config.Edit(m.File, func(cfg *config.Settings) {
		for i, f := range cfg.Folders {
			cfg.Folders[i].AllowOmitted = withEntries(f.AllowOmitted, entries[f.Name]...)
		}
	})
}

// isAccepted reports whether the user has accepted that path is missing from the backups of f. An answer for the whole folder
// does not count, because it was about symlinks.
func isAccepted(f config.Folder, path string) bool {
	return slices.ContainsFunc(f.AllowOmitted, func(entry string) bool { return entry != "." && covers(f, entry, path) })
}

// entryFor returns path as a list in the settings of f has it: relative to f if it is inside, and otherwise absolute.
func entryFor(f config.Folder, path string) string {
	if rel, ok := subpath.Rel(f.Path, path); ok {
		return rel
	}
	return path
}

// covers reports whether path is at or below an entry from [entryFor].
func covers(f config.Folder, entry, path string) bool {
	if !filepath.IsAbs(entry) {
		entry = filepath.Join(f.Path, entry)
	}
	return contains(entry, path)
}

func withEntries(list []string, entries ...string) []string {
	for _, entry := range entries {
		if !slices.Contains(list, entry) {
			list = append(slices.Clip(list), entry)
		}
	}
	return list
}

// contains reports whether path is dir or lies inside it. It does not access a share.
func contains(dir, path string) bool {
	_, inside := config.Within(dir, path)
	return inside
}
