package setup

import (
	"context"
	"fmt"
	"os"
	"time"

	"coffer/backup"
	"coffer/internal/calendar"
	"coffer/internal/config"
)

// NewFolder returns the settings to back up a path. For the home folder and the whole machine, it
// excludes caches and deleted files.
func NewFolder(path string) (config.Folder, error) {
	if err := readable(path); err != nil {
		if os.IsNotExist(err) {
			return config.Folder{}, missing(path)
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

// NextRun returns when a folder with a schedule is backed up next. Without a schedule, it returns the zero time.
func NextRun(f config.Folder, now time.Time) time.Time {
	at, err := calendar.Parse(f.Schedule)
	if err != nil || len(at) == 0 {
		return time.Time{}
	}
	return at.Next(now.In(calendar.Zone()))
}

// Measure returns the size of the files that the first backup of a folder will contain.
func Measure(ctx context.Context, f config.Folder) (int64, error) {
	path, err := config.Expand("/", f.Path)
	if err != nil {
		return 0, err
	}
	left, err := backup.Look(ctx, backup.BackupOptions{
		Source: f.Path, Path: path, Exclude: f.Exclude, ExcludeCaches: f.ExcludeCaches,
	})
	return left.Size, err
}
