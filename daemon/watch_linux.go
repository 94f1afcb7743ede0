package daemon

import (
	"context"
	"errors"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/fsnotify/fsnotify"
	"go.uber.org/zap"

	"coffer/backup/osfs"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/env"
	"coffer/internal/subpath"
)

// eventBuffer is the number of events buffered in the process. The kernel queues up to fs.inotify.max_queued_events
// more.
const eventBuffer = 4096

// watcher keeps an inotify watch on every directory of a folder that is not excluded.
type watcher struct {
	folder   *folder
	root     string // path of the folder, or of its parent if it is a file
	onlyFile string // name of that file

	wakeup     signal                 // sent when events were lost, or the inotify instance was replaced
	eventsLost atomic.Bool            // some watches may be missing; the next full scan adds them
	mounts     atomic.Pointer[mounts] // as they were when the watches were added; nil: there are no watches

	mu      sync.Mutex // held for long while sync walks the tree
	fs      *fsnotify.Watcher
	dirs    map[string]inode           // the watched directories, by their absolute paths
	paths   map[inode]string           // the reverse of dirs
	subdirs map[string]map[string]bool // the keys of dirs, by their parent directories
	maxDirs int                        // limit of len(dirs), so that other programs can watch directories, too
	limited bool
	tooDeep bool   // the path of a directory is too long for inotify
	device  uint64 // of root

	shares map[string]bool // mount points of network disks, which are not watched because they may hang

	watchDir func(dir string) error // tests replace fs.Add
}

func newWatcher(f *folder) *watcher {
	return &watcher{
		folder:  f,
		wakeup:  newSignal(),
		dirs:    make(map[string]inode),
		paths:   make(map[inode]string),
		subdirs: make(map[string]map[string]bool),
	}
}

// mounts are the file systems of a folder.
type mounts struct {
	root  string // without symlinks
	table map[string]string
}

// readMounts returns the file systems mounted at root, at its ancestors or inside it, omitting mount points that are
// excluded from the backup. It reads only the mount table and does not access the folder.
func (w *watcher) readMounts(root string) *mounts {
	table := disk.MountsAround(root)
	maps.DeleteFunc(table, func(point, _ string) bool {
		rel, inside := below(root, point)
		return inside && w.folder.ignore.Excludes(rel, true)
	})
	return &mounts{root: root, table: table}
}

// checkMounts requests a full scan if a file system of the folder was mounted or unmounted. inotify has no event for
// this.
func (w *watcher) checkMounts() {
	before := w.mounts.Load()
	if before == nil {
		return
	}

	now := w.readMounts(before.root)
	if !maps.Equal(before.table, now.table) {
		w.mounts.CompareAndSwap(before, now)
		w.eventsLost.Store(true)
		w.folder.changed(unknownPath, written)
	}
}

// rootCheckInterval is the time between two calls of [watcher.checkRoot].
const rootCheckInterval = 20 * time.Second

// checkRoot requests a full scan if the folder's path no longer leads to what is being watched. inotify has no event for a
// renamed parent directory or a changed symlink.
func (w *watcher) checkRoot() {
	w.mu.Lock()
	root, only := w.root, w.onlyFile
	watched, ok := w.dirs[root]
	w.mu.Unlock()
	if !ok || w.eventsLost.Load() {
		return
	}

	info, err := os.Stat(root)
	same := err == nil && inodeOf(info) == watched
	if file, err := filepath.EvalSymlinks(w.folder.config.Path); err == nil && only != "" {
		same = same && file == filepath.Join(root, only)
	}
	if !same {
		w.eventsLost.Store(true)
		w.folder.changed(unknownPath, written)
	}
}

