// Package backup saves snapshots of directory trees in a repository, on storage that is not trusted.
//
// A backup cuts files into chunks, and stores equal chunks once. Directories are chunks, too, so an unchanged directory
// is not stored again. Several chunks are compressed together in a segment, and segments are collected in packs of
// about 24 MiB. Everything is encrypted before it leaves the machine. Any number of machines may back up and prune at
// the same time.
//
//	packs/xx/NAME   segments of chunks, then a footer that describes them
//	index/NAME      which chunks are in which packs; can be rebuilt from the packs
//	snapshots/NAME  one backup: time, machine, source, the id of the root directory
//	removals/NAME   names of packs and snapshots that count as deleted
//
// Objects never change. Only prune.go deletes them. FORMAT.md specifies the bytes and proves that no saved data is
// lost.
package backup

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"coffer/backup/chunk"
	"coffer/backup/pack"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/scan"
	"coffer/backup/store"
	"coffer/backup/tree"
	"coffer/seal"
	"coffer/upstream"
)

// Bucket is the storage of a repository. It need not be trusted, because every answer is checked.
type Bucket = upstream.Bucket

// The results and the progress of backups, restores and checks.
type (
	Statistics = report.Statistics
	Progress   = report.Progress
	FileError  = report.FileError
	Report     = report.Report
	Rename     = report.Rename
	Move       = report.Move
	Busy       = report.Busy
)

// Config describes a repository. Bucket and Keys are required.
type Config struct {
	Bucket   Bucket                // required: the folder of the repository
	Keys     *seal.Keys            // required: the keys of the target
	CacheDir string                // private folder for the cache; may be lost or full; empty: no cache
	StateDir string                // private folder with the HistoryFile, the same for all targets; may be lost or full; empty: none
	Log      *zap.Logger           // nil logs nothing
	Metrics  prometheus.Registerer // nil registers nothing

	format store.Format // for tests
}

var (
	// ErrNotExist means that there is no such object, snapshot or path.
	ErrNotExist = store.ErrNotExist
	// ErrNoSnapshot is an ErrNotExist: there is no such snapshot.
	ErrNoSnapshot error = missing("there is no such backup")
	// ErrNoPath is an ErrNotExist: the snapshot does not contain the path.
	ErrNoPath error = missing("there is no such file or folder")
	// ErrCorrupt means that an object at the target is damaged. The error that wraps it names the
	// object. Trying again does not help.
	ErrCorrupt = store.ErrCorrupt
	// ErrBadSnapshot means that a snapshot is damaged. To remove it, pass its ID to [Repo.Forget].
	ErrBadSnapshot = errors.New("a snapshot cannot be opened")
	// ErrRollback means that the storage lacks snapshots that this machine has seen. [Repo.Accept] accepts the loss.
	ErrRollback = errors.New("the storage shows an older state than it had")
	// ErrUnmounted means that a source is suddenly empty, or no longer a mount point.
	ErrUnmounted = scan.ErrUnmounted
	// ErrStopped means that [BackupOptions.Stop] ended a backup. The next backup continues where it stopped.
	ErrStopped = scan.ErrStopped
	// ErrAmbiguous means that the IDs of several snapshots begin with the given digits.
	ErrAmbiguous = errors.New("the ID matches several backups")
	// ErrVersion means that the repository was written by a newer coffer.
	ErrVersion = store.ErrVersion
)

// missing is an ErrNotExist with a text that says what does not exist.
type missing string

func (m missing) Error() string { return string(m) }

func (missing) Is(target error) bool { return target == ErrNotExist }

// Snapshot is the state of one source at one time.
type Snapshot struct {
	ID      string     `json:"id"`               // 32 hex digits; commands accept the first few
	Time    time.Time  `json:"time"`             // when the run began, in the time zone that the machine had
	End     time.Time  `json:"end"`              // when the last data was stored
	Host    string     `json:"host"`             // name of the machine
	User    string     `json:"user"`             // user who made the backup
	Source  string     `json:"source"`           // name of the source
	Paths   []string   `json:"paths"`            // absolute paths that were backed up
	Tags    []string   `json:"tags,omitempty"`   // sorted
	Parent  string     `json:"parent"`           // the earlier snapshot with which the files were compared, if any
	Program string     `json:"program"`          // program that wrote the snapshot
	Stats   Statistics `json:"stats"`            //
	Partial bool       `json:"partial"`          // some files could not be read, or changed while they were read
	Origin  string     `json:"origin,omitempty"` // identifies the original, if this is a copy from another repository
	History string     `json:"history"`          // id of the machine, 32 hex digits; it stays the same if the name changes

	Incomplete bool   `json:"incomplete,omitempty"` // a checkpoint of an unfinished run
	Settings   []byte `json:"-"`                    // settings of the machine, see BackupOptions

	root   tree.Entry        // the directory at the top
	itself bool              // root is the backed-up path itself, not its parent directory
	users  map[uint32]string // names of the owners, by number
	groups map[uint32]string //

	name       pack.Name // ID
	history    pack.Name
	earlier    []pastline    // older histories of the same machine; see history.go
	later      time.Duration // see the method order
	stored     time.Time     // when the storage received it, by the clock of the storage; zero: unknown
	unrecorded bool          // the state folder could not record that this machine wrote the snapshot
	beside     []chunk.ID    // lists of the chunks of half-read files, which the tree does not contain
	replaces   [][16]byte    // checkpoints that are not needed any more
	first      pack.Name     // name of the first version
	generation uint64        // number of earlier versions
	replaced   []pack.Name   // earlier versions that still exist
}

