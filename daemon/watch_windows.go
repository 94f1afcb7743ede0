package daemon

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"unsafe"

	"go.uber.org/zap"
	"golang.org/x/sys/windows"
)

// watcher watches a whole folder through one handle. fsnotify would open each directory, and Windows does not let users
// rename the parents of open directories.
type watcher struct {
	folder *folder

	mu    sync.Mutex
	stop  func() // ends the current watch
	ended bool   // run has returned
}

func newWatcher(f *folder) *watcher { return &watcher{folder: f, stop: func() {}} }

// sync restarts the watch before each scan, because the path may now refer to a different directory. Once it returns,
// Windows is recording all changes.
func (w *watcher) sync() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended {
		return
	}

	// defer evaluates w.stop now, so the old watch is stopped only after the new one has started and no change is
	// missed.
	defer w.stop()
	w.stop = func() {}

	t, err := watchTree(w.folder.config.Path)
	st := WatchStatus{Mode: "watching", Directories: 1}
	if err != nil {
		st = WatchStatus{Mode: "failed", Error: err.Error()}
	} else {
		var reading sync.WaitGroup
		reading.Go(func() { w.read(t) })
		w.stop = func() {
			t.cancel()
			reading.Wait()
			t.close()
		}
	}

	w.folder.mu.Lock()
	w.folder.watch = st
	w.folder.mu.Unlock()
}

// checkMounts does nothing, because Windows reports a new mount point as a change of its directory.
func (*watcher) checkMounts() {}

// run ends the watch when ctx is done.
func (w *watcher) run(ctx context.Context) {
	<-ctx.Done()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ended = true
	w.stop()
}

// read handles the changes in t until the watch ends.
func (w *watcher) read(t *treeWatch) {
	for {
		var n uint32
		err := windows.GetOverlappedResult(t.dir, &t.request, &n, true)

		// Windows signals a buffer overflow in either of these two ways.
		overflowed := errors.Is(err, windows.ERROR_NOTIFY_ENUM_DIR) || (err == nil && n == 0)
		if overflowed {
			w.folder.overflowed()
			err, n = nil, 0
		}

		// The buffer holds a linked list of entries, terminated by an offset of 0. Names are UTF-16, with lengths in
		// bytes.
		for at := uint32(0); err == nil && at < n; {
			e := (*windows.FileNotifyInformation)(unsafe.Add(unsafe.Pointer(&t.buffer), at))
			w.handle(t, windows.UTF16ToString(unsafe.Slice(&e.FileName, e.FileNameLength/2)), e.Action)
			at += cmp.Or(e.NextEntryOffset, n)
		}
		if err == nil {
			err = t.ask()
		}
		if err == nil {
			continue
		}

		if !errors.Is(err, windows.ERROR_OPERATION_ABORTED) {
			w.folder.daemon.log.Warn("watching", zap.String("folder", w.folder.config.Name), zap.Error(err))
			w.folder.changed(unknownPath, written) // the scan starts another watch
		}
		return
	}
}

// shortName matches paths that may contain an 8.3 name, such as LETTER~1.DOC. A backup knows only the long names.
var shortName = regexp.MustCompile(`(^|\\)[^a-z\\~]{1,6}~\d+(\.[^a-z\\.]{1,3})?($|\\)`)

// handle tells the jobs about a change. name is relative to the root of t.
func (w *watcher) handle(t *treeWatch, name string, action uint32) {
	if t.onlyFile != "" {
		if strings.EqualFold(name, t.onlyFile) {
			w.folder.changed(w.folder.config.Path, written)
		}
		return
	}

	full := filepath.Join(t.root, name)
	info, err := os.Lstat(full)
	dir := err == nil && info.IsDir()
	if w.folder.ignore.Excludes(filepath.ToSlash(name), dir) {
		return
	}
	w.folder.daemon.metrics.events.Inc()

	switch {
	case shortName.MatchString(name):
		w.folder.changed(unknownPath, written)
	case dir && action == windows.FILE_ACTION_MODIFIED: // a file in it has its own event, or is excluded
	case dir:
		w.folder.changed(full, directory)
	case action == windows.FILE_ACTION_ADDED, action == windows.FILE_ACTION_RENAMED_NEW_NAME:
		w.folder.changed(full, created)
	case action == windows.FILE_ACTION_MODIFIED:
		w.folder.changed(full, written)
	default:
		w.folder.changed(full, removed)
	}
}

// treeWatch is a request for the changes below a directory. Windows writes to request and buffer until it is complete.
type treeWatch struct {
	root     string // path of the folder, or of its parent if it is a file
	onlyFile string // name of that file
	dir      windows.Handle
	request  windows.Overlapped
	buffer   [16 << 10]uint32 // aligned; network disks accept at most 64 KiB

	mu        sync.Mutex
	cancelled bool
}

// watchTree opens the folder or file at path, and asks Windows to record its changes. [watcher.read] receives them.
func watchTree(path string) (*treeWatch, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}

	t := &treeWatch{root: path}
	if !info.IsDir() {
		t.root, t.onlyFile = filepath.Split(path)
	}
	name, err := windows.UTF16PtrFromString(t.root)
	if err != nil {
		return nil, err
	}

	const share = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	t.dir, err = windows.CreateFile(name, windows.FILE_LIST_DIRECTORY, share, nil, windows.OPEN_EXISTING,
		windows.FILE_FLAG_BACKUP_SEMANTICS|windows.FILE_FLAG_OVERLAPPED, 0)
	if err != nil {
		return nil, err
	}

	t.request.HEvent, err = windows.CreateEvent(nil, 1, 0, nil)
	if err == nil {
		err = t.ask()
	}
	if err != nil {
		t.close()
		return nil, err
	}
	return t, nil
}

// ask requests the next batch of changes. Windows buffers those that occur between requests.
func (t *treeWatch) ask() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.cancelled {
		return windows.ERROR_OPERATION_ABORTED
	}

	const what = windows.FILE_NOTIFY_CHANGE_FILE_NAME | windows.FILE_NOTIFY_CHANGE_DIR_NAME |
		windows.FILE_NOTIFY_CHANGE_SIZE | windows.FILE_NOTIFY_CHANGE_LAST_WRITE
	buffer := (*byte)(unsafe.Pointer(&t.buffer))
	recursive := t.onlyFile == ""
	return windows.ReadDirectoryChanges(t.dir, buffer, uint32(unsafe.Sizeof(t.buffer)), recursive, what, nil,
		&t.request, 0)
}

// cancel ends the current request and all later ones with ERROR_OPERATION_ABORTED.
func (t *treeWatch) cancel() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cancelled = true
	_ = windows.CancelIoEx(t.dir, &t.request) // it may be complete
}

func (t *treeWatch) close() {
	windows.CloseHandle(t.request.HEvent)
	windows.CloseHandle(t.dir)
}
