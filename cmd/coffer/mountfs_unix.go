//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"coffer/backup"
	"coffer/machine"
	"coffer/machine/history"
)

type mountedBackup struct {
	*backup.Snapshot
	repo *backup.Repo
}

// catalog is the list of snapshots in a mount, by source and time.
type catalog struct {
	target *machine.Target
	failed func(error) // reports errors, because programs only see "input/output error"

	mu     sync.Mutex
	read   time.Time
	tree   map[string]map[string]mountedBackup
	newest map[string]string // where the links "latest" point, by source; "" is the top folder
}

// list returns the snapshots of each source, at most catalogTime old.
func (c *catalog) list(ctx context.Context) (map[string]map[string]mountedBackup, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.tree != nil && time.Since(c.read) < catalogTime {
		return c.tree, nil
	}
	h, err := history.All(ctx, c.target, time.Time{})
	if err != nil {
		return nil, err
	}
	if h.Problem != nil {
		c.failed(h.Problem) // show the snapshots that can be read
	}
	c.tree, c.newest, c.read = make(map[string]map[string]mountedBackup), make(map[string]string), time.Now()
	for _, s := range h.Backups {
		source, at := folderName(s.Source), s.Time.Local().Format("2006-01-02T15.04.05")
		if c.tree[source] == nil {
			c.tree[source] = make(map[string]mountedBackup)
		}
		if _, taken := c.tree[source][at]; taken {
			at += "-" + s.ID[:8]
		}
		c.tree[source][at] = mountedBackup{s, h.Repo(s).Repo}
		c.newest[source], c.newest[""] = at, source+"/"+at
	}
	return c.tree, nil
}

// latest returns where the link "latest" in the folder of a source points. "" is the top folder.
func (c *catalog) latest(source string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.newest[source]
}

// errno reports err and returns a similar error for the kernel.
func (c *catalog) errno(err error) syscall.Errno {
	switch {
	case err == nil:
		return 0
	case errors.Is(err, context.Canceled):
		return syscall.EINTR
	}
	c.failed(err)
	return syscall.EIO
}

// folderName converts the name of a source to the name of a folder. It avoids the name "latest".
func folderName(source string) string {
	name := strings.NewReplacer("/", "_", "\x00", "_").Replace(source)
	if name == "" || name == "." || name == ".." || name == latestName {
		return name + "_"
	}
	return name
}

const latestName = "latest"

// folderNode is a folder above the snapshots: the mounted folder, or a folder in it with the snapshots of one source.
type folderNode struct {
	fs.Inode
	c      *catalog
	source string // "" for the mounted folder
}

func folderAttr(out *fuse.Attr) { out.Mode, out.Nlink = syscall.S_IFDIR|0o755, 2 }

func (n *folderNode) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	folderAttr(&out.Attr)
	return 0
}

func (n *folderNode) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	all, err := n.c.list(ctx)
	if err != nil {
		return nil, n.c.errno(err)
	}
	out.SetEntryTimeout(time.Second) // the kernel must ask again soon, because there may be new snapshots
	out.SetAttrTimeout(time.Second)
	if to := n.c.latest(n.source); name == latestName && to != "" {
		return newLink(ctx, &n.Inode, to, out), 0
	}
	if s := all[n.source][name]; s.repo != nil {
		child := &entryNode{c: n.c, e: s.repo.Top(s.Snapshot), snapshot: s.ID}
		return child.add(ctx, &n.Inode, out), 0
	}
	if n.source != "" || all[name] == nil {
		return nil, syscall.ENOENT
	}
	folderAttr(&out.Attr)
	return n.NewInode(ctx, &folderNode{c: n.c, source: name}, fs.StableAttr{Mode: syscall.S_IFDIR, Ino: number("", 1, name)}), 0
}

// Readdir lists the folders, and the link to the latest one.
func (n *folderNode) Readdir(ctx context.Context) (fs.DirStream, syscall.Errno) {
	all, err := n.c.list(ctx)
	if err != nil {
		return nil, n.c.errno(err)
	}
	names := slices.Sorted(maps.Keys(all))
	if n.source != "" {
		names = slices.Sorted(maps.Keys(all[n.source]))
	}
	var list []fuse.DirEntry
	for _, name := range names {
		list = append(list, fuse.DirEntry{Name: name, Mode: syscall.S_IFDIR})
	}
	if len(list) > 0 {
		list = append(list, fuse.DirEntry{Name: latestName, Mode: syscall.S_IFLNK})
	}
	return fs.NewListDirStream(list), 0
}

func newLink(ctx context.Context, in *fs.Inode, to string, out *fuse.EntryOut) *fs.Inode {
	l := &fs.MemSymlink{Attr: fuse.Attr{Mode: 0o777, Nlink: 1}, Data: []byte(to)}
	out.Attr.Mode, out.Attr.Nlink, out.Attr.Size = syscall.S_IFLNK|0o777, 1, uint64(len(to))
	return in.NewInode(ctx, l, fs.StableAttr{Mode: syscall.S_IFLNK, Ino: number("latest", in.StableAttr().Ino, to)})
}

// entryNode is an entry of a snapshot, or its top directory.
type entryNode struct {
	fs.Inode
	c        *catalog
	e        *backup.Child
	snapshot string
}

var entryTypes = map[string]uint32{"file": syscall.S_IFREG, "dir": syscall.S_IFDIR, "symlink": syscall.S_IFLNK, "fifo": syscall.S_IFIFO,
	"chardev": syscall.S_IFCHR, "blockdev": syscall.S_IFBLK}

