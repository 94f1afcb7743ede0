package web

import (
	"context"
	"slices"
	"strings"
	"time"

	"coffer/backup/choose"
	"coffer/backup/snapshot"
	"coffer/internal/subpath"
	"coffer/machine/catalog"
)

const (
	maxBranches = 30 // of a folder in the tree
	maxDepth    = 4  // of the tree
)

// sourceList contains the folders and files that a catalog has backups of.
type sourceList struct {
	catalog *catalog.Catalog
	current []choose.Backup

	// top is the folder that the browser opens with: the home folder, or the only one that is backed up. If there is
	// neither, it is "", and the browser opens with the list of sources.
	top string
}

func sourcesOf(cat *catalog.Catalog) sourceList {
	s := sourceList{catalog: cat, current: cat.Current(time.Time{})}
	for _, i := range s.others(backupPath{}) {
		if i.Entry.Dir() && (i.Path == "~" || len(s.current) == 1) {
			s.top = i.Path
		}
	}
	return s
}

// others returns the sources except s.top, with the machine and time of p.
func (s sourceList) others(p backupPath) (all []item) {
	for _, b := range s.current {
		e := snapshot.Entry{Type: "dir", Size: b.Stats.Bytes, Count: b.Root.Count, ModTime: b.Time}
		if b.File() != "" {
			e.Type = "file"
		}
		if i := (item{backupPath: p.WithPath(b.LocalPath()), Entry: e, Saved: b.Time}); i.Path != s.top {
			all = append(all, i)
		}
	}
	slices.SortFunc(all, func(a, b item) int { return strings.Compare(sortKey(a.Name()), sortKey(b.Name())) })
	return all
}

// navigation shows where a folder is.
type navigation struct {
	Top    backupPath   // "All files"
	IsTop  bool         // the folder is that one
	Crumbs []backupPath // the folders between the two
	Tree   []branch
}

// branch is a folder in the sidebar.
type branch struct {
	backupPath
	Current  bool
	Branches []branch // only if it is above the current folder
}

// navigate returns the navigation for a folder.
func (s sourceList) navigate(ctx context.Context, folder backupPath) navigation {
	n := navigation{Top: folder.WithPath(""), IsTop: folder.Path == s.top, Crumbs: s.crumbs(folder)}
	if s.top != "" {
		n.Tree = branches(ctx, s.catalog, folder.WithPath(s.top), folder, maxDepth)
	}

	for _, source := range s.others(folder) {
		listed := slices.ContainsFunc(n.Tree, func(b branch) bool { return b.Path == source.Path })
		if source.Entry.Dir() && !listed {
			n.Tree = append(n.Tree, branchOf(ctx, s.catalog, source.backupPath, folder, maxDepth-1))
		}
	}
	return n
}

// crumbs returns the backed-up folders above p, outermost first, except s.top.
func (s sourceList) crumbs(p backupPath) []backupPath {
	outermost := p.absolute()
	for _, b := range s.current {
		if p.Path != "" && subpath.Contains(b.LocalPath(), outermost) {
			outermost = b.LocalPath()
		}
	}
	return slices.DeleteFunc(p.Breadcrumbs(outermost), func(above backupPath) bool { return above.Path == s.top || above.Path == p.Path })
}

// branchOf returns the branch for the folder p, which is open down to the given depth if it contains current.
func branchOf(ctx context.Context, cat *catalog.Catalog, p, current backupPath, depth int) branch {
	b := branch{backupPath: p, Current: p.Path == current.Path}
	if depth > 0 && strings.HasPrefix(current.Path, p.Path+"/") {
		b.Branches = branches(ctx, cat, p, current, depth)
	}
	return b
}

// branches returns the visible folders in p. Of a long list, it returns the part around current. The tree is only a
// shortcut, so a folder that cannot be read has no branches, and its own page says why.
func branches(ctx context.Context, cat *catalog.Catalog, p, current backupPath, depth int) (all []branch) {
	v, err := cat.At(ctx, p.absolute(), p.At)
	if err != nil {
		return nil
	}
	children, _ := v.Repo().List(ctx, v.Snapshot, v.SnapshotPath)
	f := catalog.Folder{Version: v}
	for _, c := range children {
		if c.Dir() && !c.Missing {
			f.Entries = append(f.Entries, catalog.FolderEntry{Entry: c.Entry, Snapshot: v.Snapshot})
		}
	}

	folders := slices.DeleteFunc(p.itemsOf(f), (*item).hidden)
	open := slices.IndexFunc(folders, func(i *item) bool { return strings.HasPrefix(current.Path+"/", i.Path+"/") })
	from := max(0, min(open-maxBranches/2, len(folders)-maxBranches))
	for _, i := range folders[from:min(from+maxBranches, len(folders))] {
		all = append(all, branchOf(ctx, cat, i.backupPath, current, depth-1))
	}
	return all
}
