package restore

import (
	"errors"
	"fmt"
	"io"

	"coffer/backup/internal/store"
	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// verify returns an error unless the file in d has the content of e.
func (x *restorer) verify(d *outDir, e *tree.Entry) error {
	spans, err := x.st.Spans(x.ctx, e)
	if err != nil {
		return err
	}

	f, err := d.File(e.Name)
	if err != nil {
		return err
	}
	defer f.Close()

	if x.buf == nil {
		x.buf = make([]byte, x.st.Cutter().Params().Max)
	}

	for _, s := range spans {
		if err := x.verifySpan(f, s); err != nil {
			return err
		}
	}
	return nil
}

// verifySpan returns an error unless f contains a chunk or a hole. A chunk fits into x.buf, but a hole may not.
func (x *restorer) verifySpan(f *osfs.File, s store.Span) error {
	end := s.Off + s.Len
	for at := s.Off; at < end; {
		if s.Hole {
			at = f.NextData(at)
			if at < 0 || at >= end {
				// The rest of the hole was never written.
				return nil
			}
		}

		b := x.buf[:min(int64(len(x.buf)), end-at)]
		n, err := f.ReadAt(b, at)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if n < len(b) || !x.matches(s, b) {
			return fmt.Errorf("bytes %d to %d are not what was backed up", s.Off, end)
		}
		at += int64(n)
	}
	return nil
}

// matches reports whether data is the chunk s, or a part of the hole s.
func (x *restorer) matches(s store.Span, data []byte) bool {
	if s.Hole {
		return isZero(data)
	}
	return x.st.Sum(data) == s.ID
}