// sync makes the watches match the directories of the folder, and updates the status. It is called before each full
// scan. If events were lost, it starts again with a new inotify instance.
func (w *watcher) sync() {
	if _, simulated := env.As[Env](); simulated {
		w.folder.mu.Lock()
		defer w.folder.mu.Unlock()
		w.folder.watch = WatchStatus{Mode: "watching"}
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	lost := w.eventsLost.Swap(false)
	if lost {
		w.close() // after a missed rename, watches have wrong names
	}

	if config.OnShare(w.folder.config.Path) { // it may hang, and the system reports only the changes of this machine
		w.close()
		w.report(nil)
		return
	}
	if err := w.open(); err != nil {
		w.report(err)
		return
	}

	w.maxDirs = w.quota()
	w.findMounts()

	// Walk the whole tree again, and then remove the watches that the walk has not reached.
	before := w.dirs
	w.dirs = make(map[string]inode, len(before))
	clear(w.paths)
	clear(w.subdirs)
	limited := w.limited
	w.limited = false
	w.tooDeep = false
	w.add(w.root)
	for dir := range before {
		if _, kept := w.dirs[dir]; !kept {
			_ = w.fs.Remove(dir) // the directory was removed, or is excluded now
		}
	}

	w.report(nil)
	if lost {
		w.folder.changed(unknownPath, written) // all jobs have missed the changes since close
	}
	if w.limited && !limited {
		w.folder.daemon.log.Warn("watch limit reached", zap.String("folder", w.folder.config.Name),
			zap.Int("watched", len(w.dirs)), zap.String("hint", limitHint))
	}
}

const (
	limitError = "the system's watch limit was reached"
	limitHint  = "sudo sysctl fs.inotify.max_user_watches=1048576"

	tooDeepError = "some directories are not watched, because their paths have more than 4,095 bytes"
)

// watchLimit is the file that holds the per-user limit on inotify watches. Tests replace it.
var watchLimit = "/proc/sys/user/max_inotify_watches"

// quota returns how many directories w may watch, given the watches used by other folders. A quarter of the system
// limit is reserved for programs such as editors, which fail without watches.
func (w *watcher) quota() int {
	text, err := os.ReadFile(watchLimit)
	limit, err2 := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || err2 != nil {
		return math.MaxInt
	}
	limit -= limit / 4
	for _, f := range w.folder.daemon.current.Load().folders {
		if f != w.folder {
			f.mu.Lock()
			limit -= f.watch.Directories
			f.mu.Unlock()
		}
	}
	return limit
}

// findMounts refreshes the watcher's record of mount points, and notes which subdirectories are network shares. The
// caller must hold mu.
func (w *watcher) findMounts() {
	w.shares = make(map[string]bool)
	real, err := filepath.EvalSymlinks(w.root)
	if err != nil {
		return
	}
	w.mounts.Store(w.readMounts(real))
	for _, share := range disk.Shares() {
		if rel, ok := below(real, share.Path); ok {
			w.shares[filepath.Join(w.root, rel)] = true
		}
	}
}

// open prepares for watching, and creates the inotify instance if needed. If the backup source is a single file, it
// selects the parent directory for watching. The caller must hold mu.
func (w *watcher) open() error {
	info, err := os.Stat(w.folder.config.Path)
	if err != nil {
		return err
	}

	w.root, w.onlyFile = w.folder.config.Path, ""
	if !info.IsDir() {
		// A backup follows a link to a file.
		w.root, err = filepath.EvalSymlinks(w.root)
		if err != nil {
			return err
		}
		w.root, w.onlyFile = filepath.Dir(w.root), filepath.Base(w.root)
	}

	w.device = device(info)
	if w.fs != nil {
		return nil
	}
	w.fs, err = fsnotify.NewBufferedWatcher(eventBuffer)
	if err != nil {
		return err
	}

	// Receive errors in a separate goroutine, because fsnotify sends them while holding a lock that event handling
	// also needs.
	go func(errs <-chan error) {
		for err := range errs {
			if errors.Is(err, syscall.EINVAL) { // a renamed directory was deleted before fsnotify removed its watch
				continue
			}
			w.eventsLost.Store(true)
			w.wakeup.send()
		}
	}(w.fs.Errors)

	// Wake watcher.run so that it switches to the new instance.
	w.wakeup.send()
	return nil
}

// close removes all watches. The caller must hold mu.
func (w *watcher) close() {
	if w.fs != nil {
		_ = w.fs.Close() // fails only if it was closed before
		w.fs = nil
	}
	clear(w.dirs)
	clear(w.paths)
	clear(w.subdirs)
}

// report sets the [WatchStatus] of the folder. err is the reason why watching has failed, or nil. The caller must hold mu.
func (w *watcher) report(err error) {
	st := WatchStatus{Mode: "watching", Directories: len(w.dirs)}
	switch {
	case err != nil:
		st.Mode = "failed"
		st.Error = err.Error()
		if errors.Is(err, syscall.EMFILE) {
			st.Hint = advice.Do("", action.Shell("sudo sysctl fs.inotify.max_user_instances=512"))
		}
	case w.fs == nil:
		st.Mode = "off"
	case w.limited:
		st.Mode = "limited"
		st.Error = limitError
		st.Hint = advice.Do("", action.Shell(limitHint))
	case w.tooDeep:
		st.Mode = "limited"
		st.Error = tooDeepError
		st.Hint = advice.Say("Move them to a shorter path, or exclude them.")
	}
	w.folder.mu.Lock()
	w.folder.watch = st
	w.folder.mu.Unlock()
}

// run handles events until ctx is done.
func (w *watcher) run(ctx context.Context) {
	if e, simulated := env.As[Env](); simulated {
		e.WatchFolder(ctx, w.folder.config.Path, func(path string) { w.folder.changed(path, written) })
		return
	}

	defer func() {
		w.mu.Lock()
		w.close()
		w.mu.Unlock()
	}()

	tick := time.NewTicker(rootCheckInterval)
	defer tick.Stop()
	for {
		w.mu.Lock()
		var events <-chan fsnotify.Event
		if w.fs != nil {
			events = w.fs.Events
		}
		w.mu.Unlock()

		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			w.checkRoot()
		case <-w.wakeup:
			if w.eventsLost.Load() {
				w.sync()
				w.folder.overflowed()
			}
		case e, ok := <-events:
			if ok {
				w.handle(e)
			} else {
				w.ended(events)
			}
		}
	}
}

