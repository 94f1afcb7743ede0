package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/scan"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/upstream"
)

// ImportReport is the result of an import.
type ImportReport struct {
	Snapshots []*snapshot.Snapshot `json:"snapshots"` // snapshots that were copied
	Existing  int                  `json:"present"`   // snapshots that an earlier run had copied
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
	r.Existing += other.Existing
	r.Partial = append(r.Partial, other.Partial...)
	r.Files += other.Files
	r.Bytes += other.Bytes
	r.Read += other.Read
	r.Uploaded += other.Uploaded
	r.Failed = append(r.Failed, other.Failed...)
}

// addCopy counts a snapshot that was copied with the given statistics.
func (r *ImportReport) addCopy(s *snapshot.Snapshot, stats report.Statistics) {
	r.Snapshots = append(r.Snapshots, s)
	r.Files += stats.Files
	r.Bytes += stats.Bytes
	r.Read += stats.Read
}

// foreign is a repository that snapshots are imported from. Its methods fail only if that repository cannot be read.
type foreign interface {
	// dir returns the entries of a directory, ascending by name.
	dir(ctx context.Context, e *foreignEntry) ([]foreignEntry, error)
	// prefetch loads directories with concurrent requests, so that dir need not wait for each.
	prefetch(ctx context.Context, dirs []*foreignEntry)
	// pieces returns the chunks of a file, in order.
	pieces(ctx context.Context, e *foreignEntry) ([]piece, error)
	// read fetches pieces of one pack, sorted by location, and returns a result for each. Calls may be concurrent.
	read(ctx context.Context, pieces []piece) []fetched
	// hasChunksOf reports whether the same data has the same chunks in the destination.
	hasChunksOf(to *store.Store) bool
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

// A batch ends after this many snapshots, or with the snapshot that brings its new content to this many bytes. The limits bound
// what an interrupted import has to repeat.
const (
	batchSnapshots = 256
	batchBytes     = 1 << 30
)

// importer imports snapshots, keeping track of the files and directories that the destination already has.
//
// It works in batches, whose snapshots share packs and are confirmed together. It first searches them for new content, then copies
// that in the order of the other repository's packs, and finally stores the directories and publishes the snapshots.
type importer struct {
	to         *snapshot.Manager
	from       foreign
	sameChunks bool // see [foreign.hasChunksOf]
	publisher  *snapshot.Publisher
	intake     *scan.Intake
	log        report.Log
	progress   func(report.Progress)
	started    time.Time
	result     ImportReport

	fetched int64             // bytes of content that the current batch has copied
	stored  report.Statistics // Files and Bytes of the batch's snapshots whose directories are stored
	stats   report.Statistics // of the current snapshot
	lost    []string          // likewise: the paths that could not be read

	unsaved    byOrigin // earlier copies that lack data; their originals are imported again
	dirs       map[string]knownDir
	files      map[string]content
	lostDirs   map[string]error
	lostChunks map[chunk.ID]error // only with sameChunks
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
	fresh bool  // no snapshot has counted it as new yet
	read  int64 // bytes that were read for it
	err   error // why the original is unreadable
}

func contentOf(e *tree.Entry) content {
	return content{ids: e.Content, flags: e.Flags & (tree.Indirect | tree.HighEntropy)}
}

// justRead marks c as the result of reading n bytes.
func (c content) justRead(n int64) content {
	c.fresh = true
	c.read = n
	return c
}

// importSnapshots copies the given snapshots from another repository, skipping those that the destination already
// has with all their data. The snapshots must be sorted oldest first. An interrupted import keeps the finished batches, and the
// next run picks up the rest.
func importSnapshots(
	ctx context.Context, from foreign, source []*foreignSnapshot, to *snapshot.Manager, progress func(report.Progress),
) (ImportReport, error) {
	first, err := importInBatches(ctx, from, source, to, batchSnapshots, progress)
	if !errors.Is(err, report.ErrVersion) {
		return first, err
	}

	// Data from a newer coffer fails its whole batch, although the snapshots before it can be copied.
	rest, err := importInBatches(ctx, from, source, to, 1, progress)
	rest.Existing, rest.Partial = 0, nil // the first attempt has counted them
	first.Add(rest)
	return first, err
}

// importInBatches implements [importSnapshots] with at most size snapshots in a batch.
func importInBatches(
	ctx context.Context, from foreign, source []*foreignSnapshot, to *snapshot.Manager, size int, progress func(report.Progress),
) (ImportReport, error) {
	im := &importer{
		to:         to,
		from:       from,
		progress:   progress,
		started:    time.Now(),
		unsaved:    make(byOrigin),
		dirs:       make(map[string]knownDir),
		files:      make(map[string]content),
		sameChunks: from.hasChunksOf(to.Store),
		lostDirs:   make(map[string]error),
		lostChunks: make(map[chunk.ID]error),
	}

	err := im.all(upstream.LongTask(ctx), source, size)
	im.result.Failed = im.log.Report(report.Statistics{}).Failed
	return im.result, err
}

// byOrigin indexes the destination's snapshots by the IDs of their originals.
type byOrigin map[string][]*snapshot.Snapshot

func (known byOrigin) add(s *snapshot.Snapshot) { known[s.Origin] = append(known[s.Origin], s) }

// copiesOf returns the previously imported copies of f. Each copy records its original's ID, but an attacker could
// forge that, so the machine ID and timestamp must match too. Snapshots from other backup tools are matched by ID
// alone.
func (known byOrigin) copiesOf(f *foreignSnapshot) (copies []*snapshot.Snapshot) {
	for _, s := range known[f.Origin] {
		if f.MachineID == "" || (s.MachineID == f.MachineID && s.Order().Equal(f.Order())) {
			copies = append(copies, s)
		}
	}
	return copies
}

// copyOf returns a previously imported copy of f, or nil.
func (known byOrigin) copyOf(f *foreignSnapshot) *snapshot.Snapshot {
	return cmp.Or(known.copiesOf(f)...)
}

// savedCopies returns the earlier copies of the given snapshots that have all their data, and adds the others to im.unsaved.
func (im *importer) savedCopies(ctx context.Context, source []*foreignSnapshot) (byOrigin, error) {
	listed := make(byOrigin)
	for _, s := range im.publisher.Snapshots {
		listed.add(s)
	}
	var copies []*snapshot.Snapshot
	for _, f := range source {
		copies = append(copies, listed.copiesOf(f)...)
	}

	unsaved, err := im.publisher.Unsaved(ctx, copies)
	if err != nil {
		return nil, err
	}
	for _, s := range unsaved {
		im.unsaved.add(s)
		listed[s.Origin] = slices.DeleteFunc(listed[s.Origin], func(other *snapshot.Snapshot) bool { return other == s })
	}
	return listed, nil
}

// all imports every snapshot that has not been imported before.
func (im *importer) all(ctx context.Context, source []*foreignSnapshot, size int) (err error) {
	im.publisher, err = im.to.NewPublisher(ctx)
	if err != nil {
		return err
	}

	known, err := im.savedCopies(ctx, source)
	if err != nil {
		return err
	}
	if err := im.seed(ctx, source, known); err != nil {
		return err
	}

	var todo []*foreignSnapshot
	for _, f := range source {
		s := known.copyOf(f)
		if s == nil {
			known.add(&f.Snapshot)
			todo = append(todo, f)
			continue
		}
		im.result.Existing++

		// An earlier import could not read some files that the original has.
		if s.ID != "" && s.Partial && !f.Partial {
			im.result.Partial = append(im.result.Partial, s.ID)
		}
	}

	for len(todo) > 0 {
		n, err := im.batch(ctx, todo[:min(len(todo), size)])
		if err != nil {
			return fmt.Errorf("snapshots since %s: %w", todo[0].Time.Local().Format(time.DateTime), err)
		}
		todo = todo[n:]
	}
	return nil
}

// seed primes the importer's cache with content copied by earlier imports, so that it is not read again. It finds that
// content in the last imported snapshot before each new one, and in the copies that lack other data.
func (im *importer) seed(ctx context.Context, source []*foreignSnapshot, known byOrigin) error {
	// For each host and path, newest has the last imported snapshot before the next new one.
	newest := make(map[string]*foreignSnapshot)
	for _, f := range source {
		group := fmt.Sprintf("%q %q", f.Host, f.Path)
		if known.copyOf(f) != nil {
			newest[group] = f
			continue
		}

		if unsaved := im.unsaved.copyOf(f); unsaved != nil {
			if err := im.reconcile(ctx, &f.top, &unsaved.Root); err != nil {
				return err
			}
		}

		old := newest[group]
		if old == nil {
			continue
		}
		if err := im.reconcile(ctx, &old.top, &known.copyOf(old).Root); err != nil {
			return err
		}
		delete(newest, group)
	}
	return nil
}

// reconcile compares a source directory with its imported copy, and caches the files and directories that are already
// fully stored. The import can then skip them. Unreadable entries are not cached. It fails only if ctx is done.
func (im *importer) reconcile(ctx context.Context, source *foreignEntry, dest *tree.Entry) error {
	_, known := im.dirs[source.key]
	if known || dest.Flags&tree.Missing != 0 {
		return ctx.Err()
	}
	originals, err := im.from.dir(ctx, source)
	if err != nil {
		return ctx.Err()
	}
	copies, err := im.to.Store.Dir(ctx, dest.Subtree)
	if err != nil {
		return ctx.Err()
	}

	// whole stays true while each original has a complete copy.
	complete := len(originals) == len(copies)
	sum := knownDir{id: dest.Subtree, size: dest.Size, count: dest.Count}
	for i := range originals {
		original := &originals[i]
		copied := findEntry(copies, original.Name)
		if copied == nil || copied.Type != original.Type || copied.Flags&tree.Missing != 0 {
			complete = false
			continue
		}

		switch original.Type {
		case tree.Dir:
			if err := im.reconcile(ctx, original, copied); err != nil {
				return err
			}
			below, equal := im.dirs[original.key]
			complete = complete && equal
			sum.files += below.files
			sum.dirs += below.dirs + 1
			sum.others += below.others
		case tree.File:
			sum.files++
			if im.hasContent(ctx, copied) && copied.Size == original.Size {
				im.files[original.key] = contentOf(copied)
			} else {
				complete = false
			}
		default:
			sum.others++
		}
	}

	if complete && im.to.Store.HasDir(ctx, dest.Subtree) {
		im.dirs[source.key] = sum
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
func (im *importer) hasContent(ctx context.Context, file *tree.Entry) bool {
	ids, err := im.to.Store.FileIDs(ctx, file)
	return err == nil && im.to.Store.HasAll(ids) && im.to.Store.HasAll(file.Content)
}

// batch imports the first of the given snapshots, and returns how many.
func (im *importer) batch(ctx context.Context, source []*foreignSnapshot) (int, error) {
	im.fetched = 0
	im.stored = report.Statistics{}
	im.intake = scan.NewIntake(ctx, im.to.Store)
	copies, err := im.store(im.intake.Context(), source)
	im.intake.Fail(err)
	if err := im.intake.Finish(); err != nil {
		return 0, err
	}
	im.result.Uploaded += im.intake.Uploaded()
	im.shareUpload(copies)
	return len(copies), im.publish(ctx, source, copies)
}

// publish publishes the copies of the first snapshots of source. If storing one has supplied all that an earlier copy lacked,
// that copy stands for it.
func (im *importer) publish(ctx context.Context, source []*foreignSnapshot, copies []*snapshot.Snapshot) error {
	var fresh []*snapshot.Snapshot
	for i, s := range copies {
		earlier := im.unsaved.copyOf(source[i])
		if earlier != nil && earlier.Root.Subtree == s.Root.Subtree && im.publisher.IsSaved(ctx, earlier) {
			im.result.addCopy(earlier, s.Stats)
		} else {
			fresh = append(fresh, s)
		}
	}

	before := len(im.publisher.Snapshots)
	err := im.publisher.Publish(ctx, fresh...)
	for _, s := range im.publisher.Snapshots[before:] {
		im.result.addCopy(s, s.Stats)
	}
	return err
}

// store stores the files and directories of as many snapshots as make a batch, and returns their unpublished copies.
func (im *importer) store(ctx context.Context, source []*foreignSnapshot) (copies []*snapshot.Snapshot, err error) {
	w := newWanted()
	var tops []foreignEntry
	for _, f := range source {
		tops = append(tops, f.top)
	}
	im.prefetch(ctx, tops, w)

	n := 0
	for ; n < len(source) && w.bytes < batchBytes; n++ {
		if err := im.search(ctx, "", &source[n].top, w); err != nil {
			return nil, err
		}
	}

	if err := im.copyChunks(ctx, w.chunks); err != nil {
		return nil, err
	}
	if err := im.copyFiles(ctx, w.files); err != nil {
		return nil, err
	}

	for _, f := range source[:n] {
		s, err := im.snapshot(ctx, f)
		if err != nil {
			return nil, err
		}
		copies = append(copies, s)
	}
	return copies, nil
}

// shareUpload divides what a batch has uploaded among its snapshots, in proportion to their new content.
func (im *importer) shareUpload(copies []*snapshot.Snapshot) {
	// Each snapshot also has new directories, so none has the weight zero.
	var total float64
	for _, s := range copies {
		total += float64(s.Stats.Read + 1)
	}
	for _, s := range copies {
		share := float64(s.Stats.Read+1) / total
		s.Stats.Added = int64(share * float64(im.intake.Added()))
		s.Stats.Uploaded = int64(share * float64(im.intake.Uploaded()))
		s.Stats.Packs = int64(share * float64(im.intake.Packs()))
	}
}

// snapshot stores the directories of f, whose content has been copied, and returns the unpublished copy.
func (im *importer) snapshot(ctx context.Context, f *foreignSnapshot) (*snapshot.Snapshot, error) {
	im.lost = nil
	failures := im.log.Failures()

	top := f.top.Entry
	if err := top.LimitXattrs(); err != nil {
		im.log.Failed("/", err)
	}
	if err := im.dir(ctx, "", &f.top, &top); err != nil {
		return nil, err
	}

	s := f.Snapshot
	s.Root = top
	s.Stats = im.stats
	s.Partial = s.Partial || im.log.Failures() > failures
	s.Exceptions = s.WithLost(im.lost)

	im.stored.Files += im.stats.Files
	im.stored.Bytes += im.stats.Bytes
	im.stats = report.Statistics{}
	return &s, nil
}

// dir imports a directory with everything below it, and sets Subtree, Size and Count of e.
func (im *importer) dir(ctx context.Context, path string, source *foreignEntry, e *tree.Entry) error {
	im.stats.Dirs++
	known, isKnown := im.dirs[source.key]
	if isKnown && e.Flags&tree.Missing == 0 {
		im.reuseDir(known, e)
		return ctx.Err()
	}

	before := im.stats
	im.reportProgress(path)
	originals, err := im.readDir(ctx, path, source, e)
	if err != nil {
		return err
	}

	failures := im.log.Failures()
	copies := make([]tree.Entry, len(originals))
	for i := range originals {
		copies[i] = originals[i].Entry
		childPath := path + "/" + copies[i].Name
		if err := copies[i].LimitXattrs(); err != nil {
			im.log.Failed(childPath, err)
		}
		if err := im.entry(ctx, childPath, &originals[i], &copies[i]); err != nil {
			return err
		}
	}
	if err := im.intake.Dir(e, copies); err != nil {
		return err
	}

	// Later snapshots may reuse the directory only if nothing in it has failed.
	if im.log.Failures() == failures && e.Flags&tree.Missing == 0 {
		im.dirs[source.key] = knownDir{
			id:     e.Subtree,
			size:   e.Size,
			count:  e.Count,
			files:  im.stats.Files - before.Files,
			dirs:   im.stats.Dirs - before.Dirs,
			others: im.stats.Others - before.Others,
		}
	}
	return nil
}

// reuseDir points e at an already imported directory and adds its totals to the statistics.
func (im *importer) reuseDir(known knownDir, e *tree.Entry) {
	e.Subtree = known.id
	e.Size = known.size
	e.Count = known.count

	im.stats.Bytes += known.size
	im.stats.Files += known.files
	im.stats.Unchanged += known.files
	im.stats.Dirs += known.dirs
	im.stats.Others += known.others
}

// noteFetched reports the progress of copying n more bytes of content.
func (im *importer) noteFetched(n int64) {
	const step = 1 << 20
	before := im.fetched
	im.fetched += n
	if im.fetched/step > before/step {
		im.reportProgress("")
	}
}

func (im *importer) reportProgress(path string) {
	if im.progress == nil {
		return
	}
	im.progress(report.Progress{
		Phase:   "import",
		Started: im.started,
		Files:   im.result.Files + im.stored.Files + im.stats.Files,
		Bytes:   im.result.Bytes + max(im.fetched, im.stored.Bytes+im.stats.Bytes),
		Current: path,
	})
}

// readDir returns the entries of a directory of the other repository. If the directory is unreadable, readDir records
// the failure and marks e as missing. It returns an error only if ctx is done, or if the directory may become readable.
func (im *importer) readDir(
	ctx context.Context, path string, source *foreignEntry, e *tree.Entry,
) ([]foreignEntry, error) {
	if e.Flags&tree.Missing != 0 {
		return nil, nil
	}

	// If the search could not read the directory, its content has not been copied.
	var entries []foreignEntry
	err := im.lostDirs[source.key]
	if err == nil {
		entries, err = im.from.dir(ctx, source)
	}
	if stop := stopReason(ctx, err); stop != nil || err == nil {
		return entries, stop
	}

	im.log.Failed(path+"/", err)
	im.lost = append(im.lost, cmp.Or(path, "/"))
	e.Flags |= tree.Missing
	return nil, nil
}

// entry updates e, the copy of a file or directory in the new snapshot, to refer to the imported content. Entries of other types
// are only counted.
func (im *importer) entry(ctx context.Context, path string, source *foreignEntry, e *tree.Entry) error {
	switch e.Type {
	case tree.Dir:
		return im.dir(ctx, path, source, e)
	case tree.File:
		im.stats.Files++
		im.stats.Bytes += e.Size
		return im.file(ctx, path, source, e)
	}
	im.stats.Others++
	return ctx.Err()
}

// file stores the chunk IDs of a file's imported content in e, the copy of its entry. If the original was unreadable, e is marked
// as missing.
func (im *importer) file(ctx context.Context, path string, source *foreignEntry, e *tree.Entry) error {
	if e.Flags&tree.Missing != 0 {
		return nil
	}

	c := im.importedContent(ctx, source)
	if err := stopReason(ctx, c.err); err != nil {
		return err
	}
	if c.err == nil {
		e.Content = c.ids
		e.Flags |= c.flags
		im.count(source.key, c)
		return nil
	}

	// The copy keeps only the metadata of the file.
	im.log.Failed(path, c.err)
	im.stats.Bytes -= e.Size
	im.lost = append(im.lost, path)
	e.Flags |= tree.Missing
	e.Content = nil
	e.Holes = nil
	e.Size = 0
	return nil
}

// count adds a file to the statistics. Only the first file with some content counts as new.
func (im *importer) count(key string, c content) {
	if !c.fresh {
		im.stats.Unchanged++
		return
	}
	im.stats.New++
	im.stats.Read += c.read
	c.fresh = false
	im.files[key] = c
}

// stopReason returns the error that ends the import after a read with the result err, or nil if it can continue. Only damage lets
// it continue, because a later run would not replace a copy that lacks the file.
func stopReason(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errors.Is(err, report.ErrVersion) || errors.Is(err, upstream.ErrUnavailable) {
		return err
	}
	return nil
}
