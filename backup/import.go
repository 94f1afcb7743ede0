package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/scan"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/upstream"
)

// ImportReport is the result of an import.
type ImportReport struct {
	Snapshots []*snapshot.Snapshot `json:"snapshots"` // snapshots that were copied
	Present   int                  `json:"present"`   // snapshots that an earlier run had copied
	Partial   []string             `json:"partial"`   // IDs of earlier copies that lack files, because that run could not read them
	Files     int64                `json:"files"`     // files in the copied snapshots
	Bytes     int64                `json:"bytes"`     // size of these files
	Read      int64                `json:"read"`      // bytes of content that were read from the other repository
	Uploaded  int64                `json:"uploaded"`  // bytes sent
	Failed    []report.FileError   `json:"failed"`    // files that could not be read; their snapshots mark them as missing
}

// foreign is another repository, from which snapshots are imported. Its methods return an error
// only if they cannot read that repository.
type foreign interface {
	// dir returns the entries of a directory, ascending by name.
	dir(ctx context.Context, e *foreignEntry) ([]foreignEntry, error)
	// open returns the data of a file, without its holes.
	open(ctx context.Context, e *foreignEntry) io.Reader
}

// foreignSnapshot is a snapshot of another repository. Origin contains its ID there. Its top directory is in top, and
// not in Root.
type foreignSnapshot struct {
	snapshot.Snapshot
	top foreignEntry
}

// foreignEntry is an entry of another repository. Content and Subtree are empty until it is imported.
type foreignEntry struct {
	tree.Entry
	key  string // equal for files with equal content, and for equal directories
	from any    // what the other repository needs to find the content
}

// importer imports snapshots, and remembers the files and directories that are already here.
type importer struct {
	to       *snapshot.Catalog
	from     foreign
	run      *snapshot.Publisher
	in       *scan.Intake
	log      report.Log
	progress func(report.Progress)
	started  time.Time
	rep      ImportReport
	stat     report.Statistics // of the current snapshot
	dirs     map[string]knownDir
	files    map[string]content
}

// knownDir is a directory that is already stored here, with the size of its content.
type knownDir struct {
	id                  chunk.ID
	size                int64
	count               uint64
	files, dirs, others int64
}

// content says where this repository stores the content of a file.
type content struct {
	ids   []chunk.ID
	flags uint8 // the flags that depend on the content
}

func contentOf(e *tree.Entry) content {
	return content{ids: e.Content, flags: e.Flags & (tree.Indirect | tree.Noise)}
}

// importSnapshots imports the snapshots that are not here yet. They must be sorted, oldest first. If it is interrupted, finished
// snapshots stay, and the next run imports the others.
func importSnapshots(ctx context.Context, from foreign, there []*foreignSnapshot, to *snapshot.Catalog, progress func(report.Progress)) (ImportReport, error) {
	b := &importer{to: to, from: from, progress: progress, started: time.Now(), dirs: make(map[string]knownDir), files: make(map[string]content)}
	err := b.all(upstream.LongTask(ctx), there)
	b.rep.Failed = b.log.Report(report.Statistics{}).Failed
	return b.rep, err
}

func (b *importer) all(ctx context.Context, there []*foreignSnapshot) (err error) {
	if b.run, err = b.to.Begin(ctx); err != nil {
		return err
	}
	known := make(map[string]*snapshot.Snapshot)
	for _, s := range b.run.All {
		known[s.Origin] = s
	}
	if err := b.seed(ctx, there, known); err != nil {
		return err
	}
	for _, f := range there {
		if s := known[f.Origin]; s != nil {
			b.rep.Present++
			if s.Partial && !f.Partial {
				b.rep.Partial = append(b.rep.Partial, s.ID)
			}
			continue
		}
		s, err := b.snapshot(ctx, f)
		if err != nil {
			return fmt.Errorf("snapshot of %s: %w", f.Time.Local().Format(time.DateTime), err)
		}
		known[f.Origin] = s
		b.rep.Snapshots = append(b.rep.Snapshots, s)
	}
	return nil
}

// seed compares the snapshots of earlier imports with their originals, and remembers the files that are equal. The
// import does not read these files again.
func (b *importer) seed(ctx context.Context, there []*foreignSnapshot, known map[string]*snapshot.Snapshot) error {
	newest := make(map[string]*foreignSnapshot) // by host and path: the last imported snapshot before the first new one
	for _, f := range there {
		group := fmt.Sprintf("%q %q", f.Host, f.Path)
		if known[f.Origin] != nil {
			newest[group] = f
		} else if old := newest[group]; old != nil {
			if err := b.reconcile(ctx, &old.top, &known[old.Origin].Root); err != nil {
				return err
			}
			delete(newest, group)
		}
	}
	return nil
}

