package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"time"

	"coffer/backup/internal/pack"
	"coffer/backup/report"
	"coffer/internal/errhint"
	"coffer/seal"
	"coffer/upstream"
)

// A document is a small object that is read whole: an index object, a snapshot or a
// tombstone. Before sealing it is
//
//	0   1   version, 1
//	1   1   compression of the payload: 0 none, 1 zstd
//	2   4   length of the payload as stored here, little-endian
//	6   4   length of the payload after decompression
//	10      payload, then zeros up to a padded size
const (
	docVersion = 1
	docHead    = 10
	docMin     = 256       // smallest padded size
	docMax     = 256 << 20 // largest sealed document that a reader accepts
)

// encodeDoc adds the header and pads the payload.
func encodeDoc(payload []byte) []byte {
	z := pack.GetCompressor()
	defer z.Put()
	stored, compressed := z.Compress(payload)

	b := make([]byte, docHead, pack.Padded(max(docMin, docHead+len(stored))))
	b[0] = docVersion
	if compressed {
		b[1] = 1
	}
	binary.LittleEndian.PutUint32(b[2:], uint32(len(stored)))
	binary.LittleEndian.PutUint32(b[6:], uint32(len(payload)))

	// The rest of the capacity is the padding.
	return append(b, stored...)[:cap(b)]
}

// decodeDoc checks the header and padding and returns the payload. Since b has been authenticated, a decoding failure
// implies a newer format and is reported as ErrVersion.
func decodeDoc(b []byte) ([]byte, error) {
	if len(b) < docHead {
		return nil, fmt.Errorf("document of %d bytes: %w", len(b), report.ErrVersion)
	}
	if b[0] != docVersion {
		return nil, fmt.Errorf("document version %d: %w", b[0], report.ErrVersion)
	}

	compression := b[1]
	stored := int(binary.LittleEndian.Uint32(b[2:]))
	plain := int(binary.LittleEndian.Uint32(b[6:]))
	tooLong := stored > len(b)-docHead || plain > pack.MaxPlain
	if tooLong || compression > 1 || (compression == 0 && plain != stored) {
		return nil, fmt.Errorf("document lengths: %w", report.ErrVersion)
	}

	body := b[docHead : docHead+stored]
	padding := b[docHead+stored:]
	for _, x := range padding {
		if x != 0 {
			return nil, fmt.Errorf("document padding: %w", report.ErrVersion)
		}
	}

	if compression == 0 {
		return body, nil
	}
	payload, err := pack.Decompress(nil, body, plain)
	if err != nil {
		return nil, fmt.Errorf("document: %w: %w", report.ErrVersion, err)
	}
	return payload, nil
}

// SealDoc encodes and encrypts payload as a document for the repository folder dir. It returns the document's new
// name and its ciphertext, without uploading anything.
func (s *Store) SealDoc(dir string, payload []byte) (n pack.Name, sealed []byte) {
	plain := encodeDoc(payload)
	n = pack.NewName(plain)
	return n, s.keys.Seal(dir+n.String(), plain)
}

// PutDoc seals a document and writes it to a folder under a new name.
func (s *Store) PutDoc(ctx context.Context, dir string, payload []byte) (n pack.Name, sealed []byte, err error) {
	n, sealed = s.SealDoc(dir, payload)
	return n, sealed, s.PutSealed(ctx, dir+n.String(), sealed)
}

// PutSealed uploads an encrypted document after checking that it decrypts and decodes. On a full disk, only deletion
// records (tombstones) may use the reserved space, because a prune must write one to free anything.
func (s *Store) PutSealed(ctx context.Context, name string, sealed []byte) error {
	if _, err := s.OpenDoc(name, sealed); err != nil {
		return fmt.Errorf("writing %d bytes that a reader would refuse: %v", len(sealed), err)
	}

	o := upstream.PutOptions{Reserve: strings.HasPrefix(name, TombstoneDir)}
	done := s.saveLocalCopy(name, sealed)
	began := time.Now()
	if _, err := s.backend.Put(ctx, name, bytes.NewReader(sealed), int64(len(sealed)), o); err != nil {
		return fmt.Errorf("writing %s: %w", name, err)
	}
	if len(sealed) <= smallIndexSize {
		s.pacer.noteLatency(time.Since(began))
	}
	done()
	return nil
}

