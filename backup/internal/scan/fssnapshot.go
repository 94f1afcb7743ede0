package scan

import (
	"errors"
	"fmt"
	"io/fs"
	"path"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// With Options.ReadFrom, the directory handles belong to a file system snapshot, whereas all paths still refer to the
// live source.

var (
	errEmptyFSSnapshot = errors.New("has files, but its snapshot at read_from is empty")
	errNotInFSSnapshot = errors.New("is another subvolume or file system, so the snapshot at read_from " +
		"lacks its files. Exclude it and add it as a separate folder")
)

// openFSSnapshot opens Options.ReadFrom as the top directory.
func (r *run) openFSSnapshot(top *dirNode) error {
	from := r.options.ReadFrom
	dir, err := withTimeout(r.ctx, from, func() (*osfs.Dir, error) { return osfs.Open(from) })
	if err != nil {
		return fmt.Errorf("opening the snapshot %s: %w", from, err)
	}
	top.dir = osDir{dir}
	return nil
}

// useLiveMountFlag records in the root entry whether the original source directory is a mount point. This matters only
// when reading from a file system snapshot ([Selection.ReadFrom]). The snapshot may be mounted differently, which could
// be mistaken for an unmounted disk.
func (r *run) useLiveMountFlag(top *tree.Entry) error {
	if r.options.ReadFrom == "" {
		return nil
	}

	live, err := r.statLive(r.options.Path, false)
	top.Flags = top.Flags&^tree.Mounted | live.Flags&tree.Mounted
	return err
}

// checkEmptyInFSSnapshot returns an error if n is empty only because the file system snapshot does not cover it, as is
// the case for nested subvolumes, datasets and mounts.
func (r *run) checkEmptyInFSSnapshot(n *dirNode) error {
	live, err := r.statLive(n.path, true)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil // deleted since the snapshot
	case err != nil || live.Count == 0:
		return err
	case n.parent == nil:
		return errEmptyFSSnapshot
	}

	parent, err := r.statLive(path.Dir(n.path), false)
	if err != nil {
		return err
	}
	nested := live.Device != parent.Device || live.Flags&tree.Mounted != 0
	unwanted := r.options.OneFileSystem || n.path == r.options.ReadFrom || osfs.HoldsSnapshots(n.path, live.Device)
	if nested && !unwanted {
		return errNotInFSSnapshot
	}
	return nil
}

// statLive returns the metadata of a directory in the live source rather than in its file system snapshot. If count
// is set, the result's Count is the number of the directory's direct entries.
func (r *run) statLive(name string, count bool) (tree.Entry, error) {
	return withTimeout(r.ctx, name, func() (e tree.Entry, err error) {
		dir, err := osfs.Open(name)
		if err != nil {
			return e, err
		}
		defer dir.Close()

		if err := dir.Stat("", &e); err != nil || !count {
			return e, err
		}
		names, err := dir.Names()
		e.Count = uint64(len(names))
		return e, err
	})
}