// BackupOptions say what to back up. Source and Paths are required.
type BackupOptions struct {
	Source string   // name of the source; snapshots are compared with earlier ones of the same source
	Paths  []string // files and directories; relative paths are made absolute
	Host   string   // empty: this host's name
	User   string   // empty: the user of this process
	Tags   []string
	Time   time.Time // zero: now

	Settings []byte   // settings of the machine, without secrets; stored in the snapshot
	Files    scan.Dir // read these files instead of the file system; then Paths contains one name for all of them
	Targets  []string // ids of all targets of this machine; a backup leaves out the files of a target

	Exclude        []string // gitignore patterns, relative to each of Paths
	Private        []string // like Exclude, for coffer's own folders; Exclude cannot include these files again
	ExcludeCaches  bool     // leave out the content of directories with a CACHEDIR.TAG, except this file
	ExcludeLarger  int64    // leave out files with more bytes; 0: none
	OneFileSystem  bool     // leave out other file systems
	AllowUnmounted bool     // save a source even if it is suddenly empty or not mounted; drop the old files of disks that are not mounted
	SkipUnchanged  bool     // if nothing changed, make no snapshot, and return the last one

	// A long run regularly publishes a checkpoint, which is an incomplete snapshot. So a killed run loses little.
	Stop    <-chan struct{} // when this is closed, Backup publishes a checkpoint and returns ErrStopped
	Changed func() []string // returns the absolute paths that changed since the last call; the backup reads them first
	Every   time.Duration   // time between checkpoints; 0: half an hour

	Progress func(Progress) // called several times a second, but never concurrently
}

// RestoreOptions say what to restore and where. To is required.
type RestoreOptions = restore.Options

// CheckOptions say how thorough a check is. By default, Check opens all snapshots, directories and
// index objects, and looks for missing packs, but does not read the data of files.
type CheckOptions struct {
	ReadData bool // read and verify every pack
	Part, Of int  // with ReadData: read only some packs, such as part 2 of 7; 0: read all packs
	Progress func(Progress)
}

// CheckReport is the result of a check.
type CheckReport struct {
	Snapshots int       `json:"snapshots"`
	Packs     int       `json:"packs"`
	Chunks    int       `json:"chunks"`
	Bytes     int64     `json:"bytes"`     // bytes read from the target
	Unused    int       `json:"unused"`    // packs that no index object describes, for example of killed runs
	Problems  []Problem `json:"problems"`  //
	Rollbacks []string  `json:"rollbacks"` // snapshots that this machine has seen and that are missing
}

// Problem is a damaged or missing object.
type Problem struct {
	Object  string   `json:"object"`  // name at the target
	Err     string   `json:"error"`   //
	Touches []string `json:"touches"` // "SNAPSHOT:/path" of each path that cannot be restored without the object, with its newest such snapshot
}

// Entry describes a file, directory or other object of a snapshot. Names can contain any byte except "/" and NUL.
type Entry struct {
	Name    string            `json:"name"`
	Type    string            `json:"type"` // "file", "dir", "symlink", "fifo", "chardev", "blockdev"
	Mode    uint32            `json:"mode"` // permission bits with setuid, setgid and sticky: 0 to 07777
	UID     uint32            `json:"uid"`
	GID     uint32            `json:"gid"`
	Size    int64             `json:"size"`
	ModTime time.Time         `json:"mtime"`
	Target  string            `json:"target,omitempty"` // of a symlink
	Inode   uint64            `json:"inode"`
	Links   bool              `json:"links,omitempty"`  // has other hard links
	Device  uint64            `json:"device,omitempty"` // with Links: entries with the same Device, Inode and content are one file
	Major   uint32            `json:"major,omitempty"`  // of a device
	Minor   uint32            `json:"minor,omitempty"`  // of a device
	Xattrs  map[string][]byte `json:"xattrs,omitempty"`
	Changed bool              `json:"changed,omitempty"` // the file changed while it was read; or it could not be read, and this is its old content
	Missing bool              `json:"missing,omitempty"` // the file could not be read, and no earlier snapshot contains it; only the metadata is stored
}

// Dir reports whether e is a directory.
func (e Entry) Dir() bool { return e.Type == "dir" }
