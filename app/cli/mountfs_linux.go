package cli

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

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"coffer/backup/report"
	"coffer/backup/snapshot"
)

// reporter prints the details of an error, since programs that read the mount see only EIO.
type reporter func(error)

// errno converts err to an errno for FUSE. Cancellation becomes EINTR; any other error is printed and becomes EIO.
func (report reporter) errno(err error) syscall.Errno {
	if errors.Is(err, context.Canceled) {
		return syscall.EINTR
	}
	report(err)
	return syscall.EIO
}

// latestName is a link to the newest backup in a folder.
const latestName = "latest"

// folderNode is a synthetic directory: either the mount root or the directory holding one source's snapshots.
type folderNode struct{ fs.Inode }

func (n *folderNode) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode = syscall.S_IFDIR | 0o755
	out.Nlink = 2
	return 0
}

// addBackup shows the snapshot s in the mount as the directory SOURCE/TIME. If the boolean is true, it also points the
// symlinks "latest" and "SOURCE/latest" at that directory.
func (n *folderNode) addBackup(ctx context.Context, s *snapshot.Snapshot, top *entryNode, latest bool) {
	put := func(in *fs.Inode, name string, node fs.InodeEmbedder, mode uint32) {
		in.AddChild(name, in.NewPersistentInode(ctx, node, fs.StableAttr{Mode: mode}), true)
	}

	// The source must become one valid file name, which differs from the name of the link.
	source := strings.NewReplacer("/", "_", "\x00", "_").Replace(s.Source)
	at := s.Time.Local().Format("2006-01-02T15.04.05")
	if source == "" || source == "." || source == ".." || source == latestName {
		source += "_"
	}

	if n.GetChild(source) == nil {
		put(&n.Inode, source, new(folderNode), syscall.S_IFDIR)
	}
	folder := n.GetChild(source)

	// Two snapshots may have been made in the same second.
	if folder.GetChild(at) != nil {
		at += "-" + s.ID[:8]
	}
	put(folder, at, top, syscall.S_IFDIR)
	if !latest {
		return
	}

	for in, to := range map[*fs.Inode]string{folder: at, &n.Inode: source + "/" + at} {
		link := &fs.MemSymlink{Attr: fuse.Attr{Mode: 0o777, Nlink: 1, Size: uint64(len(to))}, Data: []byte(to)}
		put(in, latestName, link, syscall.S_IFLNK)
	}
}

// entryNode is an entry of a snapshot, or its top directory.
type entryNode struct {
	fs.Inode
	report   reporter
	note     func(format string, args ...any)
	warned   sync.Once
	child    *snapshot.Handle
	snapshot string
}

var entryTypes = map[string]uint32{
	"file":     syscall.S_IFREG,
	"dir":      syscall.S_IFDIR,
	"symlink":  syscall.S_IFLNK,
	"fifo":     syscall.S_IFIFO,
	"chardev":  syscall.S_IFCHR,
	"blockdev": syscall.S_IFBLK,
}

// add creates the inode of n below parent, and fills out with its attributes. An entry gets the same inode number each
// time, and hard links share one.
func (n *entryNode) add(ctx context.Context, parent *fs.Inode, out *fuse.EntryOut) *fs.Inode {
	n.attr(&out.Attr)
	stable := fs.StableAttr{
		Mode: entryTypes[n.child.Type],
		Ino:  inodeNumber(n.snapshot, parent.StableAttr().Ino, n.child.Name),
	}
	if n.child.Links {
		// Hard links share a device and an inode. Size and time count, too, because the content may differ for one
		// inode.
		stable.Ino = inodeNumber(n.snapshot, n.child.Device,
			fmt.Sprint(n.child.Inode, n.child.Size, n.child.ModTime.UnixNano()))
	}
	return parent.NewInode(ctx, n, stable)
}

// inodeNumber hashes its arguments to an inode number. The top bit is cleared, and bit 1 is set so that the result is
// never 0 or 1 (the mount root).
func inodeNumber(snapshot string, parent uint64, name string) uint64 {
	h := fnv.New64a()
	fmt.Fprintf(h, "%s %d %s", snapshot, parent, name)
	return h.Sum64()>>1 | 2
}

