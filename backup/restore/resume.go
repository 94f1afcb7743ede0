package restore

import (
	"context"
	"errors"
	"slices"

	"coffer/backup/internal/store"
	"coffer/backup/tree"
	"coffer/upstream"
)

// resumeSize is the size from which the temporary file of an interrupted restore is worth keeping, in bytes.
const resumeSize = 16 << 20

// worthResuming reports whether the incomplete file f should stay for the next restore, after this one has failed with
// err. After other errors, such as a full disk, the space matters more.
func (f *outFile) worthResuming(err error) bool {
	interrupted := f.restorer.ctx.Err() != nil || errors.Is(err, upstream.ErrUnavailable)
	return f.restorer.options.Resume || (interrupted && f.entry.Size >= resumeSize)
}

// resume writes the chunks that an interrupted restore has left in the temporary file of f, and returns the other
// spans. It copies the chunks that match their IDs instead of adopting that file, which somebody else may have planted
// or may still have open.
func (f *outFile) resume(ctx context.Context, spans []store.Span) (missing []store.Span) {
	r := f.restorer
	if f.entry.Size < resumeSize || r.options.Resume {
		return spans
	}
	temp := tempName(f.entry.Name)
	if f.dir.statRegular(temp).Type == 0 {
		return spans
	}

	// The new temporary file needs the name, which Windows may not release while the old file is open.
	aside := tempName(temp)
	r.prepareChange(f.dir)
	if f.dir.Rename(temp, f.dir.Dir, aside) != nil {
		return spans
	}
	defer func() {
		if ctx.Err() != nil && f.putBack(aside) {
			return
		}
		if err := f.dir.Remove(aside); err != nil {
			r.log.Warn(tree.Join(f.dir.path, aside), err)
		}
	}()
	left, err := f.dir.File(aside)
	if err != nil {
		return spans
	}
	defer left.Close()

	// The last chunk is always fetched, so that the file is completed along with its batch.
	last := spans[len(spans)-1]
	var data []byte
	return slices.DeleteFunc(spans, func(s store.Span) bool {
		if s.Off == last.Off || ctx.Err() != nil {
			return false
		}
		data = slices.Grow(data[:0], int(s.Len))[:s.Len]
		if n, _ := left.ReadAt(data, s.Off); n < len(data) || !r.matches(s, data) {
			return false
		}
		f.write(s.Off, data)
		return true
	})
}

// putBack makes the file aside the temporary file of f again, because an interrupted copy has less data than its source.
func (f *outFile) putBack(aside string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.close()
	return f.dir.Rename(aside, f.dir.Dir, tempName(f.entry.Name)) == nil
}

// adopt takes over the temporary file that an interrupted restore has left for f, and returns the spans that the
// file still lacks. Unlike [outFile.resume], it needs neither time nor space for a copy. It hashes each chunk in the
// file, so a power cut or another version of the file does no harm. If the temporary file is unusable, adopt returns
// all spans, and the file is created afresh.
func (r *restorer) adopt(f *outFile, spans []store.Span) []store.Span {
	// Holes are never written, so old data in them would survive.
	temp := f.dir.statRegular(tempName(f.entry.Name))
	if temp.Type != tree.File || temp.Size > f.entry.Size || len(f.entry.Holes) > 0 {
		return spans
	}

	// A complete file may already have its final mode, and be read-only.
	const ownerWrites = 0o200
	if temp.Mode&ownerWrites == 0 {
		return spans
	}
	file, err := f.dir.File(tempName(f.entry.Name))
	if err != nil {
		return spans
	}
	defer file.Close()

	f.created = true
	f.closedAs = identify(file)
	return slices.DeleteFunc(spans, func(s store.Span) bool {
		if r.ctx.Err() != nil || s.Off+s.Len > temp.Size {
			return false
		}
		if s.Len > int64(len(r.buf)) {
			r.buf = make([]byte, s.Len)
		}
		if r.verifySpan(file, s) != nil {
			return false
		}
		r.doneBytes.Add(s.Len)
		return true
	})
}
