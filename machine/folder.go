package machine

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"coffer/backup"
	"coffer/backup/ignore"
	"coffer/internal/calendar"
	"coffer/internal/config"
)

// NewFolder returns the settings to back up a path. For the home folder and the whole machine, it
// excludes caches and deleted files.
func NewFolder(path string) (config.Folder, error) {
	if err := readable(path); err != nil {
		if os.IsNotExist(err) {
			return config.Folder{}, &MissingFolder{path, similar(path)}
		}
		return config.Folder{}, fmt.Errorf("%s: %w", path, err)
	}
	f := config.Folder{Path: config.FolderName(path)}
	home, _ := os.UserHomeDir()
	switch path {
	case "/":
		f.Exclude = systemJunk
		f.ExcludeCaches = true
	case home:
		f.Exclude = homeJunk
		f.ExcludeCaches = true
	}
	return f, nil
}

// systemJunk is excluded from the backup of a whole machine: virtual file systems, temporary files,
// caches, swap and other disks.
var systemJunk = []string{
	"/dev/", "/proc/", "/sys/", "/run/", "/tmp/", "/var/tmp/", "/var/cache/", "/var/lib/docker/overlay2/", "/media/", "/mnt/",
	"/swapfile", "/swap.img", "/lost+found/", ".cache/", "Trash/",
}

// LeftOut returns the files that a backup of a folder leaves out.
func (m *Machine) LeftOut(ctx context.Context, f config.Folder) (backup.LeftOut, error) {
	o := m.BackupOptions(f)
	o.Targets = m.targetIDs()
	left, err := backup.Look(ctx, o)
	if err == nil && left.Partial {
		err = ctx.Err()
	}
	return left, err
}

// BackedUpIn returns the name of a folder whose backups would contain a file at path, or "" if there is none.
func BackedUpIn(settings *config.User, path string) string {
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

// NextRun returns when a folder with a schedule is backed up next. Without a schedule, it returns the zero time.
func NextRun(f config.Folder, now time.Time) time.Time {
	at, err := calendar.Parse(f.Schedule)
	if err != nil || len(at) == 0 {
		return time.Time{}
	}
	return at.Next(now.In(calendar.Zone()))
}

// TryCommand runs the command whose output is backed up as f. It returns the size of the output.
func TryCommand(ctx context.Context, f config.Folder) (size int64, took time.Duration, err error) {
	began := time.Now()
	err = readOutput(ctx, f, func(out io.Reader) error {
		size, err = io.Copy(io.Discard, out)
		return err
	})
	return size, time.Since(began), err
}

// Measure returns the size of the files that the first backup of a folder will contain.
func Measure(ctx context.Context, f config.Folder) (int64, error) {
	path, err := config.Expand("/", f.Path)
	if err != nil {
		return 0, err
	}
	left, err := backup.Look(ctx, backup.BackupOptions{
		Source: f.Path, Paths: []string{path}, Exclude: f.Exclude, ExcludeCaches: f.ExcludeCaches,
	})
	return left.Size, err
}
