package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"coffer/backup/internal/pack"
	"coffer/seal"
	"coffer/upstream"
)

// packChunks is the maximum number of chunks in a pack. It limits the memory for packs of very small chunks, because
// each chunk needs memory until an index object describes it.
const packChunks = 1 << 15

// bufferGrowth is the factor by which a pack's buffer grows. Most of the service's backups need only a fraction of a pack.
const bufferGrowth = 4

// sealHeadroom is the headroom in front of a pack's segments that allows sealing in place. It covers the encryption
// overhead, so the ciphertext never overwrites plaintext that has yet to be sealed.
var sealHeadroom = int(seal.SealedSize(pack.MaxPlain) - pack.MaxPlain)

// openPack is a pack under construction. It cannot be sealed until it is complete, because its name depends on its
// content.
type openPack struct {
	manifest *pack.Manifest
	limit    int // most bytes in the segments and the footer
	size     int // bytes in the segments
	chunks   int // number of chunks in the segments
	footer   int // approximate size of the footer
	out      *bytes.Buffer
}

// newPack starts a pack of about limit bytes in out, reusing the buffer unless it is much too large.
func newPack(out *bytes.Buffer, limit int) *openPack {
	p := &openPack{manifest: &pack.Manifest{}, out: out, limit: limit, footer: 64}
	if full := p.fullBuffer(); out.Cap() > full+full/2 {
		*out = bytes.Buffer{}
	}
	out.Reset()

	// Skip sealHeadroom bytes. Their content does not matter.
	p.reserve(sealHeadroom)
	out.Write(out.AvailableBuffer()[:sealHeadroom])
	return p
}

// fullBuffer returns the capacity in bytes that the pack needs at its limit.
func (p *openPack) fullBuffer() int { return sealHeadroom + pack.Padded(p.limit+1<<10) }

// reserve makes room for n more bytes. Unlike [bytes.Buffer.Grow], it takes steps that end exactly at the full size.
func (p *openPack) reserve(n int) {
	if n <= p.out.Available() {
		return
	}
	needed := p.out.Len() + n
	capacity := max(p.fullBuffer(), needed)
	for capacity/bufferGrowth >= needed {
		capacity /= bufferGrowth
	}
	*p.out = *bytes.NewBuffer(append(make([]byte, 0, capacity), p.out.Bytes()...))
}

func (p *openPack) write(data []byte) {
	p.reserve(len(data))
	p.out.Write(data)
}

// fits reports whether the pack has room for seg, both in bytes and in number of chunks. body is the segment's
// stored size in bytes. An empty pack accepts any segment.
func (p *openPack) fits(seg *pack.Segment, body int) bool {
	if p.size == 0 {
		return true
	}

	chunks := p.chunks + len(seg.Chunks)
	size := p.size + p.footer + body + footerSize(seg)
	return chunks <= packChunks && size <= p.limit
}

// footerSize returns approximately how much a segment adds to the footer: 8 bytes for its flags and numbers, and 36 for
// the id and length of each chunk.
func footerSize(seg *pack.Segment) int { return 8 + 36*len(seg.Chunks) }

func (p *openPack) add(seg pack.Segment, body []byte) {
	p.write(body)
	p.size += len(body)
	p.chunks += len(seg.Chunks)
	p.footer += footerSize(&seg)
	p.manifest.Segments = append(p.manifest.Segments, seg)
}

// seal completes and names the pack. Afterwards, its buffer contains the sealed object.
func (p *openPack) seal(keys *seal.Keys) error {
	p.write(pack.PaddedTrailer(p.size, p.manifest))
	plain := p.out.Bytes()[sealHeadroom:]
	p.manifest.Name = pack.NewName(plain)

	// plain stays in the buffer, behind the sealed data: see sealHeadroom.
	p.out.Reset()
	w, err := seal.NewWriter(p.out, keys, seal.Options{Name: PackName(p.manifest.Name)})
	if err != nil {
		return fmt.Errorf("sealing a pack: %w", err)
	}
	if _, err := w.Write(plain); err != nil {
		return fmt.Errorf("sealing a pack: %w", err)
	}
	if err := w.Close(); err != nil {
		return fmt.Errorf("sealing a pack: %w", err)
	}
	return nil
}

// unseal returns a reader for the segments of the sealed pack.
func (p *openPack) unseal(ctx context.Context, keys *seal.Keys) (io.ReadCloser, error) {
	sealed := bytes.NewReader(p.out.Bytes())
	source := func(_ context.Context, off, n int64) (io.ReadCloser, error) {
		return io.NopCloser(io.NewSectionReader(sealed, off, n)), nil
	}
	return seal.ReadStart(ctx, source, sealed.Size(), int64(p.size), keys, PackName(p.manifest.Name))
}

// errTooSlow means that an upload was abandoned because the pack is too large for the connection.
var errTooSlow = errors.New("the upload takes too long")

// putPack uploads a sealed pack. It returns errTooSlow only if the pack can be split.
func (s *Store) putPack(ctx context.Context, p *openPack) error {
	name := PackName(p.manifest.Name)
	sealed := p.out.Bytes()

	// Splitting helps only if the segments before the last one fill a pack.
	segments := p.manifest.Segments
	if p.size-int(segments[len(segments)-1].Stored) >= minPack {
		// This is no deadline, because a bandwidth limit would fail as soon as it foresees one.
		var cancel context.CancelCauseFunc
		ctx, cancel = context.WithCancelCause(ctx)
		defer cancel(nil)
		defer time.AfterFunc(maxUploadTime, func() { cancel(errTooSlow) }).Stop()
	}

	// Nothing relies on a pack before an index object describes it.
	o := upstream.PutOptions{Deferred: true}
	end := s.pacer.start(len(sealed))
	_, err := s.backend.Put(ctx, name, bytes.NewReader(sealed), int64(len(sealed)), o)
	end(err == nil)
	if err == nil {
		return nil
	}
	if errors.Is(context.Cause(ctx), errTooSlow) {
		s.pacer.reset()
		return errTooSlow
	}
	return fmt.Errorf("writing %s: %w", name, err)
}
