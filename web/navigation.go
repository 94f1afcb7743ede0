package web

import (
	"context"
	"slices"
	"strings"
	"time"

	"coffer/backup/choose"
	"coffer/backup/snapshot"
	"coffer/machine/history"
)

const (
	maxBranches = 30 // of a folder in the tree
	maxDepth    = 4  // of the tree
)

// sources are the folders and files that a history has backups of.
type sources struct {
	h       *history.History
	present []choose.Backup

	// top is the folder that the browser opens with: the home folder, or the only one that is backed up. If there is
	// neither, it is "", and the browser opens with the list of sources.
	top string
}

func sourcesOf(h *history.History) sources {
	s := sources{h: h, present: h.Present(time.Time{})}
	for _, i := range s.others(backupPath{}) {
		if i.Entry.Dir() && (i.Path == "~" || len(s.present) == 1) {
			s.top = i.Path
		}
	}
	return s
}

// others returns the sources except s.top, with the machine and time of p.
func (s sources) others(p backupPath) (all []item) {
	for _, b := range s.present {
		e := snapshot.Entry{Type: "dir", Size: b.Stats.Bytes, Count: b.Root.Count, ModTime: b.Time}
		if b.File() != "" {
			e.Type = "file"
		}
		if i := (item{backupPath: p.To(b.Covers()), Entry: e, Saved: b.Time}); i.Path != s.top {
			all = append(all, i)
		}
	}
	slices.SortFunc(all, func(a, b item) int { return strings.Compare(a.Name(), b.Name()) })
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
func (s sources) navigate(ctx context.Context, folder backupPath) navigation {
	n := navigation{Top: folder.To(""), IsTop: folder.Path == s.top, Crumbs: s.crumbs(folder)}
	if s.top != "" {
		n.Tree = branches(ctx, s.h, folder.To(s.top), folder, maxDepth)
	}

	for _, source := range s.others(folder) {
		listed := slices.ContainsFunc(n.Tree, func(b branch) bool { return b.Path == source.Path })
		if source.Entry.Dir() && !listed {
			n.Tree = append(n.Tree, branchOf(ctx, s.h, source.backupPath, folder, maxDepth-1))
		}
	}
	return n
}

// crumbs returns the backed-up folders above p, outermost first, except s.top.
func (s sources) crumbs(p backupPath) []backupPath {
	outermost := p.absolute()
	for _, b := range s.present {
		if p.Path != "" && choose.Within(b.Covers(), outermost) {
			outermost = b.Covers()
		}
	}
	return slices.DeleteFunc(p.Way(outermost), func(above backupPath) bool { return above.Path == s.top || above.Path == p.Path })
}

// branchOf returns the branch for the folder p, which is open down to the given depth if it contains current.
func branchOf(ctx context.Context, h *history.History, p, current backupPath, depth int) branch {
	b := branch{backupPath: p, Current: p.Path == current.Path}
	if depth > 0 && strings.HasPrefix(current.Path, p.Path+"/") {
		b.Branches = branches(ctx, h, p, current, depth)
	}
	return b
}

// branches returns the visible folders in p. Of a long list, it returns the part around current. The tree is only a
// shortcut, so a folder that cannot be read has no branches, and its own page says why.
func branches(ctx context.Context, h *history.History, p, current backupPath, depth int) (all []branch) {
	v, err := h.At(ctx, p.absolute(), p.At)
	if err != nil {
		return nil
	}
	children, _ := v.Repo().List(ctx, v.Backup, v.Inside)
	f := history.Folder{Version: v}
	for _, c := range children {
		if c.Dir() && !c.Missing {
			f.Entries = append(f.Entries, history.FolderEntry{Entry: c.Entry, Backup: v.Backup})
		}
	}

	folders := slices.DeleteFunc(p.itemsOf(f), (*item).hidden)
	open := slices.IndexFunc(folders, func(i *item) bool { return strings.HasPrefix(current.Path+"/", i.Path+"/") })
	from := max(0, min(open-maxBranches/2, len(folders)-maxBranches))
	for _, i := range folders[from:min(from+maxBranches, len(folders))] {
		all = append(all, branchOf(ctx, h, i.backupPath, current, depth-1))
	}
	return all
}
