package testdisk

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"coffer/test/need"
)

// Disk is a mounted FUSE file system that passes through to a folder.
type Disk struct {
	Dir string // the mount point

	t       testing.TB
	backing string

	mu        sync.Mutex
	bad       map[uint64][]int64 // offsets, by inode
	badInodes []string           // paths
	failures  int
	pullAfter int // reads until the cable is pulled; negative: never
}

// Mount mounts the folder backing until the test ends.
func Mount(t testing.TB, backing string) *Disk {
	t.Helper()
	need.FUSE(t)
	d := &Disk{Dir: t.TempDir(), t: t, backing: backing, bad: make(map[uint64][]int64), pullAfter: -1}

	loopback, err := fs.NewLoopbackRoot(backing)
	if err != nil {
		t.Fatal(err)
	}
	root := &node{LoopbackNode: loopback.(*fs.LoopbackNode), disk: d}
	server, err := fs.Mount(d.Dir, root, &fs.Options{DirectMount: true})
	if err != nil {
		t.Fatal(err)
	}

	// A lazy unmount also works while a server that the test has started still has files open.
	t.Cleanup(func() {
		if syscall.Unmount(d.Dir, syscall.MNT_DETACH) == nil {
			return
		}
		if err := server.Unmount(); err != nil {
			t.Error(err)
		}
	})
	return d
}

// Break makes each read fail that includes the byte at off of a file, whose path is relative to the disk. As on a real
// disk, a new file with the same name is not affected.
func (d *Disk) Break(path string, off int64) {
	d.t.Helper()

	// The open file keeps its inode number from being reused.
	file, err := os.Open(filepath.Join(d.backing, path))
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() { file.Close() })

	d.mu.Lock()
	defer d.mu.Unlock()
	d.bad[inode(file)] = append(d.bad[inode(file)], off)
}

// BreakInode makes each access to a file or directory fail, as ext4 does if the checksum of its inode is wrong.
func (d *Disk) BreakInode(path string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.badInodes = append(d.badInodes, path)
}

func (d *Disk) hasBadInode(path string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Contains(d.badInodes, path)
}

// PullAfter makes all reads fail after n more have succeeded. Names and attributes stay available, as they do in the
// kernel's cache after a cable is pulled. A negative n plugs the cable in again.
func (d *Disk) PullAfter(n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.pullAfter = n
}

// Failures returns the number of reads that have failed.
func (d *Disk) Failures() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.failures
}

func (d *Disk) fails(inode uint64, off int64, n int) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	inRange := func(bad int64) bool { return off <= bad && bad < off+int64(n) }
	if d.pullAfter == 0 || slices.ContainsFunc(d.bad[inode], inRange) {
		d.failures++
		return true
	}
	if d.pullAfter > 0 {
		d.pullAfter--
	}
	return false
}

func inode(file *os.File) uint64 {
	var stat syscall.Stat_t
	_ = syscall.Fstat(int(file.Fd()), &stat) // the file is open
	return stat.Ino
}

type node struct {
	*fs.LoopbackNode
	disk *Disk
}

func (n *node) WrapChild(_ context.Context, child fs.InodeEmbedder) fs.InodeEmbedder {
	return &node{LoopbackNode: child.(*fs.LoopbackNode), disk: n.disk}
}

func (n *node) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	if n.disk.hasBadInode(filepath.Join(n.Path(nil), name)) {
		return nil, syscall.EBADMSG
	}
	return n.LoopbackNode.Lookup(ctx, name, out)
}

// Open and Create hide the descriptor of the backing file, with which the kernel would bypass this file system.
func (n *node) Open(ctx context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	h, _, errno := n.LoopbackNode.Open(ctx, flags&^syscall.O_DIRECT)
	if errno != 0 {
		return nil, 0, errno
	}
	return n.disk.wrap(h), 0, 0
}

func (n *node) Create(
	ctx context.Context, name string, flags, mode uint32, out *fuse.EntryOut,
) (*fs.Inode, fs.FileHandle, uint32, syscall.Errno) {
	child, h, _, errno := n.LoopbackNode.Create(ctx, name, flags, mode, out)
	if errno != 0 {
		return nil, nil, 0, errno
	}
	return child, n.disk.wrap(h), 0, 0
}

type loopbackFile interface {
	fs.FileReader
	fs.FileWriter
	fs.FileReleaser
	fs.FileFsyncer
	fs.FileGetattrer
	fs.FileSetattrer
}

type handle struct {
	loopbackFile
	disk *Disk
}

func (d *Disk) wrap(h fs.FileHandle) *handle { return &handle{h.(loopbackFile), d} }

func (h *handle) Read(ctx context.Context, p []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	var attr fuse.AttrOut
	if errno := h.Getattr(ctx, &attr); errno != 0 {
		return nil, errno
	}
	if h.disk.fails(attr.Ino, off, len(p)) {
		return nil, syscall.EIO
	}
	return h.loopbackFile.Read(ctx, p, off)
}
