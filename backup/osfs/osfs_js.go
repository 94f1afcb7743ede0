package osfs

import (
	"errors"

	"coffer/backup/tree"
)

// Browsers have no file system. These stubs only let the package compile, so that the recovery page can use package
// backup to read snapshots.

type (
	handle = int
	File   struct{}
)

const closed = -1

var errNone = errors.ErrUnsupported

func openTop(string) (handle, error)          { return closed, errNone }
func openDir(handle, string) (handle, error)  { return closed, errNone }
func closeDir(handle)                         {}
func identify(handle) (uint64, uint64, error) { return 0, 0, errNone }
func HoldsSnapshots(string, uint64) bool      { return false }
func kindOf(handle, uint64) Kind              { return Local }
func InUse(error) bool                        { return false }

func (*Dir) File(string) (*File, error)          { return nil, errNone }
func (*Dir) Create(string) (*File, error)        { return nil, errNone }
func (*Dir) Reopen(string) (*File, error)        { return nil, errNone }
func (*Dir) Mkdir(string) error                  { return errNone }
func (*Dir) MakeSpecial(*tree.Entry) error       { return errNone }
func (*Dir) Link(string, *Dir, string) error     { return errNone }
func (*Dir) Names() ([]string, error)            { return nil, errNone }
func (*Dir) Rename(string, *Dir, string) error   { return errNone }
func (*Dir) Move(string, *Dir, string) error     { return errNone }
func (*Dir) Exchange(string, *Dir, string) error { return errNone }
func (*Dir) Remove(string) error                 { return errNone }
func (*Dir) Stat(string, *tree.Entry) error      { return errNone }
func (*Dir) Sync() error                         { return errNone }
func (*Dir) Chmod(uint32) error                  { return errNone }
func (*Dir) OwnedBySelf() bool                   { return false }
func (*Dir) OwnsNewFiles() bool                  { return false }
func (*Dir) MakeWritable() uint32                { return 0 }
func (*Dir) Unlock(string) uint32                { return 0 }
func (*Dir) Apply(string, *tree.Entry) error     { return errNone }
func (*Dir) Details(string, *tree.Entry) error   { return errNone }
func (*File) Stat(*tree.Entry) error             { return errNone }
func (*File) Details(*tree.Entry) error          { return errNone }
func (*File) Inode() uint64                      { return 0 }
func (*File) Holes(int64) ([]tree.Hole, error)   { return nil, errNone }
func (*File) NextData(off int64) int64           { return off }
func (*File) Apply(*tree.Entry, bool) error      { return errNone }
func (*File) Close() error                       { return errNone }
func (*File) Read([]byte) (int, error)           { return 0, errNone }
func (*File) ReadAt([]byte, int64) (int, error)  { return 0, errNone }
func (*File) Seek(int64, int) (int64, error)     { return 0, errNone }
func (*File) WriteAt([]byte, int64) (int, error) { return 0, errNone }
func (*File) Truncate(int64) error               { return errNone }
func (*File) Sync() error                        { return errNone }
func (*File) Flush() error                       { return errNone }
func (*File) SetSparse()                         {}
