// Package osfs is the platform layer of backup and restore. It wraps the system calls that list directories and read
// and write files with their metadata.
//
// All access goes through a [Dir], an open directory whose methods take a single entry name and never follow
// symlinks, so an attacker cannot redirect a restore with one. The path to the root directory is resolved by package
// safepath.
package osfs

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"coffer/backup/tree"
	"coffer/internal/safepath"
)

// UnfinishedMode is the mode of a file that is being written.
const UnfinishedMode = 0o200

// ErrMoved means that a directory was moved or replaced while it was in use.
var ErrMoved = errors.New("the directory was moved or replaced while in use")

// ErrInCloud means that a file was not read, because this would download it.
var ErrInCloud = errors.New("exists only in the cloud")

// InCloud reports whether the content of the file at path exists only in the cloud.
func InCloud(path string) bool {
	e, err := Stat(path)
	return err == nil && e.InCloud
}

// ZFSControl is the name of the directory in which ZFS shows all snapshots of a dataset.
const ZFSControl = ".zfs"

// IsZFSControl reports whether a directory is the special one in which ZFS exposes its snapshots ([ZFSControl]).
// children must be sorted. Only names are checked, because the directory also appears on network shares.
func IsZFSControl(name string, children []string) bool {
	if name != ZFSControl {
		return false
	}
	return slices.Equal(children, []string{"snapshot"}) || slices.Equal(children, []string{"shares", "snapshot"})
}

// LostAndFound is the directory that mkfs creates at the top of a disk, for the fragments that fsck finds.
const LostAndFound = "lost+found"

// IsClosedLostAndFound reports whether e is a [LostAndFound] that only root may open, and the user is not root.
func IsClosedLostAndFound(e *tree.Entry) bool {
	return e.Name == LostAndFound && e.Type == tree.Dir && e.UID == 0 && e.Mode&0o077 == 0 && os.Geteuid() > 0
}

// UnknownID stands for an owner that the kernel does not reveal.
// A restore does not set this owner.
const UnknownID = ^uint32(0)

// Nobody is the conventional ID of a user without any rights. Root gives it the symlinks of an unknown user.
const Nobody = 65534

// AccessACL is the extended attribute that holds a file's ACL on Linux.
const AccessACL = aclPrefix + "access"

const setuidOrSetgid = 0o6000

// Privileged reports whether e is a program that runs with more rights than its caller: it has a setuid or setgid bit,
// or Linux capabilities.
func Privileged(e *tree.Entry) bool {
	return e.Type == tree.File && (e.Mode&setuidOrSetgid != 0 || slices.ContainsFunc(e.Xattrs, isCapability))
}

// EffectiveIDs returns the effective user and group of this process.
func EffectiveIDs() (uid, gid uint32) { return uint32(os.Geteuid()), uint32(os.Getegid()) }

// OwnerError means that the process is not permitted to set a file's owner, or that the file system cannot store it.
type OwnerError struct {
	UID, GID uint32 // that the file has instead
	Err      error
}

func (e *OwnerError) Error() string { return e.Err.Error() }
func (e *OwnerError) Unwrap() error { return e.Err }

// IsDir reports whether a path is a directory, or a link to one.
func IsDir(path string) (bool, error) {
	info, err := os.Stat(path)
	return err == nil && info.IsDir(), err
}

// Stat returns the metadata of the file at path. It resolves the parent directories like [Open], but does not follow
// a symlink in the last element.
func Stat(path string) (e tree.Entry, err error) {
	d, err := Open(filepath.Dir(path))
	if err != nil {
		return e, err
	}
	defer d.Close()

	err = d.Stat(filepath.Base(path), &e)
	return e, err
}

// MissingDirs returns how many directories must be created so that path exists.
func MissingDirs(path string) (n int64) {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		n++
	}
	return n
}

// BrokenLinkError means that a directory cannot be created because its path leads through a dangling symlink.
type BrokenLinkError struct{ Link, Destination string }

func (e *BrokenLinkError) Error() string {
	return fmt.Sprintf("%s is a link to %s, which does not exist", e.Link, e.Destination)
}

// MakeAll creates a directory and its missing parents, and opens it. New directories get mode 0700, because restored
// files may have relied on their original parent's permissions to stay private.
func MakeAll(path string) (*Dir, error) {
	if err := safepath.MkdirAll(path, 0o700); err != nil {
		return nil, explainBrokenLink(err)
	}
	return Open(path)
}

