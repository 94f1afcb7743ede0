package scan

import (
	"errors"
	"io"
	"path/filepath"
	"strings"

	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/internal/safepath"
)

// sparse is a source file that knows its holes.
type sparse interface {
	io.Seeker
	Holes(size int64) ([]tree.Hole, error)
}

// osDir is a directory of the file system.
type osDir struct{ *handle }

type handle = osfs.Dir // a type alias, because osDir has a method Dir

func (d osDir) Dir(name string) (tree.SourceDir, error) {
	sub, err := d.handle.Dir(name)
	if err != nil {
		return nil, err
	}
	return osDir{sub}, nil
}

func (d osDir) File(name string) (tree.SourceFile, error) {
	f, err := d.handle.File(name)
	if err != nil {
		return nil, err
	}
	return f, nil
}

// markIfInert marks the entry e of n if its mount ignores its privileges; see [osfs.IsInert]. Opening a file does that
// too, so this is for devices, and for files whose attributes come from the previous snapshot.
func (n *dirNode) markIfInert(e *tree.Entry) {
	if !osfs.MayBeInert(e) {
		return
	}
	watched, _ := n.dir.(watchedDir)
	dir, onDisk := watched.source.(interface{ IgnoresPrivileges(*tree.Entry) bool })
	if !onDisk {
		return
	}

	var ignored bool
	watched.watchCall(e.Name, func() { ignored = dir.IgnoresPrivileges(e) })
	if ignored {
		osfs.MarkInert(e)
	}
}

// fileDir presents a single-file source as a directory with one entry. If the source is a symlink, real is the name
// of the file it points to.
type fileDir struct {
	osDir
	name, real string
}

// openFileDir opens the directory that contains the file at a path.
func openFileDir(path string) (tree.SourceDir, error) {
	real, err := safepath.Resolve(path)
	if err != nil {
		return nil, err
	}
	d, err := osfs.Open(filepath.Dir(real))
	if err != nil {
		return nil, err
	}
	return fileDir{osDir{d}, filepath.Base(path), filepath.Base(real)}, nil
}

// realName returns the on-disk name of the single file being backed up, which may differ from its name in the backup.
// It keeps suffixes such as "-wal", so it works for SQLite logs too.
func (d fileDir) realName(name string) string {
	// The logs of a database are next to the real file.
	if suffix, ok := strings.CutPrefix(name, d.name); ok {
		return d.real + suffix
	}
	return name
}

func (d fileDir) Names() ([]string, error) { return []string{d.name}, nil }

func (d fileDir) Stat(name string, e *tree.Entry) error { return d.osDir.Stat(d.realName(name), e) }

func (d fileDir) Details(name string, e *tree.Entry) error {
	return d.osDir.Details(d.realName(name), e)
}

func (d fileDir) File(name string) (tree.SourceFile, error) { return d.osDir.File(d.realName(name)) }

func (d fileDir) HoldLog(name string) func() { return d.osDir.HoldLog(d.realName(name)) }

// readSmall reads at most limit bytes of a file.
func readSmall(d tree.SourceDir, name string, limit int) ([]byte, error) {
	var e tree.Entry
	if d.Stat(name, &e) == nil && e.InCloud {
		return nil, osfs.ErrInCloud
	}

	f, err := d.File(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, int64(limit)))
}

// isCache reports whether a directory is marked as a cache.
func isCache(d tree.SourceDir) bool {
	b, err := readSmall(d, osfs.CacheTag, 1<<10)
	return err == nil && osfs.IsCacheTag(b)
}

var errTarget = errors.New("backups are stored here, so it cannot be backed up")

// isTarget reports whether a directory is one of this machine's targets. file is the name of the file
// that identifies a target.
func (r *run) isTarget(d tree.SourceDir, file string) bool {
	b, err := readSmall(d, file, 1<<20)
	return err == nil && osfs.IsTarget(b, r.options.Targets)
}
