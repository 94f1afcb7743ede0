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

// A system call on a network disk that is offline may never return, and nothing can cancel it. After some minutes,
// [Run] abandons the goroutine that waits for the call, and begins again without the folder. The new attempt does not
// read files again that are already stored.

// patience is how long a system call may take, as a [time.Duration]. Tests make it shorter. It is atomic, because
// an abandoned call may still read it.
var patience atomic.Int64

func init() { patience.Store(int64(5 * time.Minute)) }

const (
	stopTime  = 10 * time.Second // how long a run that was stopped may wait for a system call
	maxSilent = 10               // number of attempts that Run makes
)

var (
	errSilent  = errors.New("does not answer")
	errRestart = errors.New("too many folders do not answer") // users see it after the last attempt
)

// silent contains paths that did not answer. Abandoned goroutines of this process still wait there, and each occupies a
// thread. So no other goroutine asks for these paths.
var silent = struct {
	sync.Mutex
	paths map[string]int // number of goroutines
}{paths: make(map[string]int)}

// leaveBehind records that path does not answer. When returned is closed, it removes this record.
func leaveBehind(path string, returned <-chan struct{}) {
	count := func(more int) {
		silent.Lock()
		defer silent.Unlock()
		if silent.paths[path] += more; silent.paths[path] == 0 {
			delete(silent.paths, path)
		}
	}
	count(1)
	go func() {
		<-returned
		count(-1)
	}()
}

func silentPaths() map[string]int {
	silent.Lock()
	defer silent.Unlock()
	return maps.Clone(silent.paths)
}

// answer returns the results of fn, which asks the file system for path. If they take too long, the error is errSilent.
// It does not wait after ctx is done.
func answer[T any](ctx context.Context, path string, fn func() (T, error)) (T, error) {
	var none T
	if silentPaths()[path] > 0 {
		return none, errSilent
	}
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
	case <-time.After(time.Duration(patience.Load())):
		leaveBehind(path, returned)
		return none, errSilent
	}
}

// lateCall is a call that has not returned in time.
type lateCall struct {
	path     string
	returned chan struct{}
}

// watch calls fn, which asks the source for a path. If fn takes too long, the run ends. watch has no time limit for
// sources other than the file system, because they limit the time of each request.
func (n *run) watch(path func() string, fn func()) {
	if n.o.Files != nil {
		fn()
		return
	}
	returned := make(chan struct{})
	timer := time.AfterFunc(time.Duration(patience.Load()), func() {
		select {
		case n.late <- lateCall{path(), returned}:
		default: // another call was reported first, and may be the cause
		}
	})
	fn()
	timer.Stop()
	close(returned)
}

// wait returns nil when the run has ended. If a call of the source does not return, wait returns an error, and a Result
// with what is already stored.
func (n *run) wait(ended <-chan struct{}) (*Result, error) {
	select {
	case <-ended:
		return nil, nil
	case c := <-n.late:
		return n.leave(c)
	case <-n.ctx.Done():
	}
	select {
	case <-ended:
		return nil, nil
	case <-time.After(stopTime):
		return &Result{run: n}, context.Cause(n.ctx)
	}
}

func (n *run) leave(c lateCall) (*Result, error) {
	folder := n.mountOf(c.path)
	n.o.Log.Warn("a folder does not answer: the backup goes on without it", zap.String("folder", folder))
	leaveBehind(folder, c.returned)
	r, err := n.draft()
	if err != nil {
		r = &Result{run: n}
	}
	n.w.Fail(errRestart)
	return r, errRestart
}

// mountOf returns the mount point of the file system that contains p. If nothing is mounted between the source and p,
// it returns p.
func (n *run) mountOf(p string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	for d := range n.unfinished {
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
	dir, err := answer(ctx, path, func() (bool, error) { return osfs.IsDir(path) })
	return err == nil && !dir
}