// GetDoc fetches and opens a document. If it is damaged, GetDoc retries once, using parity if the backend has any.
func (s *Store) GetDoc(ctx context.Context, name string) (payload, sealed []byte, err error) {
	payload, sealed, err = s.getDocOnce(ctx, name)
	if errors.Is(err, report.ErrCorrupt) {
		payload, sealed, err = s.getDocOnce(upstream.WithRepair(ctx), name)
	}

	if s.isDiskIOError(name, err) {
		return nil, nil, fmt.Errorf("%v: %w", err, ErrDiskIO)
	}
	return payload, sealed, err
}

func (s *Store) getDocOnce(ctx context.Context, name string) (payload, sealed []byte, err error) {
	sealed, err = s.Fetch(ctx, name)
	if err != nil {
		return nil, nil, err
	}
	payload, err = s.OpenDoc(name, sealed)
	return payload, sealed, err
}

// CachedDoc is like GetDoc, but uses the cache if possible, and adds the document to it.
func (s *Store) CachedDoc(ctx context.Context, dir string, n pack.Name) ([]byte, error) {
	name := dir + n.String()
	kind := path.Base(dir)
	if sealed, ok := s.GetCached(kind, n); ok {
		if payload, err := s.OpenDoc(name, sealed); err == nil {
			return payload, nil
		}
	}

	payload, sealed, err := s.GetDoc(ctx, name)
	if err == nil {
		s.PutCached(kind, n, sealed)
	}

	// A power cut may have interrupted our own write, so fall back to the local copy. Index objects are excluded,
	// because no backup may rely on one until it has been repaired at the target.
	if errors.Is(err, report.ErrCorrupt) && dir != IndexDir {
		if own := s.IntactCopy(dir, n); own != nil {
			return s.OpenDoc(name, own)
		}
	}
	return payload, err
}

// OpenDoc authenticates, decrypts and decodes the document with the given object name, and returns its payload.
func (s *Store) OpenDoc(name string, sealed []byte) ([]byte, error) {
	plain, err := s.keys.Open(name, sealed)
	if err != nil {
		return nil, ReadError(name, err)
	}
	payload, err := decodeDoc(plain)
	if err != nil {
		return nil, ReadError(name, err)
	}
	return payload, nil
}

// Fetch reads a whole small object.
func (s *Store) Fetch(ctx context.Context, name string) ([]byte, error) {
	body, info, err := s.backend.Get(ctx, name, 0, -1)
	if err != nil {
		return nil, ReadError(name, err)
	}
	defer body.Close()
	if info.Size > docMax {
		return nil, fmt.Errorf("reading %s: %d bytes: %w", name, info.Size, report.ErrCorrupt)
	}

	// The backend may lie about the size, so reserve at most 1 MiB, and limit the read.
	var b bytes.Buffer
	b.Grow(int(min(max(info.Size, 0), 1<<20)) + bytes.MinRead)
	if _, err := io.Copy(&b, io.LimitReader(body, docMax+1)); err != nil {
		return nil, ReadError(name, err)
	}
	if b.Len() > docMax {
		return nil, fmt.Errorf("reading %s: too long: %w", name, report.ErrCorrupt)
	}
	return b.Bytes(), nil
}

// undecodable returns the error for an object that is authentic, but does not decode.
func undecodable(name string, err error) error {
	return fmt.Errorf("reading %s: %w (%v)", name, report.ErrVersion, err)
}

// ReadError adds the name of the unreadable object to err. If err comes from package seal, upstream or pack, it also
// wraps the matching error of package report, such as ErrCorrupt.
func ReadError(name string, err error) error {
	switch {
	case errors.Is(err, report.ErrCorrupt), errors.Is(err, report.ErrVersion), errors.Is(err, report.ErrNotExist):
		return fmt.Errorf("reading %s: %w", name, err)
	case errors.Is(err, seal.ErrCorrupt), errors.Is(err, upstream.ErrDamaged):
		// These already say what ErrCorrupt would.
		return fmt.Errorf("reading %s: %w", name, errhint.Reword(errors.Join(report.ErrCorrupt, err), err.Error()))
	case errors.Is(err, seal.ErrKey), errors.Is(err, pack.ErrFormat):
		return fmt.Errorf("reading %s: %w: %w", name, report.ErrCorrupt, err)
	case errors.Is(err, seal.ErrVersion):
		return fmt.Errorf("reading %s: %w: %w", name, report.ErrVersion, err)
	case errors.Is(err, upstream.ErrNotExist):
		return fmt.Errorf("reading %s: %w: %w", name, report.ErrNotExist, err)
	case errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, upstream.ErrUnavailable):
		// The object is truncated.
		return fmt.Errorf("reading %s: %w: %w", name, report.ErrCorrupt, err)
	default:
		return fmt.Errorf("reading %s: %w", name, err)
	}
}
