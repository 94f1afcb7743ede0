package machine

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/ignore"
	"coffer/internal/statefile"
	"coffer/internal/subpath"
	"coffer/machine/apps"
)

// Omission is data that appears to be inside a folder, but that its backups lack. Backups record omissions in the state
// directory, and the status needs attention until the user has either backed up the data or accepted its absence.
type Omission struct {
	Kind        OmissionKind `json:"kind"`
	Path        string       `json:"path"`            // the symlink, the mount point, or for CloudOnly the whole folder
	DataDir     string       `json:"data,omitempty"`  // the directory or linked file that holds the data, if it is known
	FolderToAdd string       `json:"add,omitempty"`   // only for LinkedFolder: the path that the user should add
	Files       int64        `json:"files,omitempty"` // only for CloudOnly
}

// OmissionKind says why backups lack the data.
type OmissionKind string

// The kinds of omissions.
const (
	LinkedFolder    OmissionKind = "link"      // a symlink leads to a directory or file outside all folders
	EncryptedFolder OmissionKind = "encrypted" // the ciphertext of a mount is not known to be backed up
	CloudOnly       OmissionKind = "cloud"     // reading the files would download them
)

// Explain describes o to the user: what is missing from the backups, why, and what the user can do about it. The
// summary and the reason do not end with a full stop.
func (o Omission) Explain() (summary, reason string, choices advice.Hint) {
	name := config.FolderName(o.Path)
	data := config.FolderName(o.DataDir)
	accept := action.DismissOmission.For(name)
	summary = name + " is not backed up"

	switch {
	case o.Kind == CloudOnly:
		summary += " completely"
		reason = "it has " + human.Count(o.Files, "file") + " only in the cloud"
		choices = advice.Say("To back them up, let OneDrive or iCloud keep them on this computer.").
			Do("If the cloud is enough", action.DismissCloudOnly.For(name))
	case o.Kind == LinkedFolder:
		reason = "it is only a link to " + data
		choices = advice.Do("To back it up", action.AddFolder.For(config.FolderName(o.FolderToAdd))).
			Do("If it needs no backup", accept)
	case o.DataDir != "":
		reason = "its encrypted files are in " + data
		choices = advice.Do("To back them up", action.AddFolder.For(data)).Do("If they need no backup", accept)
	default:
		summary = name + " may not be backed up"
		reason = "the location of its encrypted files is unknown"
		choices = advice.Do("Make sure that their folder is backed up", action.AddFolder).
			Do("Then the unlocked folder needs no backup", accept)
	}
	return summary, reason, choices
}

// Omissions returns the data that backups of f have omitted, unless the user has since added it to the backups or
// accepted its absence.
func (m *Machine) Omissions(f config.Folder) []Omission {
	return slices.DeleteFunc(m.readOmissions(f), func(o Omission) bool { return m.isResolved(f, o) })
}

// isResolved reports whether the user has dealt with o, data that was missing from the backups of folder f. That is
// the case if the configuration now either backs up the data or omits it on purpose.
func (m *Machine) isResolved(f config.Folder, o Omission) bool {
	if o.Kind == CloudOnly {
		return f.AllowCloudOnly
	}

	rel, _ := subpath.Rel(f.Path, o.Path)
	allowed := slices.ContainsFunc(f.AllowOmitted, func(dir string) bool {
		return subpath.Contains(filepath.Join(f.Path, dir), o.Path)
	})

	// A dump replaces a server's data directory, including whatever its links lead to.
	dumped := ignore.New(apps.DumpedExcludes(m.Settings, f.Path)).Excludes(rel, true)
	if allowed || dumped || ignore.Folder(f.Path, f.Exclude).Excludes(rel, true) {
		return true
	}
	return slices.ContainsFunc(m.Settings.Folders, o.isCoveredBy)
}

// isCoveredBy reports whether the configured folder f either backs up the omitted data or deliberately excludes it.
func (o Omission) isCoveredBy(f config.Folder) bool {
	if f.Path == o.Path {
		return true
	}
	if !f.OnDisk() || o.DataDir == "" {
		return false
	}

	rel, inside := config.Within(f.Path, o.DataDir)
	if !inside || rel == "." {
		return inside
	}

	// Excluding the destination of a link is a decision. That does not hold for the whole machine, which excludes /mnt
	// and /media by default, or for ciphertext, which the user may have excluded in favor of the plaintext.
	if o.Kind == LinkedFolder && f.Path != "/" {
		return true
	}
	onShare := slices.ContainsFunc(config.Shares{}.Below(f.Path), func(share string) bool {
		return subpath.Contains(share, o.DataDir)
	})
	return !onShare && !ignore.Folder(f.Path, f.Exclude).Excludes(rel, true)
}

// AcceptOmissions silences the warnings about data at or below path that is not backed up. It saves this choice in the
// configuration and returns the names of the affected folders. cloudOnly selects the warnings: true for files stored
// only in the cloud, false for symlinks and encrypted mounts.
func (m *Machine) AcceptOmissions(path string, cloudOnly bool) (names []string, err error) {
	matches := func(o Omission) bool { return (o.Kind == CloudOnly) == cloudOnly && subpath.Contains(path, o.Path) }
	relative := make(map[string]string)
	for _, f := range m.Settings.Folders {
		if slices.ContainsFunc(m.Omissions(f), matches) {
			rel, _ := subpath.Rel(f.Path, path)
			relative[f.Name] = cmp.Or(rel, ".")
			names = append(names, f.Name)
		}
	}
	if len(names) == 0 {
		return nil, nil
	}

	return names, config.Edit(m.File, func(cfg *config.Settings) {
		for i, f := range cfg.Folders {
			rel, found := relative[f.Name]
			if found && cloudOnly {
				cfg.Folders[i].AllowCloudOnly = true
			} else if found {
				cfg.Folders[i].AllowOmitted = slices.Concat(f.AllowOmitted, []string{rel})
			}
		}
	})
}

func (m *Machine) omissionsFile(f config.Folder) statefile.File[[]Omission] {
	name := fmt.Sprintf("left-out-%.8x.json", sha256.Sum256([]byte(f.Path)))
	return statefile.JSON[[]Omission](filepath.Join(m.Settings.StateDir, name))
}

func (m *Machine) readOmissions(f config.Folder) []Omission {
	all, err := m.omissionsFile(f).Read()
	if err != nil {
		m.Log.Warn("the list of files that are not backed up is unavailable until the next full scan", zap.Error(err))
	}
	return all
}
