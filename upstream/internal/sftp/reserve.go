package sftp

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"strings"
	"time"

	"coffer/upstream/layout"
)

const (
	reserveSize = 4 << 20            // enough for a list of 250,000 names to delete, and quickly sent
	tempAge     = 7 * 24 * time.Hour // age at which a temporary file counts as abandoned
)

// cleanUp removes abandoned temporary files, and creates the reserve file if it is missing. The reserve is a placeholder
// that [Backend.putReserved] deletes to free space on a full disk. SFTP cannot allocate space, so unlike the reserve of
// a local folder, it has to be uploaded. It is therefore small, and filled with random bytes in case zeros are compressed.
func (b *Backend) cleanUp(ctx context.Context, s *session) error {
	if err := b.sweep(ctx, s); err != nil {
		return err
	}
	if err := s.stat(ctx, b.path(layout.Reserve)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	// If the server hides the marker, it hides the reserve too, which could then never be released.
	if s.stat(ctx, b.path(layout.Marker)) != nil {
		return nil
	}

	fill := func(f *file) error {
		_, err := io.CopyN(f, rand.NewChaCha8([32]byte{}), reserveSize)
		return err
	}
	return b.write(ctx, s, layout.Reserve, fill, func(temp string) error {
		return b.moveIn(ctx, s, temp, layout.Reserve, replaceExisting)
	})
}

// sweepDaily removes abandoned temporary files, at most once a day. The S3 gateway can leave very large temporary
// files behind when it is killed, and its writes do not trigger the usual cleanup in [Backend.cleanUp].
func (b *Backend) sweepDaily(ctx context.Context, s *session) {
	now := time.Now()
	last := b.swept.Load()
	isDue := now.Sub(time.Unix(last, 0)).Abs() >= 24*time.Hour
	if isDue && b.swept.CompareAndSwap(last, now.Unix()) {
		// A failed sweep must not fail the write, and is retried the next day.
		_ = b.sweep(ctx, s)
	}
}

// sweep removes abandoned temporary files.
func (b *Backend) sweep(ctx context.Context, s *session) error {
	dir := b.tempDir()
	files, err := s.readDir(ctx, b.path(dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	for _, temp := range files {
		if strings.HasSuffix(temp.Name(), tempSuffix) && time.Since(temp.ModTime()) > tempAge {
			if err := s.remove(ctx, b.path(dir+"/"+temp.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}