// ended is called when an inotify event channel has been closed. If the channel belongs to the inotify instance still
// in use, that instance has failed. It is then discarded and a full scan is requested, which sets up the watches
// again.
func (w *watcher) ended(events <-chan fsnotify.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fs != nil && w.fs.Events == events {
		w.close()
		w.eventsLost.Store(true)
		w.folder.changed(unknownPath, written)
	}
}

// handle tells the jobs about a change. It watches new directories, and forgets removed ones.
func (w *watcher) handle(e fsnotify.Event) {
	if e.Op == 0 {
		return
	}

	path := filepath.Clean(e.Name)
	w.mu.Lock()
	root, only := w.root, w.onlyFile
	_, watched := w.dirs[path]
	w.mu.Unlock()

	// The folder is a single file, so ignore the other files in its directory.
	if only != "" {
		if name := filepath.Base(path); name == only || isLogOf(name, only) {
			// Report the configured path, since the backup does not know the file by its resolved name.
			w.folder.changed(w.folder.config.Path, written)
		}
		return
	}

	// Find out whether the path is a directory. It may be new, or a new mode may have made it readable.
	isDir := watched
	if e.Has(fsnotify.Create) || (e.Has(fsnotify.Chmod) && !watched) {
		info, err := lstatChild(path)
		isDir = err == nil && info.IsDir()
	}
	if rel, inside := below(root, path); inside && w.folder.ignore.Match(rel, isDir) {
		return
	}
	w.folder.daemon.metrics.events.Inc()
	if !isDir && !watched {
		w.folder.changed(path, changeOf(e))
		return
	}

	// The folder itself was moved, deleted or replaced, so the next scan must set up all watches again.
	if path == root && e.Op != fsnotify.Chmod {
		w.eventsLost.Store(true)
		w.folder.changed(unknownPath, written)
		return
	}

	// A chmod of a watched directory does not affect its watches.
	if !watched || e.Op != fsnotify.Chmod {
		w.rewatch(path)
	}

	// Notify the jobs last. They scan everything below path, which catches changes made before the watches existed.
	w.folder.changed(path, directory)
}

// lstatChild is [os.Lstat] for an entry of a watched directory, whose own path may be too long for a system call.
func lstatChild(path string) (os.FileInfo, error) {
	info, err := os.Lstat(path)
	if !errors.Is(err, syscall.ENAMETOOLONG) {
		return info, err
	}

	parent, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	return parent.Lstat(filepath.Base(path))
}

// rewatch rebuilds the watches for path and its subdirectories from what is on disk now, since events may be stale.
func (w *watcher) rewatch(path string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fs == nil {
		return
	}

	w.unwatchTree(path)
	w.add(path)
	w.report(nil)
}

// isLogOf reports whether name is a log file of the given SQLite database.
func isLogOf(name, database string) bool {
	of, isLog := osfs.DatabaseOf(name)
	return isLog && of == database
}

func changeOf(e fsnotify.Event) changeKind {
	switch {
	case e.Has(fsnotify.Create):
		return created
	case e.Has(fsnotify.Remove), e.Has(fsnotify.Rename):
		return removed
	}
	return written
}

// unwatchTree removes the watches on the directory top and on those below it. The caller must hold mu.
func (w *watcher) unwatchTree(top string) {
	if _, watched := w.dirs[top]; !watched {
		return
	}
	for dir := range w.subdirs[top] {
		w.unwatchTree(dir)
	}

	_ = w.fs.Remove(top) // fsnotify may have removed it
	if id := w.dirs[top]; w.paths[id] == top {
		delete(w.paths, id)
	}
	delete(w.dirs, top)
	delete(w.subdirs, top)
	delete(w.subdirs[filepath.Dir(top)], top)
}

