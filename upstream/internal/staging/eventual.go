package staging

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"coffer/upstream"
)

// maxVisibilityDelay is how long an eventually consistent backend may hide a new object. See [upstream.Backend].
const maxVisibilityDelay = time.Hour

// eventualBackend wraps a backend with eventually consistent listings. Because rclone looks files up by listing their
// directory, such a backend may also report that a new object does not exist, which callers would mistake for loss or
// deletion.
//
// eventualBackend remembers recent writes and returns [upstream.ErrNotVisible] for those that are not visible yet.
type eventualBackend struct {
	upstream.Backend

	dir   string       // has an empty file for each recent write, so that the next process knows it, too
	swept atomic.Int64 // when old files were last removed, in Unix seconds
}

// Put stores an object and records the write, so that "not found" responses for it are distrusted for a while.
func (b *eventualBackend) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	info, err := b.Backend.Put(ctx, name, body, size, o)
	if err != nil {
		return info, err
	}

	if err := b.recordWrite(name); err != nil {
		return upstream.Info{}, fmt.Errorf("recording the write of %q: %w", name, err)
	}
	return info, nil
}

func (b *eventualBackend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	body, info, err := b.Backend.Get(ctx, name, off, n)
	return body, info, b.checkAbsence(name, err)
}

func (b *eventualBackend) Head(ctx context.Context, name string) (upstream.Info, error) {
	info, err := b.Backend.Head(ctx, name)
	return info, b.checkAbsence(name, err)
}

// Delete removes an object. It fails if the object was written recently and is not visible in the backend yet. In
// that case the backend would report a successful deletion, but the object would still appear later.
func (b *eventualBackend) Delete(ctx context.Context, name string) error {
	if !b.isRecent(name) {
		return b.Backend.Delete(ctx, name)
	}

	// Head fails if the object is hidden. A damaged object is visible, so it can be deleted.
	if _, err := b.Head(ctx, name); err != nil && !errors.Is(err, upstream.ErrDamaged) {
		return err
	}

	// Remove the record first, or a crash could make the deleted object look merely hidden.
	if err := os.Remove(b.file(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("recording the deletion of %q: %w", name, err)
	}
	return b.Backend.Delete(ctx, name)
}

// checkAbsence replaces [upstream.ErrNotExist] with [upstream.ErrNotVisible] if the object was written recently. It returns
// any other err unchanged.
func (b *eventualBackend) checkAbsence(name string, err error) error {
	if errors.Is(err, upstream.ErrNotExist) && b.isRecent(name) {
		return fmt.Errorf("the cloud drive accepted %q, but %w", name, upstream.ErrNotVisible)
	}
	return err
}

// file returns the path of the local file that records a recent write of name.
func (b *eventualBackend) file(name string) string {
	return filepath.Join(b.dir, fmt.Sprintf("%x", sha256.Sum256([]byte(name))))
}

func (b *eventualBackend) isRecent(name string) bool {
	info, err := os.Stat(b.file(name))
	return err == nil && time.Since(info.ModTime()).Abs() < maxVisibilityDelay
}

// recordWrite records that name was written now. Once an hour, it also removes old records.
func (b *eventualBackend) recordWrite(name string) error {
	if err := os.MkdirAll(b.dir, 0o700); err != nil {
		return err
	}

	now := time.Now()
	last := b.swept.Load()
	sweepIsDue := now.Sub(time.Unix(last, 0)).Abs() >= maxVisibilityDelay
	if sweepIsDue && b.swept.CompareAndSwap(last, now.Unix()) {
		if err := b.sweep(); err != nil {
			return err
		}
	}

	if err := os.WriteFile(b.file(name), nil, 0o600); err != nil {
		return err
	}
	return os.Chtimes(b.file(name), now, now)
}

// sweep forgets writes that are old enough to be visible on the backend by now.
func (b *eventualBackend) sweep() error {
	files, err := os.ReadDir(b.dir)
	if err != nil {
		return err
	}

	for _, file := range files {
		info, err := file.Info()
		if err == nil && time.Since(info.ModTime()).Abs() >= maxVisibilityDelay {
			err = os.Remove(filepath.Join(b.dir, file.Name()))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
