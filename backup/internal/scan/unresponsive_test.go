//go:build linux

package scan

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"go.uber.org/zap"

	"coffer/backup/report"
	"coffer/test/need"
	"coffer/test/testuser"
)

// hangingFS is a mounted file system that stops answering. It contains the files "one" and "two".
type hangingFS struct {
	fs.Inode
	disk *disk
}

// disk says which calls of a hangingFS hang until it is awake.
type disk struct {
	hangs  atomic.Value // "list", "open", "read", "stat" or ""
	awake  chan struct{}
	dir    string
	onHang atomic.Value // a func(path string), called before a call blocks
}

func (d *disk) call(kind, name string) {
	if d.hangs.Load() == kind {
		d.onHang.Load().(func(string))(filepath.Join(d.dir, name))
		<-d.awake
	}
}

// controlWatchdogs returns a function that times out the calls in progress on a path. A short timeout would also hit
// healthy calls on a busy machine, and the clock of synctest stands still during a system call.
func controlWatchdogs(t *testing.T) (expire func(path string)) {
	var mu sync.Mutex
	paths := make(map[*time.Timer]func() string)
	testHookWatchdog.Store(new(func(path func() string, timer *time.Timer) {
		mu.Lock()
		defer mu.Unlock()
		paths[timer] = path
	}))
	t.Cleanup(func() { testHookWatchdog.Store(nil) })

	return func(blocked string) {
		mu.Lock()
		defer mu.Unlock()
		for timer, path := range paths {
			if path() == blocked && timer.Stop() {
				timer.Reset(0)
			}
		}
	}
}

func (f *hangingFS) OnAdd(ctx context.Context) {
	for _, name := range []string{"one", "two"} {
		f.AddChild(name, f.NewPersistentInode(ctx, &hangingFile{disk: f.disk, name: name}, fs.StableAttr{Mode: syscall.S_IFREG}), false)
	}
}

func (f *hangingFS) Readdir(context.Context) (fs.DirStream, syscall.Errno) {
	f.disk.call("list", "")
	return fs.NewListDirStream([]fuse.DirEntry{{Name: "one", Mode: syscall.S_IFREG}, {Name: "two", Mode: syscall.S_IFREG}}), 0
}

func (f *hangingFS) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	f.disk.call("stat", "")
	out.Mode = 0o755
	return 0
}

type hangingFile struct {
	fs.Inode
	disk *disk
	name string
}

func (f *hangingFile) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode = 0o644
	out.Size = uint64(len(f.name))
	out.Mtime = 1
	if kind := f.disk.hangs.Load(); kind == "open" || kind == "read" {
		out.Mtime = 2 // so that the scan reads the file
	}
	return 0
}

func (f *hangingFile) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	f.disk.call("open", f.name)
	return nil, fuse.FOPEN_DIRECT_IO, 0
}

func (f *hangingFile) Read(_ context.Context, _ fs.FileHandle, _ []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	f.disk.call("read", f.name)
	return fuse.ReadResultData([]byte(f.name)[min(int(off), len(f.name)):]), 0
}

func (f *fixture) mount(name string) *disk {
	f.Helper()
	need.FUSE(f.T)
	dir := filepath.Join(f.src, name)
	must(f.T, os.Mkdir(dir, 0o755))
	d := &disk{awake: make(chan struct{}), dir: dir}
	d.onHang.Store(controlWatchdogs(f.T))
	d.hangs.Store("")
	none := time.Duration(0)
	o := &fs.Options{DirectMount: os.Geteuid() == 0, EntryTimeout: &none, AttrTimeout: &none}
	server, err := fuse.NewServer(fs.NewNodeFS(&hangingFS{disk: d}, o), dir, &o.MountOptions)
	must(f.T, err)
	go server.Serve()
	must(f.T, server.WaitMount())
	f.Cleanup(func() { testuser.Retry(f.T, "the end of the abandoned calls", server.Unmount) })
	return d
}

// If a mounted disk stops answering, its files stay as they were, and all others are saved. When the
// disk answers again, the next run saves it.
func TestUnresponsiveDisk(t *testing.T) {
	for _, call := range []string{"list", "open", "read", "stat"} {
		t.Run(call, func(t *testing.T) {
			f := newFixture(t)
			f.write("a/file", "a")
			f.write("z/file", "z")
			d := f.mount("nas")
			all := map[string]string{"a": "/", "a/file": "a", "nas": "/", "nas/one": "one", "nas/two": "two", "z": "/", "z/file": "z"}
			f.want(f.scan(), all)

			d.hangs.Store(call)
			f.write("z/file", "new")
			f.write("z/other", "new")
			all["z/file"], all["z/other"] = "new", "new"
			for range 2 { // the second run must not wait
				r := f.scan()
				f.want(r, all)
				if !r.Partial || !slices.ContainsFunc(r.Report.Failed, func(e report.FileError) bool {
					return e.Path == filepath.Join(f.src, "nas") && strings.Contains(e.Err, "is not responding")
				}) {
					t.Errorf("partial %t, failed %v", r.Partial, r.Report.Failed)
				}
			}

			d.hangs.Store("")
			close(d.awake)
			for len(unresponsivePaths()) > 0 {
				time.Sleep(time.Millisecond)
			}
			if r := f.scan(); r.Partial {
				t.Errorf("files still fail after the disk answers again: %v", r.Report.Failed)
			}
		})
	}
}

// If the whole source does not answer, the run fails.
func TestUnresponsiveSource(t *testing.T) {
	f := newFixture(t)
	d := f.mount("nas")
	f.src = filepath.Join(f.src, "nas")
	d.hangs.Store("stat")
	defer close(d.awake)
	if _, err := f.try(); err == nil || !strings.Contains(err.Error(), f.src+": is not responding") {
		t.Errorf("got %v", err)
	}
}

// A run that is stopped does not wait for a source that does not answer.
func TestStopUnresponsiveSource(t *testing.T) {
	f := newFixture(t)
	d := f.mount("nas")
	d.hangs.Store("stat")
	defer close(d.awake)
	ctx, cancel := context.WithCancel(t.Context())
	d.onHang.Store(func(string) { cancel() })
	if _, err := Run(ctx, f.st, Options{Path: filepath.Join(f.src, "nas"), Log: zap.NewNop()}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