// add watches top and its subdirectories breadth first, until a limit is reached. Each directory is watched before it
// is listed so that no new file is missed. The caller must hold mu.
func (w *watcher) add(top string) {
	for queue := []string{top}; len(queue) > 0; queue = queue[1:] {
		dir := queue[0]
		if len(w.dirs) >= w.maxDirs {
			w.limited = true
			return
		}
		err := w.watchOne(dir)

		// With this error, inotify reports that the user has no watches left.
		if errors.Is(err, syscall.ENOSPC) {
			w.limited = true
			return
		}
		if errors.Is(err, syscall.ENAMETOOLONG) {
			w.tooDeep = true
			continue
		}
		if err != nil {
			// Log only the errors that the backup will not report itself.
			backupReports := errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) ||
				errors.Is(err, os.ErrPermission)
			if !backupReports && !errors.Is(err, errSecondPath) {
				w.folder.daemon.log.Warn("watching", zap.String("folder", w.folder.config.Name), zap.Error(err))
			}
			continue
		}
		if w.onlyFile == "" {
			queue = w.appendSubdirs(dir, queue)
		}
	}
}

// errSecondPath means that a directory is watched under another path, because it is mounted twice.
var errSecondPath = errors.New("the directory has two paths")

// watchOne watches one directory. The caller must hold mu.
func (w *watcher) watchOne(dir string) error {
	id, err := w.identify(dir)
	if err != nil {
		return err
	}

	// A directory has only one watch. If it has just moved, the event for its old path would remove this watch.
	if old, watched := w.paths[id]; watched && old != dir {
		if there, err := w.identify(old); err == nil && there == id {
			return errSecondPath
		}
		w.unwatchTree(old)
	}

	// Another directory had this path before.
	if old, watched := w.dirs[dir]; watched && old != id {
		w.unwatchTree(dir)
	}

	add := w.fs.Add
	if w.watchDir != nil {
		add = w.watchDir
	}
	if err := add(dir); err != nil {
		return err
	}
	w.dirs[dir] = id
	w.paths[id] = dir

	if dir != w.root {
		parent := filepath.Dir(dir)
		if w.subdirs[parent] == nil {
			w.subdirs[parent] = make(map[string]bool)
		}
		w.subdirs[parent][dir] = true
	}
	return nil
}

// identify returns the inode of a directory. Only the root may be a symlink.
func (w *watcher) identify(dir string) (inode, error) {
	stat := os.Lstat
	if dir == w.root {
		stat = os.Stat
	}
	info, err := stat(dir)
	if err != nil {
		return inode{}, err
	}
	if !info.IsDir() {
		return inode{}, syscall.ENOTDIR
	}
	return inodeOf(info), nil
}

// isZFSControl reports whether dir is the ZFS control directory, where a walk would mount every snapshot.
func isZFSControl(dir string) bool {
	if filepath.Base(dir) != osfs.ZFSControl {
		return false
	}

	d, err := osfs.Open(dir)
	if err != nil {
		return false
	}
	defer d.Close()
	names, err := d.Names()
	return err == nil && osfs.IsZFSControl(osfs.ZFSControl, names)
}

// appendSubdirs appends to queue the directories in dir that need a watch. It skips network disks, excluded
// directories, snapshots of file systems, and other file systems if the backup skips them.
func (w *watcher) appendSubdirs(dir string, queue []string) []string {
	f, err := os.Open(dir)
	if err != nil {
		return queue
	}
	defer f.Close()
	self, err := f.Stat()
	if err != nil {
		return queue
	}

	for {
		entries, err := f.ReadDir(1024)
		for _, e := range entries {
			full := filepath.Join(dir, e.Name())
			rel, ok := below(w.root, full)
			if !e.IsDir() || !ok || w.shares[full] || w.folder.ignore.Match(rel, true) || isZFSControl(full) {
				continue
			}

			info, err := lstatChild(full)
			if err != nil {
				continue
			}
			leavesFileSystem := w.folder.config.Input.OneFileSystem && device(info) != w.device
			isMountPoint := device(info) != device(self)
			if leavesFileSystem || (isMountPoint && osfs.HoldsSnapshots(full, device(info))) {
				continue
			}
			queue = append(queue, full)
		}
		if err != nil { // io.EOF, or the directory is gone
			if !errors.Is(err, io.EOF) {
				w.folder.daemon.log.Debug("listing", zap.Error(err))
			}
			return queue
		}
	}
}

// below returns path relative to dir. ok is false if path is not inside dir.
func below(dir, path string) (rel string, ok bool) {
	rel, ok = subpath.Rel(dir, path)
	return rel, ok && rel != "."
}
