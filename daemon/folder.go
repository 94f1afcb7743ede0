package daemon

import (
	"context"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/internal/calendar"
	"coffer/internal/config"
	"coffer/internal/ignore"
	"coffer/machine/apps"
)

// folder watches one folder and tells its jobs what changed.
type folder struct {
	daemon   *Daemon
	config   folderPlan
	schedule calendar.Schedule // nil: back up after changes

	// offset is a random delay added to the scheduled time (see scheduleJitter). All targets share it so that the
	// Before and After commands run only once.
	offset time.Duration

	ignore  ignore.Rules // excluded files, which are not watched
	watcher *watcher
	hooks   *apps.Hooks   // shared by the backups to all targets; nil: the folder has no commands
	watched chan struct{} // closed once the watcher sees all changes

	mu         sync.Mutex
	watch      WatchStatus
	afterError string // why the command after the last backup failed; "": it succeeded
}

func newFolder(d *Daemon, c folderPlan) *folder {
	f := &folder{
		daemon:  d,
		config:  c,
		offset:  rand.N(scheduleJitter),
		watched: make(chan struct{}),
		ignore:  ignore.Folder(c.Path, slices.Concat(c.Input.Exclude, c.Input.AlwaysExclude)),
	}
	f.schedule, _ = calendar.Parse(c.Schedule) // the settings were checked
	f.watcher = newWatcher(f)
	if c.Before != "" || c.After != "" {
		f.hooks = &apps.Hooks{Before: f.runBefore, After: f.runAfter}
	}
	f.watch.Mode = "starting"
	if f.watchesBucket() {
		f.watch.Mode = "watching"
	} else if !f.watches() {
		f.watch.Mode = "off"
	}
	return f
}

// watches reports whether the folder receives file system events, rather than relying on scans alone.
func (f *folder) watches() bool {
	return !f.config.ScanOnly && f.config.OnDisk() && (runtime.GOOS == "linux" || runtime.GOOS == "windows")
}

// missing reports whether the folder to back up does not exist, for example because it has not been restored yet. It is
// always false if the source is a bucket or a command's output, or if a pre-backup command might create the folder.
func (f *folder) missing() bool {
	plain := len(f.config.Command) == 0 && f.config.Bucket == "" && f.config.Before == ""
	return plain && f.daemon.config.missing(f.config.Path)
}

// mountPointOf returns the top of the file system that holds f; see [backupRecord.MountPoint].
func mountPointOf(f config.Folder) string {
	if !f.OnDisk() || config.OnShare(f.Path) {
		return ""
	}

	dir := f.Path
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if e, err := osfs.Stat(dir); err == nil && e.Type == tree.Dir && e.Flags&tree.Mounted != 0 {
			break
		}
	}
	return dir
}

// isUnmounted reports whether a former result of [mountPointOf] has no disk now. A desktop removes that directory, whereas
// one from fstab stays.
func isUnmounted(mountPoint string, missing func(path string) bool) bool {
	return mountPoint != "" && (missing(mountPoint) || mountPointOf(config.Folder{Path: mountPoint}) != mountPoint)
}

// run sets up the watches, unblocks the folder's jobs, and handles events until ctx is done. For a scan-only folder
// it returns as soon as the jobs are unblocked.
func (f *folder) run(ctx context.Context) {
	// Jobs wait on f.watched, so no backup starts until the After commands left pending by the previous process have
	// run.
	f.awaitPending()
	if f.watches() {
		f.watcher.sync()
	}
	close(f.watched)
	if f.watches() {
		f.watcher.run(ctx)
	}
}

// changed notifies the folder's jobs that path may have changed. If the path is unknown, pass the [unknownPath]
// sentinel.
func (f *folder) changed(path string, op changeKind) {
	path, op, size := normalizeEvent(path, op)
	for _, j := range f.daemon.current.Load().jobs {
		if j.folder == f {
			j.changed(path, op, size)
		}
	}
}

// overflowed requests a full scan, because the system has dropped events.
func (f *folder) overflowed() {
	f.daemon.metrics.overflows.Inc()
	f.daemon.log.Warn("events lost, rescanning the folder", zap.String("folder", f.config.Name))
	f.daemon.events.publish(Event{Kind: Overflow, Folder: f.config.Name})
	f.changed(unknownPath, written)
}
