package folder

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/internal/disk"
	"coffer/upstream"
	"coffer/upstream/layout"
	"coffer/upstream/parity"
)

const (
	minToMerge = 8       // small parity files at which Compact merges them
	maxMargin  = 5 << 30 // new records leave a twentieth of the disk free, but at most this many bytes
)

// health tracks a folder's bad sectors and parity in memory. A [Lazy] retains it while the folder is closed.
type health struct {
	bad     badBlocks
	records parity.Index

	mu      sync.Mutex
	queue   map[string]queueEntry // objects that need a record, by name
	pending int64                 // their total size
}

type queueEntry struct {
	size  int64
	after int64 // the new record must be later than this [parity.Entry.Written]
}

// enqueue queues an object so that the next call to Protect computes its parity. It ignores kinds of objects that
// never get parity.
func (h *health) enqueue(name string, q queueEntry) {
	if parity.FolderOf(name) == "" {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.queue == nil {
		h.queue = make(map[string]queueEntry)
	}
	old := h.queue[name]
	q.after = max(q.after, old.after)
	h.queue[name] = q
	h.pending += q.size - old.size
}

func (h *health) dequeue(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pending -= h.queue[name].size
	delete(h.queue, name)
}

// takeQueue returns the objects that are waiting for parity and empties the queue. An object that is rewritten while
// the caller processes the result is queued again.
func (h *health) takeQueue() map[string]queueEntry {
	h.mu.Lock()
	defer h.mu.Unlock()
	queue := h.queue
	h.queue = nil
	h.pending = 0
	return queue
}

// Pending implements [upstream.Parity].
func (h *health) Pending() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.pending
}

// Parity implements [upstream.Backend].
func (b *Backend) Parity() upstream.Parity { return folderParity{b.health, b} }

// OnRepair registers a callback that receives the name of each file that has a bad sector or was repaired from
// parity. A file may be reported more than once. Call OnRepair before any other method.
func (b *Backend) OnRepair(found func(name string)) { b.health.records.OnDamage = found }

// folderParity implements [upstream.Parity] and [parity.Disk] for an open folder.
type folderParity struct {
	*health
	f *Backend
}

func (p folderParity) Names(folder string) ([]string, error) {
	files, err := p.f.names(layout.Dir(folder))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, p.f.checkMounted()
	}

	// An unusable directory only hides records, which must not stop the work that can do without them.
	if isAnyOf(err, unavailableErrors) && !p.f.diskResponds("") {
		return nil, folderError(err)
	}

	var names []string
	for _, file := range files {
		if name := folder + strings.TrimSuffix(file, "="); layout.Path(name) == layout.Dir(folder)+file {
			names = append(names, name)
		}
	}
	return names, nil
}

func (p folderParity) Open(name string) (parity.File, error) {
	file, _, err := p.f.open(context.Background(), name, anyFile)
	if err != nil {
		return nil, err
	}
	return file, nil
}

// reopeningDisk is a [parity.Disk] that reopens the folder on every call, because a reader may still need it after f has
// been closed.
type reopeningDisk struct{ f *Backend }

func (r reopeningDisk) Names(folder string) ([]string, error) {
	return reopen(r.f, func(p folderParity) ([]string, error) { return p.Names(folder) })
}

func (r reopeningDisk) Open(name string) (parity.File, error) {
	return reopen(r.f, func(p folderParity) (parity.File, error) { return p.Open(name) })
}

func reopen[T any](f *Backend, fn func(folderParity) (T, error)) (none T, err error) {
	root, err := f.openRootAgain()
	if err != nil {
		return none, f.diskFailed(err)
	}
	defer root.Close()
	return fn(folderParity{f.health, &Backend{dir: f.dir, root: root, rootStat: f.rootStat, form: f.form, health: f.health}})
}

// anyFile is a [layout.Describer] that accepts any file without reading it.
func anyFile(layout.Form, io.ReaderAt, int64) (upstream.Info, error) { return upstream.Info{}, nil }

func (p folderParity) Protect(ctx context.Context) (err error) {
	defer wrapError(&err, "writing parity")
	defer p.records.Reset()

	queue := p.takeQueue()
	var objects []unprotected
	for _, name := range slices.Sorted(maps.Keys(queue)) {
		objects = append(objects, unprotected{name: name, written: max(time.Now().UnixNano(), queue[name].after+1)})
	}

	// After an error that would only recur, the rest is left to Backfill.
	rest, err := p.protect(ctx, objects, func() bool { return true })
	if ctx.Err() != nil || errors.Is(folderError(err), upstream.ErrUnavailable) {
		for _, o := range rest {
			p.enqueue(o.name, queue[o.name])
		}
	}
	return err
}