// reconcile compares a directory of the other repository with its copy here, and remembers the equal files and directories.
// Files and directories that cannot be read are imported again.
func (b *importer) reconcile(ctx context.Context, there *foreignEntry, here *tree.Entry) error {
	if _, ok := b.dirs[there.key]; ok || here.Flags&tree.Missing != 0 {
		return ctx.Err()
	}
	entries, err := b.from.dir(ctx, there)
	if err != nil {
		return ctx.Err()
	}
	mine, err := b.to.Store.Dir(ctx, here.Subtree)
	if err != nil {
		return ctx.Err()
	}
	whole := len(entries) == len(mine)
	sum := knownDir{id: here.Subtree, size: here.Size, count: here.Count}
	for i := range entries {
		e := &entries[i]
		j, ok := slices.BinarySearchFunc(mine, e.Name, func(m tree.Entry, name string) int { return strings.Compare(m.Name, name) })
		if !ok || mine[j].Type != e.Type || mine[j].Flags&tree.Missing != 0 {
			whole = false
			continue
		}
		switch m := &mine[j]; e.Type {
		case tree.Dir:
			if err := b.reconcile(ctx, e, m); err != nil {
				return err
			}
			sub, ok := b.dirs[e.key]
			whole = whole && ok
			sum.files, sum.dirs, sum.others = sum.files+sub.files, sum.dirs+sub.dirs+1, sum.others+sub.others
		case tree.File:
			sum.files++
			if ids, err := b.to.Store.FileIDs(ctx, m); err == nil && b.to.Store.HasAll(ids) && b.to.Store.HasAll(m.Content) && m.Size == e.Size {
				b.files[e.key] = contentOf(m)
			} else {
				whole = false
			}
		default:
			sum.others++
		}
	}
	if whole && b.to.Store.HasAll([]chunk.ID{here.Subtree}) {
		b.dirs[there.key] = sum
	}
	return ctx.Err()
}

func (b *importer) snapshot(ctx context.Context, f *foreignSnapshot) (*snapshot.Snapshot, error) {
	b.stat = report.Statistics{}
	failures := b.log.Failures()
	b.in = scan.NewIntake(ctx, b.to.Store)
	top := f.top.Entry
	if err := top.FitXattrs(); err != nil {
		b.log.Failed("/", err)
	}
	b.in.Fail(b.dir(b.in.Context(), "", &f.top, &top))
	if err := b.in.Finish(); err != nil {
		return nil, err
	}
	s := f.Snapshot
	b.stat.Added, b.stat.Uploaded, b.stat.Packs = b.in.Added(), b.in.Uploaded(), b.in.Packs()
	s.Root, s.Stats, s.Partial = top, b.stat, s.Partial || b.log.Failures() > failures
	if err := b.run.Publish(ctx, &s); err != nil {
		return nil, err
	}
	b.rep.Files += b.stat.Files
	b.rep.Bytes += b.stat.Bytes
	b.rep.Read += b.stat.Read
	b.rep.Uploaded += b.stat.Uploaded
	return &s, nil
}

// dir imports a directory with everything below it, and sets Subtree, Size and Count of e.
func (b *importer) dir(ctx context.Context, path string, there *foreignEntry, e *tree.Entry) error {
	b.stat.Dirs++
	if known, ok := b.dirs[there.key]; ok && e.Flags&tree.Missing == 0 {
		e.Subtree, e.Size, e.Count = known.id, known.size, known.count
		b.stat.Bytes += known.size
		b.stat.Files += known.files
		b.stat.Unchanged += known.files
		b.stat.Dirs += known.dirs
		b.stat.Others += known.others
		return ctx.Err()
	}
	before := b.stat
	if b.progress != nil {
		b.progress(report.Progress{Phase: "import", Started: b.started, Files: b.rep.Files + b.stat.Files, Bytes: b.rep.Bytes + b.stat.Bytes, Current: path})
	}
	var entries []foreignEntry
	var err error
	if e.Flags&tree.Missing == 0 {
		entries, err = b.from.dir(ctx, there)
	}
	if err != nil {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		b.log.Failed(path+"/", err)
		e.Flags |= tree.Missing
		entries = nil
	}
	failures := b.log.Failures()
	out := make([]tree.Entry, len(entries))
	for i := range entries {
		out[i] = entries[i].Entry
		if err := out[i].FitXattrs(); err != nil {
			b.log.Failed(path+"/"+out[i].Name, err)
		}
		if err := b.entry(ctx, path+"/"+out[i].Name, &entries[i], &out[i]); err != nil {
			return err
		}
	}
	if err := b.in.Dir(e, out); err != nil {
		return err
	}
	if b.log.Failures() == failures && e.Flags&tree.Missing == 0 {
		b.dirs[there.key] = knownDir{e.Subtree, e.Size, e.Count, b.stat.Files - before.Files, b.stat.Dirs - before.Dirs, b.stat.Others - before.Others}
	}
	return nil
}

func (b *importer) entry(ctx context.Context, path string, there *foreignEntry, e *tree.Entry) error {
	switch e.Type {
	case tree.Dir:
		return b.dir(ctx, path, there, e)
	case tree.File:
		b.stat.Files++
		b.stat.Bytes += e.Size
		return b.file(ctx, path, there, e)
	}
	b.stat.Others++
	return ctx.Err()
}

func (b *importer) file(ctx context.Context, path string, there *foreignEntry, e *tree.Entry) error {
	if e.Flags&tree.Missing != 0 {
		return nil
	}
	if known, ok := b.files[there.key]; ok {
		e.Content = known.ids
		e.Flags |= known.flags
		b.stat.Unchanged++
		return ctx.Err()
	}
	src := &watched{r: b.from.open(ctx, there)}
	b.stat.New++
	err := b.in.File(e, src)
	b.stat.Read += src.n
	switch {
	case err == nil:
		b.files[there.key] = contentOf(e)
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case src.err == nil && !errors.Is(err, io.ErrUnexpectedEOF):
		return err // the data could not be stored
	}
	b.log.Failed(path, err)
	b.stat.Bytes -= e.Size
	e.Flags |= tree.Missing
	e.Content, e.Holes, e.Size = nil, nil, 0
	return nil
}

// watched remembers read errors, so that the caller can distinguish them from write errors.
type watched struct {
	r   io.Reader
	n   int64
	err error
}

func (w *watched) Read(p []byte) (int, error) {
	n, err := w.r.Read(p)
	w.n += int64(n)
	if err != nil && err != io.EOF {
		w.err = err
	}
	return n, err
}
