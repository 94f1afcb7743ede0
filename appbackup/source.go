package appbackup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"sync/atomic"

	"coffer/backup/osfs"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// Snapshots use fixed virtual paths, because iOS moves the real folders whenever the app is updated.
const (
	sourcePath = "/app"
	exportName = "export"
	filesName  = "files"
)

// appSource is the top directory of a snapshot. It implements [tree.SourceDir].
type appSource struct {
	export, files *area           // files may be nil
	ctx           context.Context // when it is done, all directories are closed

	// While files are still being restored, pending is their folder in the restored snapshot, unless reading it
	// failed with pendingErr.
	pending    *snapshot.Handle
	pendingErr error
}

// An area is one of a snapshot's two top-level folders: the export or Files.
type area struct {
	path string

	// abort aborts the backup on a read error in the export, where the engine would otherwise keep the previous
	// version of the file and make the export inconsistent. It is nil for Files.
	abort func(error)

	// inodeSalt randomizes the export's inode numbers on each run, forcing the engine to reread files whose times and
	// sizes are unchanged.
	inodeSalt uint64

	// shouldDefer reports whether to leave a new or changed file to a later snapshot. The path is relative to the area.
	// It is nil for the export.
	shouldDefer func(path string, e *tree.Entry) bool

	database atomic.Pointer[string] // the name of a database in Files that was left out
}

func (s *appSource) Names() ([]string, error) {
	if s.files == nil {
		return []string{exportName}, nil
	}
	return []string{exportName, filesName}, nil
}

// open opens the local folder behind one of a snapshot's top-level names, "export" or "files". The empty name means the
// snapshot's root, which has no folder of its own and borrows the export folder's metadata.
func (s *appSource) open(name string) (areaDir, error) {
	var a *area
	switch name {
	case "", exportName:
		a = s.export
	case filesName:
		a = s.files
	}
	if a == nil {
		return areaDir{}, fs.ErrNotExist
	}

	dir, err := osfs.Open(a.path)
	return areaDir{area: a, dir: dir}, a.abortOnExportError(err)
}

// Dir opens one of the snapshot's top-level folders, which stays open until the run ends; see [areaTop].
func (s *appSource) Dir(name string) (tree.SourceDir, error) {
	dir, err := s.open(name)
	if err != nil {
		return nil, err
	}

	context.AfterFunc(s.ctx, func() { _ = dir.Close() })
	switch {
	case name == filesName && s.pending != nil:
		return newOverlayDir(s.ctx, areaTop{dir}, s.pending), nil
	case name == filesName && s.pendingErr != nil:
		return &overlayDir{local: areaTop{dir}, err: s.pendingErr}, nil
	}
	return areaTop{dir}, nil
}

// areaTop is an area's root directory, which ignores Close and stays open until the run ends. The engine closes a
// directory while still reading its subdirectories, which here would cut off access to them.
type areaTop struct{ areaDir }

func (areaTop) Close() error { return nil }

// Stat fills e with the metadata of one of the snapshot's top-level folders. It preserves e.Name, because the folder
// may have a different name on the phone.
func (s *appSource) Stat(name string, e *tree.Entry) error {
	dir, err := s.open(name)
	if err != nil {
		return err
	}
	defer dir.Close()

	own := e.Name
	err = dir.Stat("", e)
	e.Name = own
	return err
}

func (*appSource) Details(string, *tree.Entry) error    { return nil }
func (*appSource) File(string) (tree.SourceFile, error) { return nil, fs.ErrNotExist }
func (*appSource) Close() error                         { return nil }

func (a *area) isExport() bool { return a.abort != nil }

// abortOnExportError aborts the backup if err is a failure to read the app's exported data. It always returns err. EOF
// and missing files do not abort, since the backup also probes for optional files.
func (a *area) abortOnExportError(err error) error {
	if a.isExport() && err != nil && err != io.EOF && !errors.Is(err, fs.ErrNotExist) {
		a.abort(fmt.Errorf("%w: reading the export: %v", ErrFailed, err))
	}
	return err
}

