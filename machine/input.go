package machine

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"coffer/backup"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/ignore"
	"coffer/machine/apps"
)

// BackupInput returns what the backups of f read. coffer's own directories are excluded, as are the paths in own.
func (m *Machine) BackupInput(f config.Folder, own ...string) backup.Input {
	return backup.Input{
		Source:         f.Name,
		Path:           f.Path,
		Host:           m.Settings.Host,
		Sources:        m.sourcesOnDisk(),
		Exclude:        f.Exclude,
		AlwaysExclude:  append(m.Settings.OwnExcludes(f.Path, own...), apps.DumpedExcludes(m.Settings, f.Path)...),
		ExcludeCaches:  f.ExcludeCaches,
		ExcludeLarger:  int64(f.ExcludeLarger),
		OneFileSystem:  f.OneFileSystem,
		Shares:         config.Shares{},
		AllowUnmounted: f.AllowUnmounted,
		RereadDir:      m.RereadDir(f),
	}
}

// RereadDir returns the directory that tracks the progress of rereading f. Backups gradually reread files that look
// unchanged, to catch undetected edits. The result is "" if f is not a folder on a disk or the machine has no state
// directory.
func (m *Machine) RereadDir(f config.Folder) string {
	if !f.OnDisk() || m.Settings.StateDir == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(f.Name))
	return filepath.Join(m.Settings.StateDir, "reread", hex.EncodeToString(sum[:16]))
}

// sourcesOnDisk returns the sorted names of the configured folders, excluding buckets and commands.
func (m *Machine) sourcesOnDisk() []string {
	var names []string
	for _, f := range m.Settings.Folders {
		if f.OnDisk() {
			names = append(names, f.Name)
		}
	}
	slices.Sort(names)
	return names
}

// targetIDs returns the IDs of this machine's targets. A backup uses them to recognize and skip a target's own
// directory, wherever it is mounted.
func (m *Machine) targetIDs() (ids []string) {
	for _, t := range m.targets {
		if id := t.State().ID; id != zeroID {
			ids = append(ids, id.String())
		}
	}
	return ids
}

// readFolder backs up f, which is a folder or a file on a disk.
func (m *Machine) readFolder(
	ctx context.Context, repo *backup.Repo, f config.Folder, o backup.BackupOptions,
) (*snapshot.Snapshot, report.Report, error) {
	if err := m.Settings.CheckNotOwnDir(f.Path); err != nil {
		return nil, report.Report{}, err
	}
	o.ReadFrom = f.ReadFrom // it exists only between the hooks
	apps.IncludeUndumped(ctx, m.Settings, repo, f.Path, &o.Input)

	omissions, landmarks := m.searchOmissions(f), m.searchLandmarks(f)
	o.OnSymlink = omissions.recordSymlink
	o.OnDirectory = landmarks.visit
	o.Omitted = func(r *report.Report) []string { return omissions.record(r.InCloud) }
	s, r, err := repo.Backup(ctx, o)
	landmarks.record()

	switch {
	case errors.Is(err, report.ErrUnmounted):
		err = errhint.With(err, "Plug in or mount its disk. If the folder is meant to be empty, set allow_unmounted = true for it.")
	case errors.Is(err, fs.ErrNotExist) && !disk.Exists(f.Path):
		err = errhint.Advise(err, MissingSourceHint(f.Path))
	}
	return s, r, adviseIfVaultServer(f, err)
}

// adviseIfVaultServer adds the remedy to err if it says that f holds the keys of a vault server.
func adviseIfVaultServer(f config.Folder, err error) error {
	if errors.Is(err, osfs.ErrVaultServer) {
		return errhint.Do(err, "Stop backing it up", action.RemoveFolder.For(f.Path))
	}
	return err
}

// readCommand backs up the output of f's command.
func (m *Machine) readCommand(
	ctx context.Context, repo *backup.Repo, f config.Folder, o backup.BackupOptions,
) (s *snapshot.Snapshot, r report.Report, err error) {
	err = apps.ReadOutput(ctx, f, func(out io.Reader) error {
		s, r, err = repo.BackupStream(ctx, o, out)
		return err
	})
	if ctx.Err() == nil {
		apps.RecordDumpResult(m.Settings, f, err)
	}
	if shrunk, ok := errors.AsType[*backup.ShrunkError](err); ok {
		err = errhint.Advise(shrunk, shrunkHint(f))
	}
	return s, r, err
}

// MissingSourceHint returns the advice for a backed-up folder that does not exist.
func MissingSourceHint(path string) advice.Hint {
	return advice.Do("If it is on another disk, plug the disk in. Otherwise, get it back", action.Restore.For(path)).
		Do("If you no longer need it", action.RemoveFolder.For(path))
}

// PreviewBackup is a dry run of [Target.Backup] for a folder on a disk. It runs no commands, and therefore looks at the
// live files even if f has ReadFrom.
func (m *Machine) PreviewBackup(ctx context.Context, t *Target, f config.Folder) (report.Preview, error) {
	repo, err := t.Repositories().Active(ctx)
	if err != nil {
		return report.Preview{}, t.Explain(err)
	}

	o := m.BackupInput(f, m.AccessKeyFiles()...)
	o.Targets = m.targetIDs()
	apps.IncludeUndumped(ctx, m.Settings, repo, f.Path, &o)
	preview, err := repo.PreviewBackup(ctx, o)
	return preview, adviseIfVaultServer(f, err)
}

// FindExcluded scans f without backing it up, and returns the files that a backup would exclude along with the size of the
// rest. If ctx is cancelled, it returns a partial result and an error.
func (m *Machine) FindExcluded(ctx context.Context, f config.Folder) (report.Excluded, error) {
	o := m.BackupInput(f)
	o.Targets = m.targetIDs()
	excluded, err := backup.FindExcluded(ctx, o)
	if err == nil && excluded.Partial {
		err = ctx.Err()
	}
	return excluded, adviseIfVaultServer(f, err)
}

// FolderContaining returns the name of a folder whose backups would contain a file at path, or "" if there is none.
func FolderContaining(settings *config.Settings, path string) string {
	for _, f := range settings.Folders {
		rel, inside := config.Within(f.Path, path)
		if !inside || f.Bucket != "" || len(f.Command) > 0 {
			continue
		}
		if rel == "." || !ignore.Folder(f.Path, f.Exclude).Excludes(rel, false) {
			return f.Name
		}
	}
	return ""
}

// shrunkHint returns the advice to show when the output of f's backup command is far smaller than before. It tells
// the user how to accept the smaller output. For a database dump, it first suggests loading the previous dump,
// because the database server may be new or may have lost its data.
func shrunkHint(f config.Folder) advice.Hint {
	accept := action.BackUp.For(f.Name)
	if _, isServer := apps.ServerOf(f); !isServer {
		return advice.Do("If this is right", accept)
	}

	// The status shows a hint as one line.
	return advice.Do("If the server is new or has lost its data", action.LoadDump.For(f.Path)).
		Do("If you deleted the data on purpose", accept)
}
