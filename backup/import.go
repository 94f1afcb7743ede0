package backup

import (
	"cmp"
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
	Partial   []string             `json:"partial"`   // IDs of earlier copies that lack files, which were unreadable
	Files     int64                `json:"files"`     // files in the copied snapshots
	Bytes     int64                `json:"bytes"`     // size of these files
	Read      int64                `json:"read"`      // bytes of content that were read from the other repository
	Uploaded  int64                `json:"uploaded"`  // bytes sent
	Failed    []report.FileError   `json:"failed"`    // unreadable files; their snapshots mark them as missing
}

// Add adds the result of another import to r.
func (r *ImportReport) Add(other ImportReport) {
	r.Snapshots = append(r.Snapshots, other.Snapshots...)
	r.Present += other.Present
	r.Partial = append(r.Partial, other.Partial...)
	r.Files += other.Files
	r.Bytes += other.Bytes
	r.Read += other.Read
	r.Uploaded += other.Uploaded
	r.Failed = append(r.Failed, other.Failed...)
}

// foreign is a repository that snapshots are imported from. Its methods fail only if that repository cannot be read.
// In this file, "there" refers to the foreign repository and "here" to the destination.
type foreign interface {
	// dir returns the entries of a directory, ascending by name.
	dir(ctx context.Context, e *foreignEntry) ([]foreignEntry, error)
	// open returns the data of a file, without its holes.
	open(ctx context.Context, e *foreignEntry) io.Reader
}

// foreignSnapshot is a snapshot in the foreign repository. Origin holds its original ID, and its root directory is in
// top rather than Root.
type foreignSnapshot struct {
	snapshot.Snapshot
	top foreignEntry
}

// foreignEntry is an entry of another repository. Content and Subtree are empty until it is imported.
type foreignEntry struct {
	tree.Entry
	key  string // equal for files with equal content, and for equal directories
	from any    // the location of the content in the other repository
}

// importer imports snapshots, keeping track of the files and directories that the destination already has.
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
	lost      []string          // likewise: the paths that could not be read
	dirs      map[string]knownDir
	files     map[string]content
}

// knownDir is an already imported directory and the totals of its contents.
type knownDir struct {
	id                  chunk.ID
	size                int64
	count               uint64
	files, dirs, others int64
}

// content lists the chunks of an imported file.
type content struct {
	ids   []chunk.ID
	flags uint8 // the flags that depend on the content
}

func contentOf(e *tree.Entry) content {
	return content{ids: e.Content, flags: e.Flags & (tree.Indirect | tree.Noise)}
}

// importSnapshots copies the given snapshots from another repository, skipping those that the destination already
// has. The snapshots must be sorted oldest first. An interrupted import keeps the finished snapshots, and the next
// run picks up the rest.
func importSnapshots(
	ctx context.Context, from foreign, there []*foreignSnapshot, to *snapshot.Catalog, progress func(report.Progress),
) (ImportReport, error) {
	b := &importer{
		to:       to,
		from:     from,
		progress: progress,
		started:  time.Now(),
		dirs:     make(map[string]knownDir),
		files:    make(map[string]content),
	}

	err := b.all(upstream.LongTask(ctx), there)
	b.result.Failed = b.log.Report(report.Statistics{}).Failed
	return b.result, err
}

// byOrigin indexes the destination's snapshots by the IDs of their originals.
type byOrigin map[string][]*snapshot.Snapshot

func (known byOrigin) add(s *snapshot.Snapshot) { known[s.Origin] = append(known[s.Origin], s) }

// copyOf returns the previously imported copy of f, or nil. Each copy records its original's ID, but an attacker could
// forge that, so the machine history and timestamp must match too. Snapshots from other backup tools are matched by ID
// alone.
func (known byOrigin) copyOf(f *foreignSnapshot) *snapshot.Snapshot {
	for _, s := range known[f.Origin] {
		if f.History == "" || (s.History == f.History && s.Order().Equal(f.Order())) {
			return s
		}
	}
	return nil
}