func (p folderParity) Backfill(ctx context.Context, repository fmt.Stringer, limit time.Duration) (left int64, err error) {
	defer wrapError(&err, "writing parity")
	defer p.records.Reset()
	found, err := p.compare(ctx, repository)
	if err != nil {
		return 0, err
	}

	start := time.Now()
	rest, err := p.protect(ctx, found.missing, func() bool { return time.Since(start) < limit })
	for _, o := range rest {
		left += o.size
	}
	return left, err
}

// unprotected is an object that needs parity records.
type unprotected struct {
	name string
	size int64

	// written is 0 for an object that was neither just written nor authenticated. It may have rotted, so its record must
	// never supersede another one.
	written int64
}

// protect writes parity for the objects in batches, and returns the objects that it did not finish. It calls more()
// before each batch, and stops if the result is false.
func (p folderParity) protect(ctx context.Context, objects []unprotected, more func() bool) ([]unprotected, error) {
	for len(objects) > 0 && more() {
		if err := p.f.checkMargin(); err != nil {
			return objects, err
		}

		w := &parityWriter{f: p.f, folder: parity.FolderOf(objects[0].name)}
		n := 0
		for ; n < len(objects) && !w.full() && parity.FolderOf(objects[n].name) == w.folder; n++ {
			if err := p.addRecords(ctx, w, objects[n]); err != nil {
				return objects, err
			}
		}
		if err := w.flush(ctx); err != nil {
			return objects, err
		}
		objects = objects[n:]
	}
	return objects, nil
}

// checkMargin returns [upstream.ErrFull] if the disk is too full to write parity, because the remaining space is needed
// for backups and for repacking during a prune.
func (b *Backend) checkMargin() error {
	free, whole, err := disk.Space(b.dir)
	if err == nil && free < min(whole/20, maxMargin) {
		return upstream.ErrFull
	}
	return nil
}

// ignoreLost returns nil if err says that a file is gone or damaged, and err otherwise.
func ignoreLost(err error) error {
	if errors.Is(err, upstream.ErrNotExist) || errors.Is(err, upstream.ErrDamaged) {
		return nil
	}
	return err
}

// addRecords computes a parity record for each span (fixed-size section) of an object's file and adds the records to
// w. It skips a missing or damaged object, which a later integrity check will report.
func (p folderParity) addRecords(ctx context.Context, w *parityWriter, o unprotected) error {
	file, _, err := p.f.open(ctx, o.name, layout.Strict)
	if err != nil {
		return ignoreLost(err)
	}
	defer file.Close()

	for key := range parity.Keys(o.name, file.Length()) {
		if w.full() {
			if err := cmp.Or(w.flush(ctx), p.f.checkMargin()); err != nil {
				return err
			}
		}
		record, err := key.Encode(file)
		if err != nil || ctx.Err() != nil {
			return cmp.Or(ctx.Err(), ignoreLost(err))
		}
		w.file.Add(parity.Entry{Key: key, Written: o.written}, record)
	}
	return nil
}

// parityWriter collects records in the parity files of a folder.
type parityWriter struct {
	f      *Backend
	folder string
	file   parity.Builder
}

func (w *parityWriter) full() bool { return w.file.Size() >= parity.FileSize }

// flush writes the collected records, if there are any.
func (w *parityWriter) flush(ctx context.Context) error {
	if w.file.Size() == 0 {
		return nil
	}

	// A rewrite frees the space it takes, but even so must not make a concurrent backup run out.
	content := w.file.Bytes()
	if free, _ := w.f.Free(ctx); free < 2*int64(len(content)) {
		return upstream.ErrFull
	}

	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	name := fmt.Sprintf("%s%x", w.folder, id)
	_, err := w.f.putPlain(ctx, name, bytes.NewReader(content), int64(len(content)), upstream.PutOptions{})
	w.file = parity.Builder{}
	return err
}

