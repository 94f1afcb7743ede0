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

// maxBiggest limits LeftOut.Biggest.
const maxBiggest = 20

// looker walks like a scanner, but reads only directories.
type looker struct {
	*scanner
	result report.LeftOut
	visit  func(*tree.Entry) // if not nil, it gets each file that would be saved, and left-out folders are not entered
}

// Look returns what a scan would leave out. If ctx ends early, the result is Partial.
// Entries that cannot be read do not count.
func Look(ctx context.Context, o Options) (report.LeftOut, error) { return look(ctx, o, nil) }

// Files calls visit for each entry that a scan would save, except directories. It reads no content, and skips entries
// that cannot be read. If ctx ends early, it returns without an error.
func Files(ctx context.Context, o Options, visit func(*tree.Entry)) error {
	_, err := look(ctx, o, visit)
	return err
}

func look(ctx context.Context, o Options, visit func(*tree.Entry)) (report.LeftOut, error) {
	l := &looker{scanner: &scanner{run: newRun(&o)}, visit: visit}
	l.run.ctx = ctx
	l.result.Biggest = []report.LeftOutPath{}
	top := &dirNode{run: l.run}
	if err := l.open(top); err != nil {
		if l.result.Partial = ctx.Err() != nil; l.result.Partial {
			err = nil
		}
		return l.result, err
	}
	if o.Files == nil {
		defer top.dir.Close()
	}
	var e tree.Entry
	if err := top.dir.Stat("", &e); err != nil {
		return l.result, fmt.Errorf("reading %s: %w", top.path, err)
	}
	top.dev = e.Device
	l.look(top)
	l.result.Partial = ctx.Err() != nil
	slices.SortStableFunc(l.result.Biggest, bigger)
	l.result.Biggest = l.result.Biggest[:min(len(l.result.Biggest), maxBiggest)]
	return l.result, nil
}

func bigger(a, b report.LeftOutPath) int {
	return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(b.Files, a.Files), cmp.Compare(a.Path, b.Path))
}

// look counts the files in and below an open directory.
func (l *looker) look(n *dirNode) {
	all, err := n.dir.Names()
	if err != nil {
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
		if l.isShare(n, name) || n.dir.Stat(name, &e) != nil || e.Type == 0 || e.InCloud {
			continue
		}
		e.Name = name
		child := n.child(0, name)
		_, isKept := slices.BinarySearch(kept, name)
		switch {
		case !isKept || l.excluded(n, &e):
			l.leave(n, child, &e)
		case e.Type == tree.Dir && e.Device != n.dev && osfs.Snapshots(child.path, e.Device):
			l.result.Snapshots = append(l.result.Snapshots, child.path)
		case e.Type == tree.Dir && l.options.OneFileSystem && e.Device != n.dev:
			l.leave(n, child, &e)
		case e.Type == tree.Dir:
			if child.dir, err = n.dir.Dir(name); err == nil {
				child.dev = e.Device
				if !l.openedShare(n, &e, child.dir) {
					l.look(child)
				}
				child.dir.Close()
			}
		case l.visit != nil:
			l.visit(&e)
		default:
			l.result.Saved++
			l.result.Size += fileSize(&e)
		}
	}
}

// leave counts a file or folder that is left out.
func (l *looker) leave(n, child *dirNode, e *tree.Entry) {
	if l.visit != nil {
		return
	}

	p := report.LeftOutPath{Path: child.path, Dir: e.Type == tree.Dir}
	if p.Dir {
		l.count(n, e.Name, &p)
	} else {
		p.Files, p.Bytes = 1, fileSize(e)
	}
	l.result.Places++
	l.result.Files += p.Files
	l.result.Bytes += p.Bytes
	if l.result.Biggest = append(l.result.Biggest, p); len(l.result.Biggest) == 4*maxBiggest {
		slices.SortStableFunc(l.result.Biggest, bigger)
		l.result.Biggest = l.result.Biggest[:maxBiggest]
	}
}

// count adds up the files in a folder.
func (l *looker) count(up *dirNode, name string, p *report.LeftOutPath) {
	d, err := up.dir.Dir(name)
	if err != nil {
		return
	}
	n := &dirNode{path: tree.Join(up.path, name), dir: d}
	defer d.Close()
	names, err := d.Names()
	if err != nil {
		return
	}
	for _, name := range names {
		if l.ctx.Err() != nil {
			return
		}
		var e tree.Entry
		if l.isShare(n, name) || d.Stat(name, &e) != nil || e.Type == 0 || e.InCloud {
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