// stripMetadata strips the file metadata that another phone cannot use: owners, extended attributes, hard links and
// mounts.
func (a *area) stripMetadata(e *tree.Entry) {
	e.UID = osfs.UnknownID
	e.GID = osfs.UnknownID
	e.Xattrs = nil
	e.Flags &^= tree.Linked | tree.Mounted

	// The device number matters only for hard links and mounts.
	e.Device = 0

	// A new inode number forces an exported file to be reread. For Files, the salt is 0.
	if e.Type == tree.File {
		e.Inode ^= a.inodeSalt
	}
}

// areaDir is a directory in the export or in Files. It implements [tree.SourceDir].
type areaDir struct {
	*area
	dir *osfs.Dir
	rel string // path in the area; "" for its root
}

func (d areaDir) Close() error { return d.dir.Close() }

func (d areaDir) Names() ([]string, error) {
	names, err := d.dir.Names()
	return names, d.abortOnExportError(err)
}

func (d areaDir) Stat(name string, e *tree.Entry) error {
	defer d.stripMetadata(e)
	return d.abortOnExportError(d.dir.Stat(name, e))
}

// Details fills in the target of a symlink, and no other optional metadata.
func (d areaDir) Details(name string, e *tree.Entry) error {
	if e.Type != tree.Symlink {
		return nil
	}
	defer d.stripMetadata(e)
	return d.abortOnExportError(d.dir.Details(name, e))
}

func (d areaDir) Dir(name string) (tree.SourceDir, error) {
	sub, err := d.dir.Dir(name)
	if err != nil {
		return nil, d.abortOnExportError(err)
	}
	return areaDir{area: d.area, dir: sub, rel: path.Join(d.rel, name)}, nil
}

var errDeferred = errors.New("it is left to a later snapshot")

// File opens the named file, unless it is deferred. It also refuses an SQLite database in [Config.Files] that is in
// use, and that database's logs. Closing any descriptor of a file releases all of the process's locks on the file, so
// merely reading the database could cause the app to corrupt it.
func (d areaDir) File(name string) (tree.SourceFile, error) {
	if database, ok := d.liveDatabase(name); ok {
		d.database.Store(&database)
		return nil, fmt.Errorf("%s is a database in use", database)
	}

	var e tree.Entry
	if !d.isExport() && d.dir.Stat(name, &e) == nil && d.shouldDefer(path.Join(d.rel, name), &e) {
		return nil, errDeferred
	}

	file, err := d.dir.File(name)
	if err != nil {
		return nil, d.abortOnExportError(err)
	}
	return areaFile{d.area, file}, nil
}

// liveDatabase reports whether the named file is part of an SQLite database that appears to be in use, and returns
// the database's name. A database counts as in use if it has a log file next to it. Exported databases are copies and
// never count.
func (d areaDir) liveDatabase(name string) (database string, ok bool) {
	if d.isExport() {
		return "", false
	}

	isFile := func(name string) bool {
		var e tree.Entry
		return d.dir.Stat(name, &e) == nil && e.Type != tree.Dir
	}

	// The file is either the log of a database, or a database that has a log.
	if database, isLog := osfs.DatabaseOf(name); isLog && isFile(database) {
		return database, true
	}
	return name, slices.ContainsFunc(osfs.Logs, func(suffix string) bool { return isFile(name + suffix) })
}

// areaFile implements [tree.SourceFile].
type areaFile struct {
	*area
	file *osfs.File
}

func (f areaFile) Close() error              { return f.file.Close() }
func (f areaFile) Details(*tree.Entry) error { return nil }

func (f areaFile) Read(p []byte) (int, error) {
	n, err := f.file.Read(p)
	return n, f.abortOnExportError(err)
}

func (f areaFile) Stat(e *tree.Entry) error {
	defer f.stripMetadata(e)
	return f.abortOnExportError(f.file.Stat(e))
}