// attr fills out with the attributes that stat shows for n.
func (n *entryNode) attr(out *fuse.Attr) {
	e := &n.child.Entry
	out.Mode = entryTypes[e.Type] | e.Mode
	out.Owner = fuse.Owner{Uid: e.UID, Gid: e.GID}
	out.SetTimes(&e.ModTime, &e.ModTime, &e.ModTime)
	out.Blksize = 128 << 10
	out.Nlink = 1
	if e.Links || e.Dir() {
		// The backup does not contain the exact number.
		out.Nlink = 2
	}

	switch e.Type {
	case "file":
		out.Size = uint64(e.Size)

		// stat counts blocks of 512 bytes.
		out.Blocks = uint64(n.child.DataSize()+511) / 512
	case "symlink":
		out.Size = uint64(len(e.Target))
	case "chardev", "blockdev":
		// Linux encodes a device in 32 bits: the low byte of the minor number, the major number, and the rest of the
		// minor.
		out.Rdev = e.Minor&0xff | e.Major<<8 | e.Minor&^0xff<<12
	}
}

func (n *entryNode) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	n.attr(&out.Attr)
	return 0
}

// Access checks a file access request. It denies only writing, and executing a file that has no execute bit. It
// ignores the stored owners and read permissions, because the user who mounted the backups has the key anyway, and
// the owners may not exist on this machine. The kernel keeps other users out.
func (n *entryNode) Access(_ context.Context, mask uint32) syscall.Errno {
	switch {
	case mask&unix.W_OK != 0:
		return syscall.EROFS
	case mask&unix.X_OK != 0 && n.child.Type == "file" && n.child.Mode&0o111 == 0:
		return syscall.EACCES
	}
	return 0
}

func (n *entryNode) Readlink(context.Context) ([]byte, syscall.Errno) {
	return []byte(n.child.Target), 0
}

func (n *entryNode) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	e, err := n.child.Child(ctx, name)
	if errors.Is(err, report.ErrNotExist) {
		return nil, syscall.ENOENT
	}
	if err != nil {
		return nil, n.report.errno(err)
	}
	child := &entryNode{report: n.report, note: n.note, child: e, snapshot: n.snapshot}
	return child.add(ctx, &n.Inode, out), 0
}

func (n *entryNode) Readdir(ctx context.Context) (fs.DirStream, syscall.Errno) {
	all, err := n.child.Children(ctx)
	if err != nil {
		return nil, n.report.errno(err)
	}
	list := make([]fuse.DirEntry, len(all))
	for i, e := range all {
		list[i] = fuse.DirEntry{Name: e.Name, Mode: entryTypes[e.Type]}
	}
	return fs.NewListDirStream(list), 0
}

func (n *entryNode) Getxattr(_ context.Context, name string, dest []byte) (uint32, syscall.Errno) {
	v, ok := n.child.Xattrs[name]
	if !ok {
		return 0, syscall.Errno(fuse.ENOATTR)
	}
	return fill(dest, v)
}

func (n *entryNode) Listxattr(_ context.Context, dest []byte) (uint32, syscall.Errno) {
	var all []byte
	for _, name := range slices.Sorted(maps.Keys(n.child.Xattrs)) {
		all = append(append(all, name...), 0)
	}
	return fill(dest, all)
}

// fill answers a request for extended attributes: it copies v to dest, and returns the length of v. If dest is too
// small, it also returns ERANGE, and the caller can try again with that length.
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
	f, err := n.child.Open(ctx)
	if err != nil {
		return nil, 0, n.report.errno(err)
	}
	if n.child.Changed {
		n.warned.Do(func() { n.note("! %s", report.UnstableNotes(n.Path(nil))[0].Text) })
	}

	// A snapshot never changes.
	return &fileHandle{n.report, f}, fuse.FOPEN_KEEP_CACHE, 0
}

// fileHandle is an open file.
type fileHandle struct {
	report reporter
	file   *snapshot.File
}

func (h *fileHandle) Read(ctx context.Context, dest []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	n, err := h.file.ReadAt(ctx, dest, off)
	// The error of a broken connection may wrap io.EOF.
	if err != nil && err != io.EOF {
		return nil, h.report.errno(err)
	}
	return fuse.ReadResultData(dest[:n]), 0
}
