package appbackup

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"coffer/upstream"
)

// The reserve is a set of placeholder objects, which are deleted one at a time when an important upload does not fit.
// Without it, media or the user's mail could fill the drive to the last byte. The export would then have no room, and
// neither would the tombstone that must be written before anything is deleted.
//
// As on a disk, [upstream.WithReserve] and [upstream.PutOptions.Reserve] mark the uploads that may use it. Only the latter
// may take the first piece.
const (
	reserveFolder = "reserve/"

	// The pieces double in size, so that a small export needs little space and a large one few objects.
	firstPieceBytes = 128 << 10
	maxPieceBytes   = 4 << 20
	maxPieces       = 8 // 16 MiB in total

	// reservedExports is how many exports the reserve should hold, because freeing space takes up to three nights.
	reservedExports = 4

	// headroomPiece is the number of the piece that [driveBackend.holdHeadroom] adds.
	headroomPiece = maxPieces
)

// reservePieces returns the sizes of the reserve's pieces for an export of the given size. All sizes are in bytes.
func reservePieces(exportBytes int64) []int64 {
	pieces := []int64{firstPieceBytes}
	for sum := int64(0); len(pieces) < maxPieces && sum <= reservedExports*exportBytes; {
		next := min(2*pieces[len(pieces)-1], maxPieceBytes)
		pieces = append(pieces, next)
		sum += next
	}
	return pieces
}

func (b *driveBackend) pieceName(n int) string { return b.reservePrefix + strconv.Itoa(n) }

// missingPieces returns the numbers of the given pieces that are not in the drive.
func (b *driveBackend) missingPieces(ctx context.Context, pieces []int64) (missing []int, err error) {
	for n := range pieces {
		_, err := b.newest(ctx, b.pieceName(n))
		if errors.Is(err, upstream.ErrNotExist) {
			missing = append(missing, n)
		} else if err != nil {
			return nil, err
		}
	}
	return missing, nil
}

// fillReserve uploads the pieces that are missing. It returns [upstream.ErrFull] if they do not fit.
func (b *driveBackend) fillReserve(ctx context.Context, pieces []int64) error {
	missing, err := b.missingPieces(ctx, pieces)
	if err != nil {
		return err
	}

	for _, n := range missing {
		if err := b.putPiece(ctx, n, pieces[n]); err != nil {
			return err
		}
	}
	return nil
}

func (b *driveBackend) putPiece(ctx context.Context, n int, size int64) error {
	zeros := strings.NewReader(strings.Repeat("\x00", int(size)))
	_, err := b.Put(ctx, b.pieceName(n), zeros, size, upstream.PutOptions{})
	return err
}

// holdHeadroom adds a piece to the reserve before an upload of the given number of bytes that may not fit. Such an
// upload can fill the drive to the last byte, and its packs are deleted only three nights later. Until then, small
// files go into the room that [driveBackend.releaseHeadroom] frees. The piece adds about 3% to the upload.
func (b *driveBackend) holdHeadroom(ctx context.Context, uploadBytes int64) error {
	size := min(uploadBytes/32, maxPieceBytes)
	held, err := b.newest(ctx, b.pieceName(headroomPiece))
	if err != nil && !errors.Is(err, upstream.ErrNotExist) {
		return err
	}
	if held.Size >= size {
		return nil
	}
	return b.putPiece(ctx, headroomPiece, size)
}

func (b *driveBackend) releaseHeadroom(ctx context.Context) error {
	return b.Delete(ctx, b.pieceName(headroomPiece))
}

// usablePieces returns the existing pieces of the reserve that an upload may delete, the largest first.
func (b *driveBackend) usablePieces(ctx context.Context, o upstream.PutOptions) (usable []Object, err error) {
	allowed := o.Reserve || upstream.MayUseReserve(ctx)
	if !allowed || b.reservePrefix == "" {
		return nil, nil
	}

	for n := range headroomPiece + 1 {
		if n == 0 && !o.Reserve {
			continue
		}
		copies, err := b.versions(ctx, b.pieceName(n))
		if err != nil {
			return nil, err
		}
		usable = append(usable, copies...)
	}
	slices.Reverse(usable)
	return usable, nil
}

// uploadUsingReserve is like [driveBackend.upload]. If the drive is full, it deletes pieces of the reserve until the
// object fits, provided that ctx or o allow it.
func (b *driveBackend) uploadUsingReserve(
	ctx context.Context, name string, content []byte, o upstream.PutOptions,
) (Object, error) {
	// The pieces are listed first, so that an upload also tries again if a concurrent one has deleted them.
	pieces, err := b.usablePieces(ctx, o)
	if err != nil {
		return Object{}, err
	}

	for ; ; pieces = pieces[1:] {
		stored, err := b.upload(ctx, name, content)
		if !errors.Is(err, upstream.ErrFull) || len(pieces) == 0 {
			return stored, err
		}
		if err := b.remove(ctx, pieces[:1]); err != nil {
			return Object{}, err
		}
	}
}

// releaseReserve deletes the whole reserve.
func (b *driveBackend) releaseReserve(ctx context.Context) error {
	pieces, err := b.usablePieces(ctx, upstream.PutOptions{Reserve: true})
	if err != nil {
		return err
	}
	return b.remove(ctx, pieces)
}