// add adds n to a directory. The inode number of n never changes, and hard links have the same number.
func (n *entryNode) add(ctx context.Context, parent *fs.Inode, out *fuse.EntryOut) *fs.Inode {
	n.attr(&out.Attr)
	stable := fs.StableAttr{Mode: entryTypes[n.e.Type], Ino: number(n.snapshot, parent.StableAttr().Ino, n.e.Name)}
	if n.e.Links {
		stable.Ino = number(n.snapshot, n.e.Device, fmt.Sprint(n.e.Inode, n.e.Size, n.e.ModTime.UnixNano())) // the content may differ
	}
	return parent.NewInode(ctx, n, stable)
}

// number derives an inode number. It is never 1, the number of the mounted folder.
func number(snapshot string, parent uint64, name string) uint64 {
	h := fnv.New64a()
	fmt.Fprintf(h, "%s %d %s", snapshot, parent, name)
	return h.Sum64()>>1 | 2
}

func (n *entryNode) attr(out *fuse.Attr) {
	e := &n.e.Entry
	out.Mode = entryTypes[e.Type] | e.Mode
	out.Owner = fuse.Owner{Uid: e.UID, Gid: e.GID}
	out.SetTimes(&e.ModTime, &e.ModTime, &e.ModTime)
	out.Nlink, out.Blksize = 1, 128<<10
	if e.Links || e.Dir() {
		out.Nlink = 2 // the backup does not contain the exact number
	}
	switch e.Type {
	case "file":
		out.Size, out.Blocks = uint64(e.Size), uint64(n.e.Stored()+511)/512
	case "symlink":
		out.Size = uint64(len(e.Target))
	case "chardev", "blockdev":
		out.Rdev = e.Minor&0xff | e.Major<<8 | e.Minor&^0xff<<12
	}
}

func (n *entryNode) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	n.attr(&out.Attr)
	return 0
}

// Access allows everything to the user who has mounted the folder, because that user has the key. The
// kernel keeps others out. The owners of the files may not exist on this machine.
func (n *entryNode) Access(_ context.Context, mask uint32) syscall.Errno {
	switch {
	case mask&unix.W_OK != 0:
		return syscall.EROFS
	case mask&unix.X_OK != 0 && n.e.Type == "file" && n.e.Mode&0o111 == 0:
		return syscall.EACCES
	}
	return 0
}

func (n *entryNode) Readlink(context.Context) ([]byte, syscall.Errno) { return []byte(n.e.Target), 0 }

func (n *entryNode) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	e, err := n.e.Child(ctx, name)
	if errors.Is(err, backup.ErrNotExist) {
		return nil, syscall.ENOENT
	}
	if err != nil {
		return nil, n.c.errno(err)
	}
	child := &entryNode{c: n.c, e: e, snapshot: n.snapshot}
	return child.add(ctx, &n.Inode, out), 0
}

func (n *entryNode) Readdir(ctx context.Context) (fs.DirStream, syscall.Errno) {
	all, err := n.e.Children(ctx)
	if err != nil {
		return nil, n.c.errno(err)
	}
	list := make([]fuse.DirEntry, len(all))
	for i, e := range all {
		list[i] = fuse.DirEntry{Name: e.Name, Mode: entryTypes[e.Type]}
	}
	return fs.NewListDirStream(list), 0
}

func (n *entryNode) Getxattr(_ context.Context, name string, dest []byte) (uint32, syscall.Errno) {
	v, ok := n.e.Xattrs[name]
	if !ok {
		return 0, syscall.Errno(fuse.ENOATTR)
	}
	return fill(dest, v)
}

func (n *entryNode) Listxattr(_ context.Context, dest []byte) (uint32, syscall.Errno) {
	var all []byte
	for _, name := range slices.Sorted(maps.Keys(n.e.Xattrs)) {
		all = append(append(all, name...), 0)
	}
	return fill(dest, all)
}

// fill copies v to dest if there is room, and returns its length.
func fill(dest, v []byte) (uint32, syscall.Errno) {
	if len(dest) < len(v) {
		return uint32(len(v)), syscall.ERANGE
	}
	return uint32(copy(dest, v)), 0
}

func (n *entryNode) Open(ctx context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	if flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		return nil, 0, syscall.EROFS
	}
	f, err := n.e.Open(ctx)
	if err != nil {
		return nil, 0, n.c.errno(err)
	}
	return &fileHandle{n.c, f}, fuse.FOPEN_KEEP_CACHE, 0 // a snapshot never changes
}

// fileHandle is an open file.
type fileHandle struct {
	c *catalog
	f *backup.File
}

func (h *fileHandle) Read(ctx context.Context, dest []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	n, err := h.f.ReadAt(ctx, dest, off)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, h.c.errno(err)
	}
	return fuse.ReadResultData(dest[:n]), 0
}

// Lseek finds data and holes.
func (h *fileHandle) Lseek(_ context.Context, off uint64, whence uint32) (uint64, syscall.Errno) {
	size := h.f.Size()
	if off >= uint64(size) {
		return 0, syscall.ENXIO
	}
	end, hole := h.f.Extent(int64(off))
	switch {
	case whence == unix.SEEK_DATA && !hole, whence == unix.SEEK_HOLE && hole:
		return off, 0
	case whence == unix.SEEK_DATA && end == size:
		return 0, syscall.ENXIO // the rest is a hole
	case whence == unix.SEEK_DATA, whence == unix.SEEK_HOLE:
		return uint64(end), 0
	}
	return 0, syscall.EINVAL
}
