package sftp

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"coffer/upstream"
)

// Plain reads a folder that another program has written, so each file is an object with no trailer.
type Plain struct{ backend *Backend }

// Plain returns a reader for the files in b's folder, which shares b's connection.
func (b *Backend) Plain() Plain { return Plain{b} }

// Close closes the connection.
func (p Plain) Close() error { return p.backend.Close() }

// Get is like [Backend.Get].
func (p Plain) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	b := p.backend
	r, info, err := b.config.Retry.Get(ctx, off, n, func(off, n int64) (io.ReadCloser, upstream.Info, error) {
		s, err := b.connect(ctx)
		if err != nil {
			return nil, upstream.Info{}, err
		}
		f, err := s.open(ctx, b.path(name), func(read func() error) error { return read() })
		if err != nil {
			return nil, upstream.Info{}, asNotExist(err)
		}

		off, n = upstream.ClipRange(off, n, f.length)
		buffered := bufio.NewReaderSize(io.NewSectionReader(f, off, n), int(min(n, maxPiece)))
		return readCloser{buffered, f}, upstream.Info{Name: name, Size: f.length, ModTime: f.modTime}, nil
	})
	return r, info, b.describeError("reading", name, err)
}

// List calls fn for each regular file directly in dir whose name sorts after the given one. dir ends with a slash.
func (p Plain) List(ctx context.Context, dir, after string, fn func(upstream.Info) error) error {
	var entries []fs.FileInfo
	err := p.backend.do(ctx, "listing", dir, func(s *session) (err error) {
		entries, err = s.readDir(ctx, p.backend.path(dir))
		return err
	})
	if err != nil {
		return err
	}

	slices.SortFunc(entries, func(a, b fs.FileInfo) int { return strings.Compare(a.Name(), b.Name()) })
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		if !e.Mode().IsRegular() || name <= after {
			continue
		}
		if err := fn(upstream.Info{Name: name, Size: e.Size(), ModTime: e.ModTime()}); err != nil {
			return err
		}
	}
	return nil
}

func asNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %w", upstream.ErrNotExist, err)
	}
	return err
}
