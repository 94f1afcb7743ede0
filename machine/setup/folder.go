package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup"
	"coffer/backup/osfs"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/calendar"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/internal/safepath"
	"coffer/machine/apps"
	"coffer/machine/coverage"
)

// NewFolder returns the source configuration for backing up path. For home directories and the whole machine, it
// excludes caches and trash.
func NewFolder(path string) (config.Folder, error) {
	if err := checkReadable(path); err != nil {
		if os.IsNotExist(err) {
			return config.Folder{}, noFolderError(path)
		}
		return config.Folder{}, fmt.Errorf("%s: %w", path, err)
	}

	// Every backup would refuse such a link, so say so now.
	_, resolveErr := safepath.Resolve(path)
	if planted, ok := errors.AsType[*safepath.LinkError](resolveErr); ok {
		return config.Folder{}, planted
	}
	if osfs.IsVaultServerAt(path) {
		return config.Folder{}, fmt.Errorf("%s: %w", path, osfs.ErrVaultServer)
	}

	f := config.Folder{Path: config.FolderName(path)}
	switch {
	case path == "/":
		f.Exclude = systemExcludes
		f.ExcludeCaches = true
	case slices.Contains(homeParents, path):
		for _, pattern := range homeExcludes {
			f.Exclude = append(f.Exclude, "/*"+pattern)
		}
		f.ExcludeCaches = true
	case isHome(path):
		f.Exclude = homeExcludes
		f.ExcludeCaches = true
	}
	return f, nil
}

// homeParents are the usual folders that contain all home folders.
var homeParents = []string{"/home", "/var/home", "/Users"}

// isHome reports whether path is the home folder of any user.
func isHome(path string) bool {
	if own, _ := os.UserHomeDir(); path == own || slices.Contains(homeParents, filepath.Dir(path)) {
		return true
	}

	dir, err := osfs.Stat(path)
	if err != nil {
		return false
	}
	owner, err := user.LookupId(fmt.Sprint(dir.UID))
	if err != nil {
		return false
	}

	// The user database may refer to the home directory through a symlink.
	home, homeErr := os.Stat(owner.HomeDir)
	info, err := os.Stat(path)
	return homeErr == nil && err == nil && os.SameFile(home, info)
}

// systemExcludes is excluded from the backup of a whole machine: virtual file systems, temporary files, caches, swap, the trash
// and the directories for mount points. Package coverage finds the data in the latter.
var systemExcludes = append([]string{
	"/dev/", "/proc/", "/sys/", "/run/", "/tmp/", "/var/tmp/", "/var/cache/", "/var/lib/docker/overlay2/",
	"/var/lib/containers/storage/overlay*/", "**/.local/share/containers/storage/overlay*/",
	"/media/", "/mnt/",
	"/swapfile", "/swap.img", "/lost+found/", ".cache/", "**/.var/app/*/cache/",
}, coverage.DesktopTrash...)

// NextRun returns when a folder with a schedule is backed up next. Without a schedule, it returns the zero time.
func NextRun(f config.Folder, now time.Time) time.Time {
	at, err := calendar.Parse(f.Schedule)
	if err != nil || len(at) == 0 {
		return time.Time{}
	}
	return at.Next(now.In(calendar.Zone()))
}

// EstimateSize returns the size of the files that the first backup of a folder will contain.
func EstimateSize(ctx context.Context, f config.Folder) (int64, error) {
	path, err := config.Expand("/", f.Path)
	if err != nil {
		return 0, err
	}
	scanned, err := backup.FindExcluded(ctx, backup.Input{
		Source: f.Path, Path: path, Exclude: f.Exclude, ExcludeCaches: f.ExcludeCaches, Shares: config.Shares{},
	})
	return scanned.IncludedBytes, err
}

