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
	to        *snapshot.Catalog
	from      foreign
	publisher *snapshot.Publisher
	intake    *scan.Intake
	log       report.Log
	progress  func(report.Progress)
	started   time.Time
	result    ImportReport
	stats     report.Statistics // of the current snapshot
	dirs      map[string]knownDir
	files     map[string]content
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
	b.result.Failed = b.log.Report(report.Statistics{}).Failed
	return b.result, err
}

func (b *importer) all(ctx context.Context, there []*foreignSnapshot) (err error) {
	if b.publisher, err = b.to.Begin(ctx); err != nil {
		return err
	}
	known := make(map[string]*snapshot.Snapshot)
	for _, s := range b.publisher.All {
		known[s.Origin] = s
	}
	if err := b.seed(ctx, there, known); err != nil {
		return err
	}
	for _, f := range there {
		if s := known[f.Origin]; s != nil {
			b.result.Present++
			if s.Partial && !f.Partial {
				b.result.Partial = append(b.result.Partial, s.ID)
			}
			continue
		}
		s, err := b.snapshot(ctx, f)
		if err != nil {
			return fmt.Errorf("snapshot of %s: %w", f.Time.Local().Format(time.DateTime), err)
		}
		known[f.Origin] = s
		b.result.Snapshots = append(b.result.Snapshots, s)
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
	b.stats = report.Statistics{}
	failures := b.log.Failures()
	b.intake = scan.NewIntake(ctx, b.to.Store)
	top := f.top.Entry
	if err := top.FitXattrs(); err != nil {
		b.log.Failed("/", err)
	}
	b.intake.Fail(b.dir(b.intake.Context(), "", &f.top, &top))
	if err := b.intake.Finish(); err != nil {
		return nil, err
	}
	s := f.Snapshot
	b.stats.Added, b.stats.Uploaded, b.stats.Packs = b.intake.Added(), b.intake.Uploaded(), b.intake.Packs()
	s.Root, s.Stats, s.Partial = top, b.stats, s.Partial || b.log.Failures() > failures
	if err := b.publisher.Publish(ctx, &s); err != nil {
		return nil, err
	}
	b.result.Files += b.stats.Files
	b.result.Bytes += b.stats.Bytes
	b.result.Read += b.stats.Read
	b.result.Uploaded += b.stats.Uploaded
	return &s, nil
}

// dir imports a directory with everything below it, and sets Subtree, Size and Count of e.
func (b *importer) dir(ctx context.Context, path string, there *foreignEntry, e *tree.Entry) error {
	b.stats.Dirs++
	if known, ok := b.dirs[there.key]; ok && e.Flags&tree.Missing == 0 {
		e.Subtree, e.Size, e.Count = known.id, known.size, known.count
		b.stats.Bytes += known.size
		b.stats.Files += known.files
		b.stats.Unchanged += known.files
		b.stats.Dirs += known.dirs
		b.stats.Others += known.others
		return ctx.Err()
	}
	before := b.stats
	if b.progress != nil {
		b.progress(report.Progress{Phase: "import", Started: b.started, Files: b.result.Files + b.stats.Files, Bytes: b.result.Bytes + b.stats.Bytes, Current: path})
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
	if err := b.intake.Dir(e, out); err != nil {
		return err
	}
	if b.log.Failures() == failures && e.Flags&tree.Missing == 0 {
		b.dirs[there.key] = knownDir{e.Subtree, e.Size, e.Count, b.stats.Files - before.Files, b.stats.Dirs - before.Dirs, b.stats.Others - before.Others}
	}
	return nil
}

func (b *importer) entry(ctx context.Context, path string, there *foreignEntry, e *tree.Entry) error {
	switch e.Type {
	case tree.Dir:
		return b.dir(ctx, path, there, e)
	case tree.File:
		b.stats.Files++
		b.stats.Bytes += e.Size
		return b.file(ctx, path, there, e)
	}
	b.stats.Others++
	return ctx.Err()
}

func (b *importer) file(ctx context.Context, path string, there *foreignEntry, e *tree.Entry) error {
	if e.Flags&tree.Missing != 0 {
		return nil
	}
	if known, ok := b.files[there.key]; ok {
		e.Content = known.ids
		e.Flags |= known.flags
		b.stats.Unchanged++
		return ctx.Err()
	}
	src := &trackingReader{r: b.from.open(ctx, there)}
	b.stats.New++
	err := b.intake.File(e, src)
	b.stats.Read += src.n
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
	b.stats.Bytes -= e.Size
	e.Flags |= tree.Missing
	e.Content, e.Holes, e.Size = nil, nil, 0
	return nil
}

// trackingReader remembers read errors, so that the caller can distinguish them from write errors.
type trackingReader struct {
	r   io.Reader
	n   int64
	err error
}

func (w *trackingReader) Read(p []byte) (int, error) {
	n, err := w.r.Read(p)
	w.n += int64(n)
	if err != nil && err != io.EOF {
		w.err = err
	}
	return n, err
}
