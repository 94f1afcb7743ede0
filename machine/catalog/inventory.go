package catalog

import (
	"cmp"
	"context"
	"errors"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/machine"
)

// Inventory describes what the latest backups of this machine contain. It is meant for display, and leaves out whatever
// the local cache lacks.
type Inventory struct {
	Oldest  time.Time   // of the oldest complete snapshot; zero if there is none
	Folders []SavedFile // the sources, with the home folder split into its visible folders; the largest first
	Photos  []SavedFile // the last modified JPEG photos, the newest first
	Others  []SavedFile // likewise for all other files
}

// SavedFile is a file or folder in a snapshot.
type SavedFile struct {
	Path    string // on this machine
	Size    int64
	ModTime time.Time
}

const (
	maxNewest        = 9        // the length of [Inventory.Photos] and [Inventory.Others]
	minPhotoSize     = 50 << 10 // smaller pictures are usually icons or thumbnails
	minCachedEntries = 50       // a directory with fewer entries is cheaper to read again than to remember
)

// InventoryCache remembers the newest files of large directories, so that an inventory costs only as much as the
// backups have changed since the previous one. The zero value is ready to use. It is not safe for concurrent use.
type InventoryCache struct {
	previous, current map[string]*newestFiles // by [contentID]
}

// newestFiles holds the last modified files below a directory, with paths relative to it.
type newestFiles struct {
	photos, others []SavedFile
	below          map[string]*newestFiles // the remembered subdirectories, by [contentID]
}

// Inventory reads only the local cache, so it never wakes a disk or contacts a server. If it cannot read a part, it
// returns the rest together with the error.
func (c *InventoryCache) Inventory(ctx context.Context, m *machine.Machine) (inv Inventory, failed error) {
	var listings []*Listing
	for _, t := range m.Targets() {
		l, err := cachedListing(ctx, t, "")
		if err == nil {
			listings = append(listings, l)
		} else if !errors.Is(err, ErrNoBackups) {
			failed = errors.Join(failed, err)
		}
	}
	if len(listings) == 0 {
		return inv, failed
	}

	l := MergeListings(listings)
	latest := make(map[string]*snapshot.Snapshot)
	for _, s := range l.Snapshots {
		if !s.Incomplete {
			inv.Oldest = cmp.Or(inv.Oldest, s.Time)
			latest[s.Source] = s
		}
	}

	c.previous, c.current = c.current, make(map[string]*newestFiles)
	var all newestFiles
	for _, f := range m.Settings.Folders {
		s := latest[f.Name]
		if s == nil {
			continue
		}
		top := l.Repo(s).RootHandle(s)
		folders, err := topFolders(ctx, s, top, f.Path)
		inv.Folders = append(inv.Folders, folders...)
		if err == nil && f.OnDisk() {
			var found *newestFiles
			found, err = c.newest(ctx, top)
			all.add(filepath.ToSlash(LocalDir(s)), found)
		}
		failed = errors.Join(failed, err)
	}
	c.previous = nil

	slices.SortStableFunc(inv.Folders, func(a, b SavedFile) int { return cmp.Compare(b.Size, a.Size) })
	inv.Photos, inv.Others = localPaths(all.photos), localPaths(all.others)
	return inv, failed
}

// topFolders returns the visible folders of a snapshot of the home folder, or else the whole source, which is at dir.
func topFolders(ctx context.Context, s *snapshot.Snapshot, top *snapshot.Handle, dir string) (folders []SavedFile, err error) {
	if s.Source != "~" {
		return []SavedFile{{Path: dir, Size: s.Stats.Bytes}}, nil
	}

	children, err := top.Children(ctx)
	for _, child := range children {
		if child.Dir() && !isAppData(child.Name) {
			folders = append(folders, SavedFile{Path: filepath.Join(dir, child.Name), Size: child.Size})
		}
	}
	return folders, err
}

// isAppData reports whether a file or folder with this name usually belongs to a program rather than to its user.
func isAppData(name string) bool {
	return strings.HasPrefix(name, ".") || strings.HasPrefix(name, "~$") ||
		slices.Contains([]string{"AppData", "Library", "node_modules", "snap"}, name)
}

// newest returns the last modified files below dir. The result is not nil, even with an error.
func (c *InventoryCache) newest(ctx context.Context, dir *snapshot.Handle) (*newestFiles, error) {
	id := contentID(dir)
	if known := c.previous[id]; known != nil {
		c.retain(id, known)
		return known, nil
	}

	found := &newestFiles{below: make(map[string]*newestFiles)}
	children, failed := dir.Children(ctx)
	soon := time.Now().Add(time.Hour) // a file with a wrong date must not stay at the top for years
	for _, child := range children {
		switch {
		case child.Missing || isAppData(child.Name):
		case child.Name == restore.Replaced || laterWorkDirPattern.MatchString(child.Name): // may hold what an attack has left
		case child.Dir():
			inner, err := c.newest(ctx, child)
			failed = cmp.Or(failed, err)
			found.add(child.Name, inner)
			if id := contentID(child); c.current[id] != nil {
				found.below[id] = inner
			}
		case child.Type == "file" && child.ModTime.Before(soon):
			found.addFile(SavedFile{Path: child.Name, Size: child.Size, ModTime: child.ModTime})
		}
	}

	if failed == nil && dir.Count >= minCachedEntries {
		c.current[id] = found
	}
	return found, failed
}

// contentID identifies the contents of a directory.
func contentID(dir *snapshot.Handle) string { return string(dir.Content[0][:]) }

// retain carries a directory and its subdirectories over to the next inventory.
func (c *InventoryCache) retain(id string, known *newestFiles) {
	c.current[id] = known
	for id, inner := range known.below {
		c.retain(id, inner)
	}
}

// add merges the files of the subdirectory dir into n.
func (n *newestFiles) add(dir string, inner *newestFiles) {
	for _, f := range slices.Concat(inner.photos, inner.others) {
		f.Path = path.Join(dir, f.Path)
		n.addFile(f)
	}
}

func (n *newestFiles) addFile(f SavedFile) {
	list := &n.others
	if ext := strings.ToLower(path.Ext(f.Path)); (ext == ".jpg" || ext == ".jpeg") && f.Size >= minPhotoSize {
		list = &n.photos
	}

	at, _ := slices.BinarySearchFunc(*list, f, func(a, b SavedFile) int { return b.ModTime.Compare(a.ModTime) })
	if at < maxNewest {
		*list = slices.Insert((*list)[:min(len(*list), maxNewest-1)], at, f)
	}
}

func localPaths(all []SavedFile) []SavedFile {
	for i := range all {
		all[i].Path = filepath.FromSlash(all[i].Path)
	}
	return all
}