// all imports every snapshot that has not been imported before.
func (b *importer) all(ctx context.Context, there []*foreignSnapshot) (err error) {
	b.publisher, err = b.to.Begin(ctx)
	if err != nil {
		return err
	}

	known := make(byOrigin)
	for _, s := range b.publisher.All {
		known.add(s)
	}
	if err := b.seed(ctx, there, known); err != nil {
		return err
	}

	for _, f := range there {
		if s := known.copyOf(f); s != nil {
			b.result.Present++

			// An earlier import could not read some files that the original has.
			if s.Partial && !f.Partial {
				b.result.Partial = append(b.result.Partial, s.ID)
			}
			continue
		}

		s, err := b.snapshot(ctx, f)
		if err != nil {
			return fmt.Errorf("snapshot of %s: %w", f.Time.Local().Format(time.DateTime), err)
		}
		known.add(s)
		b.result.Snapshots = append(b.result.Snapshots, s)
	}
	return nil
}

// seed primes the importer's cache with content copied by earlier imports, so that it is not read again. It finds that
// content in the last imported snapshot before each new one.
func (b *importer) seed(ctx context.Context, there []*foreignSnapshot, known byOrigin) error {
	// For each host and path, newest has the last imported snapshot before the next new one.
	newest := make(map[string]*foreignSnapshot)
	for _, f := range there {
		group := fmt.Sprintf("%q %q", f.Host, f.Path)
		if known.copyOf(f) != nil {
			newest[group] = f
			continue
		}

		old := newest[group]
		if old == nil {
			continue
		}
		if err := b.reconcile(ctx, &old.top, &known.copyOf(old).Root); err != nil {
			return err
		}
		delete(newest, group)
	}
	return nil
}

// reconcile compares a source directory with its imported copy, and caches the files and directories that are already
// fully stored. The import can then skip them. Unreadable entries are not cached. It fails only if ctx is done.
func (b *importer) reconcile(ctx context.Context, there *foreignEntry, here *tree.Entry) error {
	_, known := b.dirs[there.key]
	if known || here.Flags&tree.Missing != 0 {
		return ctx.Err()
	}
	originals, err := b.from.dir(ctx, there)
	if err != nil {
		return ctx.Err()
	}
	copies, err := b.to.Store.Dir(ctx, here.Subtree)
	if err != nil {
		return ctx.Err()
	}

	// whole stays true while each original has a complete copy.
	whole := len(originals) == len(copies)
	sum := knownDir{id: here.Subtree, size: here.Size, count: here.Count}
	for i := range originals {
		original := &originals[i]
		copied := findEntry(copies, original.Name)
		if copied == nil || copied.Type != original.Type || copied.Flags&tree.Missing != 0 {
			whole = false
			continue
		}

		switch original.Type {
		case tree.Dir:
			if err := b.reconcile(ctx, original, copied); err != nil {
				return err
			}
			below, equal := b.dirs[original.key]
			whole = whole && equal
			sum.files += below.files
			sum.dirs += below.dirs + 1
			sum.others += below.others
		case tree.File:
			sum.files++
			if b.hasContent(ctx, copied) && copied.Size == original.Size {
				b.files[original.key] = contentOf(copied)
			} else {
				whole = false
			}
		default:
			sum.others++
		}
	}

	if whole && b.to.Store.Has(here.Subtree, nil) {
		b.dirs[there.key] = sum
	}
	return ctx.Err()
}

// findEntry returns the entry with the given name, or nil. The entries must be sorted by name.
func findEntry(entries []tree.Entry, name string) *tree.Entry {
	i, found := slices.BinarySearchFunc(entries, name, func(e tree.Entry, name string) int {
		return strings.Compare(e.Name, name)
	})
	if !found {
		return nil
	}
	return &entries[i]
}

// hasContent reports whether the destination repository has all chunks of a file, including the indirect chunks that
// hold a large file's list of chunk IDs.
func (b *importer) hasContent(ctx context.Context, file *tree.Entry) bool {
	ids, err := b.to.Store.FileIDs(ctx, file)
	return err == nil && b.to.Store.HasAll(ids) && b.to.Store.HasAll(file.Content)
}

