package scan

import (
	"errors"
	"path"
	"slices"
	"strings"
	"sync"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/ignore"
)

// Coverage says what a scan could not read, and which disks it has found. Its paths are relative to the root of the
// snapshot, with a leading slash.
type Coverage struct {
	Unread []snapshot.Unread // without dates, and in no particular order
	Mounts []string          // mount points that have entries
}

// Update returns c with the findings of a later scan of the same source, which has visited only the touched paths below
// the directory top.
func (c Coverage) Update(later Coverage, top string, touched []string) Coverage {
	visited := Visits(top, touched)
	examined := func(name string) bool { return visited(path.Join(top, name)) }
	unread := slices.DeleteFunc(slices.Clone(c.Unread), func(u snapshot.Unread) bool { return examined(u.Path) })
	mounts := slices.DeleteFunc(slices.Clone(c.Mounts), examined)
	return Coverage{Unread: append(unread, later.Unread...), Mounts: append(mounts, later.Mounts...)}
}

// coverage collects a [Coverage]. It is safe for concurrent use.
type coverage struct {
	mu    sync.Mutex
	found Coverage
}

func (c *coverage) result() Coverage {
	c.mu.Lock()
	defer c.mu.Unlock()
	return Coverage{Unread: slices.Clone(c.found.Unread), Mounts: slices.Clone(c.found.Mounts)}
}

func (c *coverage) addUnread(u snapshot.Unread) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.found.Unread = append(c.found.Unread, u)
}

func (c *coverage) addMount(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.found.Mounts = append(c.found.Mounts, name)
}

// name returns the path of n, or of one of its entries, relative to the root and with a leading slash.
func (n *dirNode) name(entry ...string) string { return path.Join("/", n.rel, path.Join(entry...)) }

// failed reports that the entry of dir could not be read, and records it as an exception of the snapshot. An empty entry
// stands for dir itself. missing says that there is no earlier copy to carry over.
func (r *run) failed(dir *dirNode, entry string, err error, missing bool) {
	u := snapshot.Unread{Path: dir.name(entry), Missing: missing}
	switch {
	case errors.Is(err, report.ErrNotMounted):
		u.Reason = snapshot.NotMounted
	case errors.Is(err, report.ErrInUse):
		u.Reason = snapshot.InUse
	case errors.Is(err, report.ErrNoRoom):
		u.Reason = snapshot.NoRoom
	}
	r.coverage.addUnread(u)
	r.log.Failed(path.Join(dir.path, entry), err)
}

// isSaved reports whether old, an entry of the previous snapshot or nil, has content that can be carried over.
func isSaved(old *tree.Entry) bool { return old != nil && old.Flags&tree.Missing == 0 }

// mounts holds the [Options.Mounts] that a scan must find mounted, as the names of their entries by directory.
type mounts map[string][]string

// expectedMounts returns the mount points in o that are neither excluded by rules nor allowed to be missing. The source
// itself is the entry "" of its root.
func expectedMounts(o *Options, rules ignore.Rules) mounts {
	m := make(mounts)
	for _, name := range o.Mounts {
		inner := name != "/"
		if o.AllowUnmounted || (inner && (o.OneFileSystem || rules.Excludes(strings.TrimPrefix(name, "/"), true))) {
			continue
		}
		dir, entry := path.Split(name)
		m[path.Clean(dir)] = append(m[path.Clean(dir)], entry)
	}
	return m
}

// in returns the entries of dir that must be mount points.
func (m mounts) in(dir *dirNode) []string {
	if len(m) == 0 {
		return nil
	}
	return m[dir.name()]
}

// has reports whether the entry of dir must be a mount point. Such a directory is not considered deleted on
// [fs.ErrNotExist], because desktops delete a mount point with its disk, and autofs returns that error when a server is
// down. Deleting or moving its parent is the user's doing, though.
func (m mounts) has(dir *dirNode, entry string) bool { return slices.Contains(m.in(dir), entry) }
