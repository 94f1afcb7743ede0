package scan

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"

	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// maxLargest limits [report.Excluded.Largest].
const maxLargest = 20

// dryRun walks a source with the scanner's exclusion rules but stores nothing. It implements [FindExcluded] and [Preview].
type dryRun struct {
	*scanner
	result report.Excluded

	preview *report.Preview // nil unless the walk is a dry run
	err     error           // why the previous snapshot of a dry run could not be read
}

// FindExcluded reports what a scan would exclude, ignoring unreadable entries. If ctx is done before it finishes, the result
// is marked Partial.
func FindExcluded(ctx context.Context, o Options) (report.Excluded, error) {
	l := &dryRun{scanner: &scanner{run: newRun(&o)}}
	return l.walk(ctx)
}

// walk opens the source and counts the files that a backup would include and exclude.
func (l *dryRun) walk(ctx context.Context) (report.Excluded, error) {
	l.run.ctx = ctx
	l.result.Largest = []report.ExcludedPath{}

	top := &dirNode{run: l.run}
	if err := l.open(top); err != nil {
		if ctx.Err() != nil {
			l.result.Partial = true
			return l.result, nil
		}
		return l.result, err
	}
	if l.options.Files == nil {
		defer top.dir.Close()
	}

	var e tree.Entry
	if err := top.dir.Stat("", &e); err != nil {
		return l.result, fmt.Errorf("reading %s: %w", top.path, err)
	}
	top.dev = e.Device
	l.loadPrevious(top, l.options.Parent)
	l.walkDir(top)

	l.result.Partial = ctx.Err() != nil
	l.keepLargest()
	return l.result, nil
}

// keepLargest sorts the excluded paths by size and keeps the largest maxLargest.
func (l *dryRun) keepLargest() {
	paths := l.result.Largest
	slices.SortStableFunc(paths, largerFirst)
	l.result.Largest = paths[:min(len(paths), maxLargest)]
}

func largerFirst(a, b report.ExcludedPath) int {
	return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(b.Files, a.Files), cmp.Compare(a.Path, b.Path))
}

// walkDir recursively counts the files in an open directory as included or excluded, using the scanner's rules.
func (l *dryRun) walkDir(n *dirNode) {
	all, err := n.dir.Names()
	if err != nil {
		l.unreadable(n.path, err)
		return
	}
	if n.parent != nil && osfs.IsZFSControl(path.Base(n.path), all) {
		l.result.Snapshots = append(l.result.Snapshots, n.path)
		return
	}
	kept, err := l.names(n)
	if err != nil {
		return
	}

	for _, name := range all {
		if l.ctx.Err() != nil {
			return
		}
		var e tree.Entry
		if l.isShare(n, name) {
			continue
		}
		if err := n.dir.Stat(name, &e); err != nil {
			l.unreadable(tree.Join(n.path, name), err)
			continue
		}
		if e.Type == 0 || e.InCloud {
			continue
		}

		e.Name = name
		child := n.child(0, name)
		_, isKept := slices.BinarySearch(kept, name)
		isMountPoint := e.Type == tree.Dir && e.Device != n.dev
		switch {
		case !isKept || l.excluded(n, &e):
			l.countExcluded(n, child, &e)
		case isMountPoint && osfs.HoldsSnapshots(child.path, e.Device):
			l.result.Snapshots = append(l.result.Snapshots, child.path)
		case isMountPoint && l.options.OneFileSystem:
			l.countExcluded(n, child, &e)
		case e.Type == tree.Dir:
			l.walkSubdir(n, child, &e)
		default:
			l.result.IncludedFiles++
			l.result.IncludedBytes += fileSize(&e)
			l.compare(n, &e)
		}
	}
}

// stat fills e for a name in n. It returns false for network shares, cloud-only files and unreadable entries, which
// are not counted.
func (l *dryRun) stat(n *dirNode, name string, e *tree.Entry) bool {
	return !l.isShare(n, name) && n.dir.Stat(name, e) == nil && e.Type != 0 && !e.InCloud
}

// walkSubdir opens the subdirectory e of n and recursively counts its files, using child as the subdirectory's node.
// Network shares are skipped.
func (l *dryRun) walkSubdir(n, child *dirNode, e *tree.Entry) {
	dir, err := n.dir.Dir(e.Name)
	if err != nil {
		l.unreadable(child.path, err)
		return
	}
	defer dir.Close()

	child.dir = dir
	child.dev = e.Device
	if !l.openedShare(n, e, dir) {
		l.loadPrevious(child, find(n.previous, e.Name))
		l.walkDir(child)
	}
}

// countExcluded adds an excluded file or folder to the result.
func (l *dryRun) countExcluded(n, child *dirNode, e *tree.Entry) {
	if l.preview != nil {
		return // like a backup, a dry run does not enter excluded directories
	}

	p := report.ExcludedPath{Path: child.path, Dir: e.Type == tree.Dir}
	if p.Dir {
		l.count(n, e.Name, &p)
	} else {
		p.Files = 1
		p.Bytes = fileSize(e)
	}

	l.result.Paths++
	l.result.Files += p.Files
	l.result.Bytes += p.Bytes
	l.result.Largest = append(l.result.Largest, p)

	// Trim the list now and then, so that it stays small without a sort for each path.
	if len(l.result.Largest) == 4*maxLargest {
		l.keepLargest()
	}
}

// count adds the number and total size of the files in the named subdirectory to p, recursively.
func (l *dryRun) count(up *dirNode, name string, p *report.ExcludedPath) {
	d, err := up.dir.Dir(name)
	if err != nil {
		return
	}
	defer d.Close()
	names, err := d.Names()
	if err != nil {
		return
	}

	n := &dirNode{path: tree.Join(up.path, name), dir: d}
	for _, name := range names {
		if l.ctx.Err() != nil {
			return
		}
		var e tree.Entry
		if !l.stat(n, name, &e) {
			continue
		}

		if e.Type == tree.Dir {
			l.count(n, name, p)
			continue
		}
		p.Files++
		p.Bytes += fileSize(&e)
	}
}

func fileSize(e *tree.Entry) int64 {
	if e.Type == tree.File {
		return e.Size
	}
	return 0
}