// snapshot imports the files of f, and publishes the copy.
func (b *importer) snapshot(ctx context.Context, f *foreignSnapshot) (*snapshot.Snapshot, error) {
	b.stats = report.Statistics{}
	b.lost = nil
	b.intake = scan.NewIntake(ctx, b.to.Store)
	failures := b.log.Failures()

	top := f.top.Entry
	if err := top.FitXattrs(); err != nil {
		b.log.Failed("/", err)
	}
	b.intake.Fail(b.dir(b.intake.Context(), "", &f.top, &top))
	if err := b.intake.Finish(); err != nil {
		return nil, err
	}
	b.stats.Added = b.intake.Added()
	b.stats.Uploaded = b.intake.Uploaded()
	b.stats.Packs = b.intake.Packs()

	s := f.Snapshot
	s.Root = top
	s.Stats = b.stats
	s.Partial = s.Partial || b.log.Failures() > failures
	s.Exceptions = s.WithLost(b.lost)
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
	known, isKnown := b.dirs[there.key]
	if isKnown && e.Flags&tree.Missing == 0 {
		b.reuseDir(known, e)
		return ctx.Err()
	}

	before := b.stats
	b.reportProgress(path)
	originals, err := b.readDir(ctx, path, there, e)
	if err != nil {
		return err
	}

	failures := b.log.Failures()
	copies := make([]tree.Entry, len(originals))
	for i := range originals {
		copies[i] = originals[i].Entry
		childPath := path + "/" + copies[i].Name
		if err := copies[i].FitXattrs(); err != nil {
			b.log.Failed(childPath, err)
		}
		if err := b.entry(ctx, childPath, &originals[i], &copies[i]); err != nil {
			return err
		}
	}
	if err := b.intake.Dir(e, copies); err != nil {
		return err
	}

	// Later snapshots may reuse the directory only if nothing in it has failed.
	if b.log.Failures() == failures && e.Flags&tree.Missing == 0 {
		b.dirs[there.key] = knownDir{
			id:     e.Subtree,
			size:   e.Size,
			count:  e.Count,
			files:  b.stats.Files - before.Files,
			dirs:   b.stats.Dirs - before.Dirs,
			others: b.stats.Others - before.Others,
		}
	}
	return nil
}

// reuseDir points e at an already imported directory and adds its totals to the statistics.
func (b *importer) reuseDir(known knownDir, e *tree.Entry) {
	e.Subtree = known.id
	e.Size = known.size
	e.Count = known.count

	b.stats.Bytes += known.size
	b.stats.Files += known.files
	b.stats.Unchanged += known.files
	b.stats.Dirs += known.dirs
	b.stats.Others += known.others
}

func (b *importer) reportProgress(path string) {
	if b.progress == nil {
		return
	}
	b.progress(report.Progress{
		Phase:   "import",
		Started: b.started,
		Files:   b.result.Files + b.stats.Files,
		Bytes:   b.result.Bytes + b.stats.Bytes,
		Current: path,
	})
}

// readDir returns the entries of a directory of the other repository. If the directory is unreadable, readDir records
// the failure and marks e as missing. It returns an error only if ctx is done, or if the directory may become readable.
func (b *importer) readDir(
	ctx context.Context, path string, there *foreignEntry, e *tree.Entry,
) ([]foreignEntry, error) {
	if e.Flags&tree.Missing != 0 {
		return nil, nil
	}

	entries, err := b.from.dir(ctx, there)
	if err == nil || mayBecomeReadable(err) {
		return entries, err
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}

	b.log.Failed(path+"/", err)
	b.lost = append(b.lost, cmp.Or(path, "/"))
	e.Flags |= tree.Missing
	return nil, nil
}

// entry imports the content of a file or directory from the source repository. It updates e, the corresponding entry
// in the new snapshot, to refer to the imported content. Entries of other types are only counted.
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

// file imports the content of a file from the source repository, and stores the new chunk IDs in e, the copy of the
// file's entry. If the file is unreadable, e is marked as missing.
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
	case mayBecomeReadable(src.err):
		return src.err
	case src.err == nil && !errors.Is(err, io.ErrUnexpectedEOF):
		// The data was read, but could not be stored.
		return err
	}

	b.log.Failed(path, err)

	// The original is unreadable or too short. The copy keeps only the metadata of the file.
	b.stats.Bytes -= e.Size
	b.lost = append(b.lost, path)
	e.Flags |= tree.Missing
	e.Content = nil
	e.Holes = nil
	e.Size = 0
	return nil
}

// mayBecomeReadable reports whether a read failed for a reason other than damage. An import stops at such an error,
// because a later run would not replace a copy that lacks the file.
func mayBecomeReadable(err error) bool {
	return errors.Is(err, report.ErrVersion) || errors.Is(err, upstream.ErrUnavailable)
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