// WithApps returns the sources needed to back up a folder and its application data, such as Docker volumes. It omits
// sources that cfg already has. For a database server, a dump replaces the data directory. The notes tell the user what
// was added and what cannot be saved.
func WithApps(ctx context.Context, cfg *config.Settings, folder config.Folder) (all []config.Folder, notes problem.List) {
	// absPath returns the path of f with "~" expanded.
	absPath := func(f config.Folder) string {
		path, _ := config.Expand("/", f.Path)
		return path
	}

	all = []config.Folder{folder}
	for _, path := range fixedDisksOf(cfg, folder) {
		notes.OK(problem.Omission, "%s is backed up, too", path)
		all = append(all, config.Folder{Path: path, Schedule: folder.Schedule})
	}
	volumes, servers, err := apps.Discover(ctx, cfg, absPath(folder))

	// An unreachable Docker is worth a warning only if the folder has a Compose file.
	if files, _ := filepath.Glob(filepath.Join(absPath(folder), "*compose.y*ml")); err != nil && len(files) > 0 {
		notes.Warn(problem.Database, nil, "This Docker project may store files elsewhere, but Docker is not responding: %v", err)
	}

	for _, s := range servers {
		dump, works := TryDump(ctx, cfg, s, folder.Schedule, &notes)
		if !works {
			continue
		}

		isServer := func(p string) bool {
			rel, _ := config.Within(p, s.Dir)
			return rel == "."
		}
		all = append(slices.DeleteFunc(all, func(f config.Folder) bool { return isServer(absPath(f)) }), dump)
		volumes = slices.DeleteFunc(volumes, func(v apps.Volume) bool { return isServer(v.Path) })
	}

	for _, v := range volumes {
		f := config.Folder{Path: config.FolderName(v.Path), Schedule: folder.Schedule}
		if osfs.IsVaultServerAt(v.Path) {
			notes.OK(problem.Database, "The Docker project %s runs a vault server, whose keys in %s must not be backed up", v.Project, f.Path)
			continue
		}

		if slices.ContainsFunc(all, func(added config.Folder) bool { return added.Path == f.Path }) {
			continue
		}

		// Its backups could only fail. The status asks about it instead.
		if err := checkReadable(v.Path); errors.Is(err, os.ErrPermission) {
			notes.Warn(problem.Database, advice.Say("Set coffer up as root to include it."),
				"The Docker project %s also stores files in %s, which you may not read, so they are not backed up", v.Project, f.Path)
			continue
		}

		size, _ := EstimateSize(ctx, f) // the backup reports errors
		notes.OK(problem.Database, "The Docker project %s also stores files in %s (%s). They are backed up, too", v.Project,
			f.Path, human.Size(size))
		all = append(all, f)
	}

	return slices.DeleteFunc(all, func(f config.Folder) bool {
		return slices.ContainsFunc(cfg.Folders, func(known config.Folder) bool { return known.Path == absPath(f) })
	}), notes
}

// fixedDisksOf returns the disks that come with folder if it adds the whole machine to cfg. Those with a target stay out.
func fixedDisksOf(cfg *config.Settings, folder config.Folder) (paths []string) {
	if slices.ContainsFunc(cfg.Folders, func(f config.Folder) bool { return f.Path == "/" }) {
		return nil
	}

	withFolder := *cfg
	withFolder.Folders = append(slices.Clone(cfg.Folders), folder)
	for _, d := range coverage.FixedDisks(&withFolder) {
		isOnDisk := func(dir string) bool {
			_, inside := config.Within(d.Path, dir)
			return inside
		}
		if !slices.ContainsFunc(cfg.OwnDirs(), isOnDisk) {
			paths = append(paths, d.Path)
		}
	}
	return paths
}

// TryDump tests whether the database server s can be dumped, and adds the outcome to notes. It returns the settings for
// backing up that dump. The dump runs nightly unless the caller or cfg supplies a schedule.
func TryDump(
	ctx context.Context, cfg *config.Settings, s apps.Server, schedule []string, notes *problem.List,
) (dump config.Folder, works bool) {
	dump = s.Dump()
	switch {
	case len(schedule) > 0:
		dump.Schedule = schedule
	case len(cfg.Schedule) == 0:
		dump.Schedule = []string{"03:00"}
	}

	err := s.Err
	if _, statErr := os.Lstat(dump.Path); statErr == nil {
		err = fmt.Errorf("%s already exists", dump.Path)
	}
	var size int64
	var took time.Duration
	if err == nil {
		size, took, err = apps.TryCommand(ctx, dump)
	}

	what := fmt.Sprintf("%s is a %s server. Copies of its files may not work", config.FolderName(s.Dir), s.Name)
	if err != nil {
		notes.Warn(problem.Database, loginHint(s), "%s, and coffer cannot save a dump: %v", what, err)
		return dump, false
	}

	notes.OK(problem.Database, "%s, so coffer saves a dump", what)
	(*notes)[len(*notes)-1].Hint = advice.Do(fmt.Sprintf("Test run: %s in %s. To save one now", human.Size(size),
		took.Round(time.Second)), action.BackUp.For(dump.Path))

	// Store the path relative to "~", since a new machine may have a different home directory.
	dump.Path = config.FolderName(dump.Path)
	return dump, true
}

// loginHint advises the user how to back up a database server that coffer could not connect to. It returns nil if s
// has no error.
func loginHint(s apps.Server) advice.Hint {
	if s.Err == nil {
		return nil
	}

	own := advice.Do("To use your own dump command", action.AddCommand.For(s.Dump().Path).KeepSudo())
	if s.Container != "" {
		return own
	}

	// The dump of PostgreSQL runs as the server's user.
	file := "~/.my.cnf"
	if owner := s.Dump().User; owner != "" {
		file = "~" + owner + "/.pgpass"
	} else if os.Getenv("SUDO_USER") != "" {
		file = "~root/.my.cnf"
	}
	return advice.Do("If the server needs a password, put it in "+file+". Then",
		action.AddFolder.For(s.Dir).KeepSudo()).
		Then(own)
}
