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
	return interrupted && f.entry.Size >= resumeSize
}

// resume writes the chunks that an interrupted restore has left in the temporary file of f, and returns the other
// spans. It copies the chunks that match their IDs instead of adopting that file, which somebody else may have planted
// or may still have open.
func (f *outFile) resume(ctx context.Context, spans []store.Span) (missing []store.Span) {
	if f.entry.Size < resumeSize {
		return spans
	}
	r := f.restorer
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
