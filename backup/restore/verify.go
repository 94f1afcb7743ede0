package restore

import (
	"errors"
	"fmt"
	"io"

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
		for at, end := s.Off, s.Off+s.Len; at < end; { // a chunk fits into x.buf, but a hole may not
			if s.Hole {
				if at = f.NextData(at); at < 0 || at >= end { // the rest of the hole was never written
					break
				}
			}
			b := x.buf[:min(int64(len(x.buf)), end-at)]
			n, err := f.ReadAt(b, at)
			if err != nil && !errors.Is(err, io.EOF) {
				return err
			}
			if n < len(b) || s.Hole && !isZero(b) || !s.Hole && x.st.Sum(b) != s.ID {
				return fmt.Errorf("bytes %d to %d are not what was backed up", s.Off, end)
			}
			at += int64(n)
		}
	}
	return nil
}