// explainBrokenLink turns the "file exists" error that mkdir returns for a dangling symlink into a helpful one. Other
// errors are returned unchanged.
func explainBrokenLink(mkdirErr error) error {
	failed, ok := errors.AsType[*fs.PathError](mkdirErr)
	if !ok || MissingDirs(failed.Path) == 0 {
		return mkdirErr
	}

	destination, err := os.Readlink(failed.Path)
	if err != nil {
		return mkdirErr
	}
	return &BrokenLinkError{Link: failed.Path, Destination: destination}
}

// AppendFile opens a file for reading and appending, creating it with mode 0600 if necessary.
func AppendFile(path string) (*os.File, error) {
	return safepath.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
}

// OpenFile opens a file for reading.
func OpenFile(path string) (*os.File, error) { return os.Open(path) }

func ReadFile(path string) ([]byte, error) { return os.ReadFile(path) }

func RemoveFile(path string) error { return safepath.Remove(path) }

// ReadSmall reads a regular file up to the given number of bytes.
func (d *Dir) ReadSmall(name string, most int) ([]byte, error) {
	f, err := d.File(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, int64(most)))
}

// ErrNameTooLong means that the file system cannot have a name of this length.
const ErrNameTooLong = syscall.ENAMETOOLONG

// MoveNonAtomic moves an entry of d to the given directory and name. It returns fs.ErrExist if the new name is taken. Unlike
// in [Dir.Move], this check is not atomic, so the caller must choose a name that no other program uses.
func (d *Dir) MoveNonAtomic(name string, to *Dir, as string) error {
	if err := to.Stat(as, new(tree.Entry)); !errors.Is(err, fs.ErrNotExist) {
		return cmp.Or(err, fs.ErrExist)
	}
	return d.Rename(name, to, as)
}

// CacheTag is the name of the file that marks a directory as a cache.
const CacheTag = "CACHEDIR.TAG"

const cacheSignature = "Signature: 8a477f597d28d172789f06886806bc55" // bford.info/cachedir

// IsCacheTag reports whether a file called [CacheTag] marks a cache.
func IsCacheTag(content []byte) bool {
	return bytes.HasPrefix(content, []byte(cacheSignature))
}

// IsTargetFile reports whether name is that of coffer.json, the file that identifies a directory as a backup target.
// It also accepts the name with a trailing "=", which is how package upstream/folder stores it.
func IsTargetFile(name string) bool { return name == "coffer.json" || name == "coffer.json=" }

// IsTarget reports whether content, read from a coffer.json file, contains one of the given backup target IDs.
// Targets are recognised by ID rather than by path, because a disk can be mounted anywhere.
func IsTarget(content []byte, ids []string) bool {
	return slices.ContainsFunc(ids, func(id string) bool { return bytes.Contains(content, []byte(`"`+id+`"`)) })
}

// maxHoles limits how many holes an entry lists, because the entry must fit into a node of package tree.
const maxHoles = 1 << 16

// holes collects the holes of a file. If there are too many, it drops the short ones. They are then
// saved as zeros.
type holes struct {
	list  []tree.Hole
	short int64 // holes shorter than this are dropped
}

func (h *holes) add(off, size int64) {
	if size < h.short {
		return
	}
	h.list = append(h.list, tree.Hole{Off: off, Len: size})

	// Double the limit until few enough holes remain. The longest hole always stays.
	for len(h.list) > maxHoles {
		h.short = max(2*h.short, 64<<10)
		longest := slices.MaxFunc(h.list, func(a, b tree.Hole) int { return cmp.Compare(a.Len, b.Len) })
		h.list = slices.DeleteFunc(h.list, func(x tree.Hole) bool { return x.Len < h.short && x != longest })
	}
}

// UserName returns the name of a user, or "".
func UserName(id uint32) string {
	if u, err := user.LookupId(strconv.FormatUint(uint64(id), 10)); err == nil {
		return u.Username
	}
	return ""
}

// GroupName returns the name of a group, or "".
func GroupName(id uint32) string {
	if g, err := user.LookupGroupId(strconv.FormatUint(uint64(id), 10)); err == nil {
		return g.Name
	}
	return ""
}

// UserID looks up a user's ID by name.
func UserID(name string) (uint32, bool) {
	u, err := user.Lookup(name)
	if err != nil {
		return 0, false
	}
	return parseID(u.Uid)
}

// GroupID looks up a group's ID by name.
func GroupID(name string) (uint32, bool) {
	g, err := user.LookupGroup(name)
	if err != nil {
		return 0, false
	}
	return parseID(g.Gid)
}

func parseID(s string) (uint32, bool) {
	n, err := strconv.ParseUint(s, 10, 32)
	return uint32(n), err == nil
}
