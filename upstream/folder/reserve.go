package folder

import (
	"context"
	"errors"
	"io"
	"math"
	"os"

	"coffer/internal/disk"
	"coffer/upstream"
	"coffer/upstream/layout"
)

// The reserve is a placeholder file whose space is released to writes with [upstream.PutOptions.Reserve] when the
// disk is full, because coffer must write a small object before it can delete anything. It takes a thousandth of the
// disk, within these limits, and is created after the first object larger than minReserve.
const (
	minReserve = 1 << 20
	maxReserve = 32 << 20
)

// shrinkSteps limits how often one write takes space from the reserve. One step may not be enough on a file system with large
// clusters.
const shrinkSteps = 8

// putReserved stores an object, using the emergency reserve of disk space if the disk is full.
func (b *Backend) putReserved(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	put := func() (upstream.Info, error) { return b.putPlain(ctx, name, body, size, o) }
	release := func() bool { return size >= 0 && b.shrinkReserve(size, o) }
	return upstream.PutWithReserve(body, shrinkSteps, put, release)
}

func reserveSize(disk int64) int64 { return min(max(disk/1000, minReserve), maxReserve) }

// shrinkReserve truncates the reserve file to make room for an object of the given size and its parent directories. It leaves
// half of the reserve unless o.Reserve is set, and reports whether any space was freed.
func (b *Backend) shrinkReserve(size int64, o upstream.PutOptions) bool {
	var keep int64
	if !o.Reserve {
		_, whole, err := disk.Space(b.dir)
		if err != nil {
			return false
		}
		keep = reserveSize(whole) / 2
	}

	file, err := b.root.OpenFile(layout.Reserve, os.O_RDWR, 0)
	if err != nil {
		return false
	}
	defer file.Close()
	defer b.reserved.Store(false)

	info, err := file.Stat()
	if err != nil || info.Size() <= keep {
		return false
	}

	const forFolders = 64 << 10
	rest := max(keep, info.Size()-size-forFolders)
	return errors.Join(file.Truncate(rest), file.Sync()) == nil
}

// ensureReserve creates or enlarges the reserve file, which holds emergency space, if the disk has room. It ignores
// errors, because the reserve is not needed until the disk is full.
func (b *Backend) ensureReserve() {
	// Try only once, unless the reserve is used or does not fit yet.
	if b.reserved.Swap(true) {
		return
	}

	file, err := b.root.OpenFile(layout.Reserve, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return
	}
	free, whole, err := disk.Space(b.dir)
	if err != nil {
		return
	}

	size := reserveSize(whole)
	if info.Size() >= size {
		return
	}

	// The reserve must leave space for other writes. If it does not fit, there may be room later.
	if free <= 4*(size-info.Size()) {
		b.reserved.Store(false)
		return
	}
	allocate(file, size)
}

// Free implements [upstream.Backend]. It returns [math.MaxInt64] if the size of the disk is unknown, as on some network
// and FUSE file systems.
func (b *Backend) Free(ctx context.Context) (int64, error) {
	free, whole, err := disk.Space(b.dir)
	if err != nil || whole <= 0 {
		return math.MaxInt64, nil
	}
	if upstream.MayUseReserve(ctx) {
		if info, err := b.root.Stat(layout.Reserve); err == nil {
			free += max(info.Size()-reserveSize(whole)/2, 0)
		}
	}
	return free, nil
}
