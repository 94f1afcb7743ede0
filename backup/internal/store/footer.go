package store

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"coffer/backup/internal/pack"
	"coffer/backup/report"
	"coffer/seal"
	"coffer/upstream"
)

// Footer reads the manifest in the footer of pack n, whose name and sealed size are in i. It first reads the tail,
// which has the length of the footer.
func (s *Store) Footer(ctx context.Context, n pack.Name, i upstream.Info) (*pack.Manifest, error) {
	o, err := seal.OpenObject(ctx, s.source(i.Name), i.Size, s.keys, i.Name)
	if err != nil {
		return nil, Damaged(i.Name, err)
	}
	size, err := seal.PlainSize(i.Size)
	if err != nil || size < pack.TailSize {
		return nil, fmt.Errorf("reading %s: %d bytes: %w", i.Name, i.Size, report.ErrCorrupt)
	}

	tail, err := readRange(ctx, o, size-pack.TailSize, pack.TailSize)
	if err != nil {
		return nil, Damaged(i.Name, err)
	}
	length, err := pack.ParseTail(tail)
	if err != nil || int64(length) > size-pack.TailSize {
		return nil, undecodable(i.Name, cmp.Or(err, pack.ErrFormat))
	}

	b, err := readRange(ctx, o, size-pack.TailSize-int64(length), int64(length))
	if err != nil {
		return nil, Damaged(i.Name, err)
	}
	manifest, err := pack.ParseFooter(n, b, size)
	if err != nil {
		return nil, undecodable(i.Name, err)
	}
	return manifest, nil
}

// readRange returns n bytes of the content of o, from off on.
func readRange(ctx context.Context, o *seal.Object, off, n int64) ([]byte, error) {
	body, err := o.NewReader(ctx, off, n)
	if err != nil {
		return nil, err
	}
	defer body.Close()

	b := make([]byte, n)
	_, err = io.ReadFull(body, b)
	return b, err
}
