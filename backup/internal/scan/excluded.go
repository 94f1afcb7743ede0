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
func (r *dryRun) walk(ctx context.Context) (report.Excluded, error) {
	r.run.ctx = ctx
	r.result.Largest = []report.ExcludedPath{}

	top := &dirNode{run: r.run}
	if err := r.open(top); err != nil {
		if ctx.Err() != nil {
			r.result.Partial = true
			return r.result, nil
		}
		return r.result, err
	}
	if r.options.Files == nil {
		defer top.dir.Close()
	}

	var e tree.Entry
	if err := top.dir.Stat("", &e); err != nil {
		return r.result, fmt.Errorf("reading %s: %w", top.path, err)
	}
	top.dev = e.Device
	r.loadPrevious(top, r.options.Parent)
	r.walkDir(top)

	r.result.Partial = ctx.Err() != nil
	r.keepLargest()
	return r.result, nil
}

// keepLargest sorts the excluded paths by size and keeps the largest maxLargest.
func (r *dryRun) keepLargest() {
	paths := r.result.Largest
	slices.SortStableFunc(paths, largerFirst)
	r.result.Largest = paths[:min(len(paths), maxLargest)]
}

func largerFirst(a, b report.ExcludedPath) int {
	return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(b.Files, a.Files), cmp.Compare(a.Path, b.Path))
}

// walkDir recursively counts the files in an open directory as included or excluded, using the scanner's rules.
func (r *dryRun) walkDir(n *dirNode) {
	all, err := n.dir.Names()
	if err != nil {
		r.unreadable(n.path, err)
		return
	}
	if n.parent != nil && osfs.IsZFSControl(path.Base(n.path), all) {
		r.result.Snapshots = append(r.result.Snapshots, n.path)
		return
	}
	if n.parent != nil && n.isVaultServer(all) {
		r.countExcluded(n.parent, n, &tree.Entry{Name: path.Base(n.path), Type: tree.Dir})
		return
	}
	kept, err := r.names(n)
	if err != nil {
		return
	}

	for _, name := range all {
		if r.ctx.Err() != nil {
			return
		}
		var e tree.Entry
		if r.isShare(n, name) {
			continue
		}
		if err := n.dir.Stat(name, &e); err != nil {
			r.unreadable(tree.Join(n.path, name), err)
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
		case !isKept || r.excluded(n, &e):
			r.countExcluded(n, child, &e)
		case isMountPoint && osfs.HoldsSnapshots(child.path, e.Device):
			r.result.Snapshots = append(r.result.Snapshots, child.path)
		case isMountPoint && r.options.OneFileSystem:
			r.countExcluded(n, child, &e)
		case e.Type == tree.Dir:
			r.walkSubdir(n, child, &e)
		default:
			r.result.IncludedFiles++
			r.result.IncludedBytes += fileSize(&e)
			r.compare(n, &e)
		}
	}
}

// stat fills e for a name in n. It returns false for network shares, cloud-only files and unreadable entries, which
// are not counted.
func (r *dryRun) stat(n *dirNode, name string, e *tree.Entry) bool {
	return !r.isShare(n, name) && n.dir.Stat(name, e) == nil && e.Type != 0 && !e.InCloud
}

// walkSubdir opens the subdirectory e of n and recursively counts its files, using child as the subdirectory's node.
// Network shares are skipped.
func (r *dryRun) walkSubdir(n, child *dirNode, e *tree.Entry) {
	dir, err := n.dir.Dir(e.Name)
	if err != nil {
		r.unreadable(child.path, err)
		return
	}
	defer dir.Close()

	child.dir = dir
	child.dev = e.Device
	if !r.openedShare(n, e, dir) {
		r.loadPrevious(child, find(n.previous, e.Name))
		r.walkDir(child)
	}
}

// countExcluded adds an excluded file or folder to the result.
func (r *dryRun) countExcluded(n, child *dirNode, e *tree.Entry) {
	if r.preview != nil {
		return // like a backup, a dry run does not enter excluded directories
	}

	p := report.ExcludedPath{Path: child.path, Dir: e.Type == tree.Dir}
	if p.Dir {
		r.count(n, e.Name, &p)
	} else {
		p.Files = 1
		p.Bytes = fileSize(e)
	}

	r.result.Paths++
	r.result.Files += p.Files
	r.result.Bytes += p.Bytes
	r.result.Largest = append(r.result.Largest, p)

	// Trim the list now and then, so that it stays small without a sort for each path.
	if len(r.result.Largest) == 4*maxLargest {
		r.keepLargest()
	}
}

// count adds the number and total size of the files in the named subdirectory to p, recursively.
func (r *dryRun) count(up *dirNode, name string, p *report.ExcludedPath) {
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
		if r.ctx.Err() != nil {
			return
		}
		var e tree.Entry
		if !r.stat(n, name, &e) {
			continue
		}

		if e.Type == tree.Dir {
			r.count(n, name, p)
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
