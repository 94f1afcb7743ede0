package history

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"coffer/backup/choose"
	"coffer/backup/loss"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/human"
)

// systemFolders contain the operating system: those of the Filesystem Hierarchy Standard first, then those of NixOS,
// Snap and macOS. Their files belong to one installation. With the old /etc/fstab, a new machine does not start. With
// the old /etc/passwd, its files have the wrong owners. See docs/decisions/0223-a-new-machine-keeps-its-system.md.
var systemFolders = []string{
	"/bin", "/boot", "/efi", "/etc", "/lib", "/lib32", "/lib64", "/libx32", "/sbin", "/usr", "/var",
	"/nix", "/snap", "/Library", "/System", "/private",
}

// spareSystem changes the plan of a restore in place, so that it writes no system folder of another machine. Gaps name
// these folders. A part inside a system folder stays, because the user has named it, or has added it as a folder.
func (h *History) spareSystem(ctx context.Context, plan Plan) Plan {
	safe := Plan{Gaps: plan.Gaps}
	for _, p := range plan.Parts {
		var spared []string
		switch {
		case p.Repo().Made(p.Backup):
			safe.Parts = append(safe.Parts, p)
		case slices.Contains(systemFolders, p.Path):
			spared = []string{p.Path}
		case p.Path == "/":
			spared = h.systemFoldersIn(ctx, p.Backup)
			p.spared = systemFolders
			safe.Parts = append(safe.Parts, p)
		default:
			safe.Parts = append(safe.Parts, p)
		}

		if len(spared) > 0 {
			safe.Gaps = append(safe.Gaps, h.systemGap(spared, p.Backup))
		}
	}
	return safe
}

// systemFoldersIn returns the system folders that s may have. It leaves out links such as /bin, which lead to /usr.
func (h *History) systemFoldersIn(ctx context.Context, s *snapshot.Snapshot) []string {
	var found []string
	for _, folder := range systemFolders {
		v, err := h.versionIn(ctx, s, folder)
		isLink := err == nil && v.Entry.Type == "symlink"
		if !isLink && !errors.Is(err, snapshot.ErrNoPath) {
			found = append(found, folder)
		}
	}
	return found
}

// withoutSystem is like [History.spareSystem], for the lost files of the restore o. It returns the files to restore.
func (h *History) withoutSystem(files []loss.File, d destination, o RestoreOptions) ([]loss.File, []report.Gap) {
	coversSystem := func(path string) bool { return path == "/" || slices.Contains(systemFolders, path) }
	if o.To != "" || !coversSystem(o.Path) || !coversSystem(d.dir) {
		return files, nil
	}

	var rest []loss.File
	var newest *snapshot.Snapshot
	spared := make(map[string]bool)
	for _, f := range files {
		s := f.In.Snapshot
		i := slices.IndexFunc(systemFolders, func(folder string) bool { return choose.Within(folder, d.pathOf(f.Path)) })
		if i < 0 || h.Repository(s).Made(s) {
			rest = append(rest, f)
			continue
		}

		spared[systemFolders[i]] = true
		if newest == nil || s.Order().After(newest.Order()) {
			newest = s
		}
	}
	if newest == nil {
		return rest, nil
	}
	return rest, []report.Gap{h.systemGap(slices.Sorted(maps.Keys(spared)), newest)}
}

// systemGap says that the system folders of s are not restored. Its command names s, because the service soon backs up
// the folders of the new system under the same paths.
func (h *History) systemGap(folders []string, s *snapshot.Snapshot) report.Gap {
	return report.Gap{
		Kind: "system",
		Text: fmt.Sprintf("The old machine's files in %s are not restored, because this machine might not start with them.",
			human.And(folders)),
		Hint: "Get single files or folders from there: " + h.command(RestoreOptions{}, "PATH", s) +
			"\nTo look at them first, add --to DIR.",
	}
}