func (p folderParity) Compact(ctx context.Context, repository fmt.Stringer, purge bool) (err error) {
	defer wrapError(&err, "tidying parity")
	if err := p.f.form.CheckWritable(); err != nil {
		return err
	}
	defer p.records.Reset()
	found, err := p.compare(ctx, repository)
	if err != nil {
		return err
	}

	var useless, outdated, worthRewriting, small []string
	for _, name := range slices.Sorted(maps.Keys(found.tables)) {
		table, live := found.tables[name], found.live[name]
		switch {
		case table.Inaccessible && !purge:
			// It may have the only record of a damaged object.
		case len(live) == 0:
			useless = append(useless, name)
		case len(live) < len(table.Entries):
			outdated = append(outdated, name)
		case table.Damaged:
			worthRewriting = append(worthRewriting, name)
		case table.Size < parity.FileSize/4:
			small = append(small, name)
		}
		if table.Damaged {
			p.records.Report(name)
		}
	}
	if len(small) >= minToMerge {
		worthRewriting = append(worthRewriting, small...)
	}

	if err := upstream.DeleteAll(ctx, p.f, useless); err != nil {
		return err
	}
	err = p.rewrite(ctx, parity.Folder(repository.String()), slices.Concat(outdated, worthRewriting), found.live)
	switch {
	case !errors.Is(err, upstream.ErrFull):
		return err
	case purge:
		return upstream.DeleteAll(ctx, p.f, outdated)
	}
	return nil
}

// comparison is the result of matching a repository's objects against its parity records.
type comparison struct {
	tables  map[string]parity.Table   // by parity file
	live    map[string][]parity.Entry // the records that are still needed, by parity file
	missing []unprotected
}

