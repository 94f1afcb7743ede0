package backup

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"

	"coffer/backup/internal/chunk"
	"coffer/backup/tree"
)

// wanted is the content that a batch of snapshots needs from the other repository.
type wanted struct {
	dirs   map[string]bool    // keys of the directories that have been searched
	files  []wantedFile       // files that have to be cut into other chunks
	chunks map[chunk.ID]piece // chunks that can be stored as they are
	bytes  int64              // size of both
}

// wantedFile is a file whose content has to be read.
type wantedFile struct {
	key    string
	name   string
	size   int64
	holes  []tree.Hole
	pieces []piece
}

func newWanted() *wanted {
	return &wanted{dirs: make(map[string]bool), chunks: make(map[chunk.ID]piece)}
}

// prefetch loads those directories among entries that have not been imported or searched.
func (im *importer) prefetch(ctx context.Context, entries []foreignEntry, w *wanted) {
	var dirs []*foreignEntry
	for i := range entries {
		if e := &entries[i]; e.Type == tree.Dir && im.needsSearch(e, w) {
			dirs = append(dirs, e)
		}
	}
	im.from.prefetch(ctx, dirs)
}

func (im *importer) needsSearch(dir *foreignEntry, w *wanted) bool {
	_, imported := im.dirs[dir.key]
	return !imported && !w.dirs[dir.key] && dir.Flags&tree.Missing == 0
}

// search adds the content at and below the directory to w, unless it has been imported.
func (im *importer) search(ctx context.Context, path string, dir *foreignEntry, w *wanted) error {
	if !im.needsSearch(dir, w) {
		return nil
	}
	w.dirs[dir.key] = true

	im.reportProgress(path)
	entries, err := im.from.dir(ctx, dir)
	if err := stopReason(ctx, err); err != nil {
		return err
	}
	if err != nil {
		im.lostDirs[dir.key] = err
		return nil
	}

	im.prefetch(ctx, entries, w)
	for i := range entries {
		switch e := &entries[i]; e.Type {
		case tree.Dir:
			err = im.search(ctx, path+"/"+e.Name, e, w)
		case tree.File:
			err = im.want(ctx, e, w)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// want adds the content of a file to w, unless it is there or has been imported.
func (im *importer) want(ctx context.Context, file *foreignEntry, w *wanted) error {
	if _, known := im.files[file.key]; known || file.Flags&tree.Missing != 0 {
		return nil
	}

	pieces, err := im.from.pieces(ctx, file)
	if err != nil {
		im.files[file.key] = content{err: err}
		return stopReason(ctx, err)
	}
	if im.sameChunks {
		return im.wantChunks(file, pieces, w)
	}

	// The placeholder keeps equal files out of the list.
	im.files[file.key] = content{}
	w.files = append(w.files, wantedFile{file.key, file.Name, file.Size, file.Holes, pieces})
	for _, p := range pieces {
		w.bytes += int64(p.Len)
	}
	return nil
}

// wantChunks adds those chunks of a file to w that the destination lacks. The copy of the file consists of the same chunks.
func (im *importer) wantChunks(file *foreignEntry, pieces []piece, w *wanted) error {
	before := w.bytes
	ids := make([]chunk.ID, len(pieces))
	for i, p := range pieces {
		ids[i] = p.ID
		if _, planned := w.chunks[p.ID]; !planned && !im.to.Store.Has(p.ID, nil) {
			w.chunks[p.ID] = p
			w.bytes += int64(p.Len)
		}
	}

	e := file.Entry
	if err := im.intake.SetContent(&e, ids); err != nil {
		return err
	}
	im.files[file.key] = contentOf(&e).justRead(w.bytes - before)
	return nil
}

// copyChunks stores chunks of the other repository as they are.
func (im *importer) copyChunks(ctx context.Context, chunks map[chunk.ID]piece) error {
	pieces := slices.SortedFunc(maps.Values(chunks), inStoredOrder)
	reader := newPackReader(ctx, im.from, pieces)
	defer reader.close()

	for _, p := range pieces {
		data, err := reader.next()
		if err := stopReason(ctx, err); err != nil {
			return err
		}
		if err != nil {
			im.lostChunks[p.ID] = err
			continue
		}

		if err := im.intake.Chunk(data); err != nil {
			return err
		}
		im.noteFetched(int64(len(data)))
	}
	return nil
}

// copyFiles cuts files into the destination's chunks and stores them, in the order in which the other repository has them.
func (im *importer) copyFiles(ctx context.Context, files []wantedFile) error {
	first := func(f *wantedFile) (p piece) {
		if len(f.pieces) > 0 {
			p = f.pieces[0]
		}
		return p
	}
	slices.SortFunc(files, func(a, b wantedFile) int { return inStoredOrder(first(&a), first(&b)) })

	var pieces []piece
	for _, f := range files {
		pieces = append(pieces, f.pieces...)
	}
	reader := newPackReader(ctx, im.from, pieces)
	defer reader.close()

	for i := range files {
		if err := im.copyFile(ctx, &files[i], reader); err != nil {
			return err
		}
	}
	return nil
}

// copyFile stores the file whose pieces come next, and records its new chunks or the reason why it is unreadable.
func (im *importer) copyFile(ctx context.Context, f *wantedFile, pieces *packReader) error {
	data := &fileReader{pieces: pieces, left: len(f.pieces)}
	e := tree.Entry{Name: f.name, Type: tree.File, Size: f.size, Holes: f.holes}
	err := im.intake.File(&e, data)
	if err == nil {
		var size int64
		for _, p := range f.pieces {
			size += int64(p.Len)
		}
		im.files[f.key] = contentOf(&e).justRead(size)
		im.noteFetched(size)
		return nil
	}

	if err := stopReason(ctx, data.err); err != nil {
		return err
	}
	if data.err == nil && !errors.Is(err, io.ErrUnexpectedEOF) {
		// The data was read, but could not be stored.
		return err
	}

	// The original is unreadable or too short.
	im.files[f.key] = content{err: err}
	data.skip()
	return nil
}

// importedContent returns the content of a file that has been copied. Its err is set if any of it was unreadable.
func (im *importer) importedContent(ctx context.Context, file *foreignEntry) content {
	c := im.files[file.key]
	if c.err != nil || len(im.lostChunks) == 0 {
		return c
	}

	pieces, err := im.from.pieces(ctx, file)
	if err != nil {
		return content{err: err}
	}
	for _, p := range pieces {
		if err := im.lostChunks[p.ID]; err != nil {
			return content{err: err}
		}
	}
	return c
}
