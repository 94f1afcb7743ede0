package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/pack"
	"coffer/backup/report"
	"coffer/seal"
	"coffer/upstream"
)

// Footer reads the table of contents from the end of pack n. i gives the pack's name and size in the backend.
func (s *Store) Footer(ctx context.Context, n pack.Name, i upstream.Info) (*pack.Manifest, error) {
	manifest, err := s.footerOnce(ctx, n, i)
	if errors.Is(err, report.ErrCorrupt) {
		return s.footerOnce(upstream.WithRepair(ctx), n, i)
	}
	return manifest, err
}

func (s *Store) footerOnce(ctx context.Context, n pack.Name, i upstream.Info) (*pack.Manifest, error) {
	o, err := seal.OpenObject(ctx, s.source(i.Name), i.Size, s.keys, i.Name)
	if err != nil {
		return nil, ReadError(i.Name, err)
	}
	size, err := seal.PlainSize(i.Size)
	if err != nil || size < pack.TailSize {
		return nil, fmt.Errorf("reading %s: %d bytes: %w", i.Name, i.Size, report.ErrCorrupt)
	}

	tail, err := readRange(ctx, o, size-pack.TailSize, pack.TailSize)
	if err != nil {
		return nil, ReadError(i.Name, err)
	}
	length, err := pack.ParseTail(tail)
	if err != nil || int64(length) > size-pack.TailSize {
		return nil, undecodable(i.Name, cmp.Or(err, pack.ErrFormat))
	}

	b, err := readRange(ctx, o, size-pack.TailSize-int64(length), int64(length))
	if err != nil {
		return nil, ReadError(i.Name, err)
	}
	manifest, err := pack.ParseFooter(n, b, size)
	if err != nil {
		return nil, undecodable(i.Name, err)
	}
	return manifest, nil
}

// readRange returns n bytes of the plaintext of o, starting at offset off.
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

// readFooters makes unindexed packs readable by loading their footers, since a chunk that is missing from the index
// is probably in one of them. Further calls do nothing until the index changes.
func (s *Store) readFooters(ctx context.Context) error {
	s.refreshing.Lock()
	defer s.refreshing.Unlock()
	if s.footersRead || s.CheckIndexVersion() != nil {
		return nil
	}

	// Load the whole index first, because the summaries in a partly loaded index do not say which packs are indexed.
	if !s.fullIndex {
		s.fullIndex = true
		if err := s.refresh(ctx); err != nil {
			return err
		}
	}

	unknown := make(map[pack.Name]upstream.Info)
	err := s.List(ctx, PackDir, func(n pack.Name, i upstream.Info) {
		s.mu.RLock()
		defer s.mu.RUnlock()
		if _, known := s.table.Number(n); !known {
			unknown[n] = i
		}
	})
	if err != nil {
		return err
	}

	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(min(Fetchers, indexFetchers))
	for n, i := range unknown {
		group.Go(func() error {
			manifest, err := s.Footer(groupCtx, n, i)
			if report.IsLost(err) || errors.Is(err, report.ErrVersion) {
				// The caller reports the chunks that are still missing.
				s.log.Warn("skipping an unreadable pack footer", zap.Error(err))
				return nil
			}
			if err == nil {
				s.AddUnindexed(manifest)
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	s.footersRead = true
	return nil
}

func (s *Store) hasBadIndex() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.badIndexes) > 0
}