func (p folderParity) compare(ctx context.Context, repository fmt.Stringer) (*comparison, error) {
	// The tables are read before the objects are listed, so that the record of a new object never looks orphaned.
	folder := parity.Folder(repository.String())
	contents, err := parity.Load(p, folder)
	if err != nil {
		return nil, err
	}

	c := &comparison{tables: contents.Tables, live: make(map[string][]parity.Entry)}
	match := func(i upstream.Info) error {
		if parity.FolderOf(i.Name) != folder {
			return nil
		}

		complete := true
		found := false
		for key := range parity.Keys(i.Name, i.Size+layout.TailSize) {
			at, ok := contents.Records[key]
			if ok {
				c.live[at.File] = append(c.live[at.File], at.Entry)
			}
			complete = complete && ok
			found = found || ok
		}

		// Damage may have changed the length, in which case the old records are needed more than ever.
		if !found {
			for _, at := range contents.Latest(i.Name) {
				c.live[at.File] = append(c.live[at.File], at.Entry)
			}
		}
		if !complete && i.Size > 0 {
			c.missing = append(c.missing, unprotected{name: i.Name, size: i.Size})
		}
		return nil
	}
	for _, prefix := range []string{"repo/" + repository.String() + "/", upstream.ObjectsFolder(repository)} {
		if err := p.f.List(ctx, prefix, "", match); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// rewrite compacts parity files by copying the records that are still needed into new files. It deletes each old file
// once its records are durable.
func (p folderParity) rewrite(ctx context.Context, folder string, files []string, live map[string][]parity.Entry) error {
	w := &parityWriter{f: p.f, folder: folder}
	copied := 0
	for i, name := range files {
		if err := p.copyRecords(ctx, w, name, live[name]); err != nil {
			return err
		}
		if w.file.Size() < parity.FileSize/2 && i < len(files)-1 {
			continue
		}

		if err := w.flush(ctx); err != nil {
			return err
		}
		if err := upstream.DeleteAll(ctx, p.f, files[copied:i+1]); err != nil {
			return err
		}
		copied = i + 1
	}
	return nil
}

// copyRecords copies parity records without validating them, because even a damaged record may help repair its object.
func (p folderParity) copyRecords(ctx context.Context, w *parityWriter, name string, entries []parity.Entry) error {
	file, err := p.Open(name)
	if err != nil {
		return ignoreLost(err)
	}
	defer file.Close()

	for _, e := range entries {
		record, err := e.Read(file)
		if err != nil {
			return err
		}
		w.file.Add(e, record)
	}
	return ctx.Err()
}

func (p folderParity) Verify(ctx context.Context, name string) (err error) {
	defer upstream.WrapError(&err, "verifying the parity of %q", name)
	if parity.FolderOf(name) == "" || p.f.form != layout.Native {
		return nil
	}

	file, info, err := p.f.open(ctx, name, layout.Strict)
	if err != nil {
		return err
	}
	defer file.Close()

	ok, written, err := p.records.Verify(p, name, file)
	if err == nil && !ok {
		p.enqueue(name, queueEntry{size: info.Size, after: written})
	}
	return err
}

func (p folderParity) Repair(ctx context.Context, name string) (err error) {
	defer wrapError(&err, "healing %q", name)
	f := p.f
	file, _, err := f.open(ctx, name, anyFile)
	if err != nil {
		return err
	}

	// The first pass only reads, so that a file which cannot be repaired causes no write, and no error on a read-only disk.
	view := p.records.View(p, name, file)
	copyTo := func(w io.Writer) error {
		_, err := upstream.CopyBody(ctx, w, io.NewSectionReader(view, 0, view.Length()), view.Length())
		if err == nil && view.Unverified > 0 {
			err = fmt.Errorf("parity cannot repair all of it: %w", upstream.ErrDamaged)
		}
		return err
	}
	if err := copyTo(io.Discard); err != nil || (view.Repaired == 0 && view.Length() == file.Length()) {
		return cmp.Or(err, file.Close())
	}

	var temp string
	if err = f.form.CheckWritable(); err == nil {
		temp, _, err = f.createTemp(func(w *os.File) error { return copyTo(w) })
	}
	_ = file.Close() // only read; some network file systems cannot replace an open file
	if err != nil {
		return err
	}

	// The ETag may be in the bad sector, so the condition compares the file itself.
	unchanged := func() error {
		stat, err := f.root.Lstat(file.path)
		if errors.Is(err, fs.ErrNotExist) {
			return cmp.Or(f.checkMounted(), upstream.ErrNotExist)
		}
		if err == nil && (stat.Size() != file.Length() || !stat.ModTime().Equal(file.stat.ModTime())) {
			return upstream.ErrExists
		}
		if err != nil {
			return err
		}
		return f.backdate(temp, stat.ModTime())
	}
	if err := f.commit(temp, name, upstream.PutOptions{}, unchanged); err != nil {
		f.discardTemp(temp)
		return err
	}
	return nil
}

// backdate gives the repaired copy of a file the modification time of the original. After a key is stolen, only
// snapshots whose files predate the theft are trusted, so a repair must not make a file look newer.
//
// Call backdate just before renaming the copy into place. Any earlier, closing the file could reset the time, or
// [Backend.sweep] could delete the copy as an old temporary file.
func (b *Backend) backdate(temp string, modTime time.Time) error {
	path := layout.Tmp + "/" + temp
	if err := b.root.Chtimes(path, time.Time{}, modTime); err != nil {
		return err
	}
	stat, err := b.root.Lstat(path)
	if err == nil && !stat.ModTime().Equal(modTime) {
		return errors.New("the file system did not preserve the repaired file's timestamp")
	}
	return err
}

// lazyParity implements [upstream.Parity] for a [Lazy].
type lazyParity struct {
	*health
	l *Lazy
}

// Parity implements [upstream.Backend].
func (l *Lazy) Parity() upstream.Parity { return lazyParity{&l.health, l} }

// OnRepair registers a callback for damaged and repaired files; see [Backend.OnRepair].
func (l *Lazy) OnRepair(found func(name string)) { l.health.records.OnDamage = found }

// Protect writes parity for the queued objects. If there are none, it returns without waking the disk.
func (p lazyParity) Protect(ctx context.Context) error {
	if p.Pending() == 0 {
		return nil
	}
	return p.l.do(func(b *Backend) error { return b.Parity().Protect(ctx) })
}

func (p lazyParity) Backfill(ctx context.Context, repository fmt.Stringer, limit time.Duration) (int64, error) {
	return with(p.l, func(b *Backend) (int64, error) { return b.Parity().Backfill(ctx, repository, limit) })
}

func (p lazyParity) Compact(ctx context.Context, repository fmt.Stringer, purge bool) error {
	return p.l.do(func(b *Backend) error { return b.Parity().Compact(ctx, repository, purge) })
}

func (p lazyParity) Verify(ctx context.Context, name string) error {
	return p.l.do(func(b *Backend) error { return b.Parity().Verify(ctx, name) })
}

func (p lazyParity) Repair(ctx context.Context, name string) error {
	return p.l.do(func(b *Backend) error { return b.Parity().Repair(ctx, name) })
}
