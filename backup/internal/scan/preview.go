package scan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"coffer/backup/internal/store"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// Preview lists the files that a scan would find new or changed since o.Parent. It compares only metadata, and writes
// nothing to st.
func Preview(ctx context.Context, st *store.Store, o Options) (report.Preview, error) {
	l := &dryRun{scanner: &scanner{run: newRun(&o)}, preview: new(report.Preview)}
	l.store = st
	_, err := l.walk(ctx)
	return *l.preview, cmp.Or(ctx.Err(), err, l.err)
}

// loadPrevious loads the previous snapshot's listing of the directory n, so that a dry run can compare against it.
// Outside a dry run it does nothing.
func (r *dryRun) loadPrevious(n *dirNode, old *tree.Entry) {
	if r.preview == nil || r.err != nil || !isListed(old) {
		return
	}

	var err error
	if n.previous, err = r.store.Dir(r.ctx, old.Subtree); err != nil {
		r.err = fmt.Errorf("reading %s in the last backup: %w", n.path, err)
	}
}

// unreadable adds an error to the preview, unless it is one that a backup would ignore.
func (r *dryRun) unreadable(path string, err error) {
	if r.preview != nil && !errors.Is(err, fs.ErrNotExist) {
		r.preview.Failed = append(r.preview.Failed, report.NewFileError(path, err))
	}
}

// compare counts the file e of directory n in the preview, and lists the file if it is new or has changed since the
// previous snapshot. It ignores entries that are not regular files.
func (r *dryRun) compare(n *dirNode, e *tree.Entry) {
	p := r.preview
	if p == nil || e.Type != tree.File || n.isSharedMemory(e.Name) {
		return
	}

	p.Files++
	p.Bytes += e.Size
	old := find(n.previous, e.Name)
	if old != nil && e.Size == old.Size && sameMeta(e, old) {
		return
	}

	path := tree.Join(n.path, e.Name)
	file, err := n.dir.File(e.Name)
	if err != nil {
		r.unreadable(path, err)
		return
	}
	file.Close()

	p.Read += e.Size
	if isFile(old) {
		p.Changed = append(p.Changed, path)
	} else {
		p.New = append(p.New, path)
	}
}

// isSharedMemory reports whether name is the shared-memory (-shm) file of an SQLite database. Such files are never
// backed up.
func (n *dirNode) isSharedMemory(name string) bool {
	database, ok := strings.CutSuffix(name, osfs.Shm)
	return ok && n.countsAsDatabase(database, false)
}
