package scan

import (
	"context"
	"errors"
	"maps"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"coffer/backup/osfs"

	"go.uber.org/zap"
)

// A system call on an offline network file system may hang forever and cannot be canceled. After a few minutes, [Run]
// abandons the blocked goroutine and restarts without that folder, reusing the files it has already stored.

const (
	callTimeout     = 5 * time.Minute  // how long a system call may take
	stopTimeout     = 10 * time.Second // how long a run that was stopped may wait for a system call
	maxUnresponsive = 10               // number of attempts that Run makes
)

var (
	errUnresponsive = errors.New("is not responding")
	errRestart      = errors.New("too many folders are not responding") // users see it after the last attempt
)

// unresponsive holds the unresponsive paths on which abandoned goroutines are still blocked. Each of those ties up a
// thread, so no further calls are made on these paths.
var unresponsive = struct {
	sync.Mutex
	paths map[string]int // number of goroutines
}{paths: make(map[string]int)}

// markUnresponsive marks path as unresponsive until the given channel is closed, which signals that the hung system
// call has returned.
func markUnresponsive(path string, returned <-chan struct{}) {
	count := func(more int) {
		unresponsive.Lock()
		defer unresponsive.Unlock()
		unresponsive.paths[path] += more
		if unresponsive.paths[path] == 0 {
			delete(unresponsive.paths, path)
		}
	}

	count(1)
	go func() {
		<-returned
		count(-1)
	}()
}

func unresponsivePaths() map[string]int {
	unresponsive.Lock()
	defer unresponsive.Unlock()
	return maps.Clone(unresponsive.paths)
}

// testHookWatchdog lets tests expire the timer of a call that they block. It is atomic because abandoned goroutines
// may still read it.
var testHookWatchdog atomic.Pointer[func(path func() string, timer *time.Timer)]

// startWatchdog calls expired after callTimeout, unless the returned timer is stopped.
func startWatchdog(path func() string, expired func()) *time.Timer {
	timer := time.AfterFunc(callTimeout, expired)
	if hook := testHookWatchdog.Load(); hook != nil {
		(*hook)(path, timer)
	}
	return timer
}

// withTimeout runs fn, a file system call on path, and returns errUnresponsive if it takes too long. It also stops
// waiting when ctx is done.
func withTimeout[T any](ctx context.Context, path string, fn func() (T, error)) (T, error) {
	var none T
	if unresponsivePaths()[path] > 0 {
		return none, errUnresponsive
	}

	expired := make(chan struct{})
	timer := startWatchdog(func() string { return path }, func() { close(expired) })
	defer timer.Stop()

	var value T
	var err error
	returned := make(chan struct{})
	go func() {
		value, err = fn()
		close(returned)
	}()

	select {
	case <-returned:
		return value, err
	case <-ctx.Done():
		return none, context.Cause(ctx)
	case <-expired:
		markUnresponsive(path, returned)
		return none, errUnresponsive
	}
}

// hungCall is a call that has not returned in time.
type hungCall struct {
	path     string
	returned chan struct{}
}

// withWatchdog runs the file system call fn and detects whether it hangs. On a timeout, [run.wait] abandons the scan,
// but withWatchdog still blocks until fn returns. The path callback names the file being accessed. Sources other than
// file systems have their own timeouts and are not watched.
func (r *run) withWatchdog(path func() string, fn func()) {
	if r.options.Files != nil {
		fn()
		return
	}

	returned := make(chan struct{})
	timer := startWatchdog(path, func() {
		select {
		case r.hung <- hungCall{path(), returned}:
		default:
			// Another call was reported first, and may be the cause.
		}
	})

	fn()
	timer.Stop()
	close(returned)
}

// wait blocks until the run has ended, then returns nil, nil. If an operation on the source hangs, wait instead
// returns an error and a Result with the data stored so far.
func (r *run) wait(ended <-chan struct{}) (*Result, error) {
	select {
	case <-ended:
		return nil, nil
	case c := <-r.hung:
		return r.abandon(c)
	case <-r.ctx.Done():
	}

	// The run has failed or was stopped. It waits only briefly for the calls that are under way.
	select {
	case <-ended:
		return nil, nil
	case <-time.After(stopTimeout):
		return &Result{run: r}, context.Cause(r.ctx)
	}
}

// abandon ends a run that is stuck in call c and marks the affected folder as unresponsive. It returns errRestart
// and, if possible, a result with what the run has stored so far.
func (r *run) abandon(c hungCall) (*Result, error) {
	folder := r.mountOf(c.path)
	r.options.Log.Warn("a folder is not responding; continuing without it", zap.String("folder", folder))
	markUnresponsive(folder, c.returned)

	res, err := r.partialResult()
	if err != nil {
		res = &Result{run: r}
	}
	r.writer.Fail(errRestart)
	return res, errRestart
}

// mountOf returns the mount point of the file system that contains p. If nothing is mounted between the source and p,
// it returns p.
func (r *run) mountOf(p string) string {
	r.mu.Lock()
	defer r.mu.Unlock()

	// Find the directory of p, and go up until the device changes.
	for d := range r.unfinished {
		if d.path != path.Dir(p) {
			continue
		}
		for ; d.parent != nil; d = d.parent {
			if d.dev != d.parent.dev {
				return d.path
			}
		}
		break
	}
	return p
}

// IsFile reports whether a path is a file, or a symlink to one.
func IsFile(ctx context.Context, path string) bool {
	dir, err := withTimeout(ctx, path, func() (bool, error) { return osfs.IsDir(path) })
	return err == nil && !dir
}
