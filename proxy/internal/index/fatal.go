package index

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// After a failed write to its log or manifest, Pebble's memory and the disk may differ, and it can neither continue nor be
// closed. The process therefore ends, which loses nothing that was acknowledged, just as a crash does not.

// exiting makes sure that only the first of several failed writes is reported. It is never unlocked.
var exiting sync.Mutex

// exit ends the process with one line that names the index's directory.
func exit(dir, reason string) {
	exiting.Lock()
	fmt.Fprintf(os.Stderr, "cofferd: error: the S3 gateway cannot write its index, so check the disk with %s: %s\n", dir, reason)
	os.Exit(1)
}

// quietLogger is Pebble's logger. It drops all messages except the fatal one, because Pebble also returns its errors.
type quietLogger struct{ dir string }

func (quietLogger) Infof(string, ...any)  {}
func (quietLogger) Errorf(string, ...any) {}

func (l quietLogger) Fatalf(format string, args ...any) { exit(l.dir, fmt.Sprintf(format, args...)) }

// exitingFS ends the process if the log cannot be written. Pebble must not see that error, because it would panic while
// it changes locks, which no caller can recover from.
type exitingFS struct {
	vfs.FS
	dir    string
	isOpen atomic.Bool // until then, Pebble returns its errors
}

// check returns err if the database is still being opened, and otherwise ends the process unless err is nil.
func (fs *exitingFS) check(err error) error {
	if err != nil && fs.isOpen.Load() {
		exit(fs.dir, err.Error())
	}
	return err
}

// watch wraps the result of opening a log, or the directory that Pebble syncs after creating one.
func (fs *exitingFS) watch(f vfs.File, err error) (vfs.File, error) {
	if err := fs.check(err); err != nil {
		return nil, err
	}
	return exitingFile{f, fs}, nil
}

func (fs *exitingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if filepath.Ext(name) != ".log" {
		return fs.FS.Create(name, category)
	}
	return fs.watch(fs.FS.Create(name, category))
}

func (fs *exitingFS) ReuseForWrite(oldName, newName string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.watch(fs.FS.ReuseForWrite(oldName, newName, category))
}

func (fs *exitingFS) OpenDir(name string) (vfs.File, error) { return fs.watch(fs.FS.OpenDir(name)) }

func (fs *exitingFS) Unwrap() vfs.FS { return fs.FS }

// exitingFile is a file that [exitingFS] watches.
type exitingFile struct {
	vfs.File
	fs *exitingFS
}

func (f exitingFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	return n, f.fs.check(err)
}

func (f exitingFile) Sync() error     { return f.fs.check(f.File.Sync()) }
func (f exitingFile) SyncData() error { return f.fs.check(f.File.SyncData()) }

func (f exitingFile) SyncTo(length int64) (fullSync bool, err error) {
	fullSync, err = f.File.SyncTo(length)
	return fullSync, f.fs.check(err)
}
