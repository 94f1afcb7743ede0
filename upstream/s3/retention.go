package s3

import (
	"context"
	"crypto/md5" // Content-MD5 only detects errors of transmission
	"encoding/base64"
	"fmt"
	"hash"
	"io"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"

	"coffer/upstream"
)

// If a bucket has a default retention, Amazon S3 refuses each upload and each part that has no checksum. A stream can
// only send one in a trailer, which a service that does not know trailers might store as content. Streams and parts
// therefore get a checksum only where it may be needed.

// needsChecksums reports whether every upload and part should have a checksum. That is so if the service has demanded
// one, or if it has verified a checksum and refused none, and the bucket may have object lock. The lock counts even
// without a default retention, because the bucket's owner can add one at any time.
func (b *Backend) needsChecksums(ctx context.Context) bool {
	if b.demandsChecksums.Load() {
		return true
	}
	verifies := b.echoesCRC.Load() && features(b.refused.Load())&(checksums|spareChecksums) == 0
	return verifies && b.mayHaveObjectLock(ctx)
}

// mayHaveObjectLock reports whether the bucket has object lock, or the access key may not find out. It remembers the
// service's answer. Without one, it returns false and leaves it to the upload to report the outage.
func (b *Backend) mayHaveObjectLock(ctx context.Context) bool {
	if known := b.bucketLock.Load(); known != nil {
		return *known
	}

	state, _, _, _, err := b.core.GetObjectLockConfig(ctx, b.bucket)
	err = classify(ctx, err)
	if err != nil && !IsRefusal(err) {
		return false
	}
	locked := state == "Enabled" || IsDenied(err)
	b.bucketLock.Store(&locked)
	return locked
}

// noteChecksumDemand examines the result of a request that had no checksum. If the service has refused it for that
// reason, later requests get one, and the error becomes [upstream.ErrUnavailable] so that this one is repeated.
func (b *Backend) noteChecksumDemand(err error) error {
	response := responseOf(err)
	if response.StatusCode != http.StatusBadRequest || !strings.Contains(strings.ToLower(response.Message), "content-md5") {
		return err
	}
	b.demandsChecksums.Store(true)
	return fmt.Errorf("%w: %w", upstream.ErrUnavailable, err)
}

// noteChecksumRefusal examines the result of a request that had a checksum because of [Backend.needsChecksums]. A
// service that verifies the checksum in a header may still refuse one in a trailer or on a part. Unless it has demanded
// checksums, later requests then go without, and the error becomes [upstream.ErrUnavailable] so that this one is repeated.
func (b *Backend) noteChecksumRefusal(err error) error {
	if b.demandsChecksums.Load() || !isUnsupported(responseOf(err)) {
		return err
	}
	b.refused.Or(uint32(spareChecksums))
	return fmt.Errorf("%w: %w", upstream.ErrUnavailable, err)
}

// sendPartWithChecksum is like [source.send] for a part, and passes fn the options that add a checksum. That is an MD5
// if the body can be read twice, and a trailing CRC32C otherwise.
//
// The upload is not created with a checksum algorithm, so the checksum applies to this request only. Amazon's SDKs
// send parts in the same way by default. The completion must not repeat these checksums, or Amazon refuses it.
func (s *source) sendPartWithChecksum(fn func(io.Reader, minio.PutObjectPartOptions) error) error {
	if s.canReadTwice() {
		sum, err := s.checksum(md5.New())
		if err != nil {
			return err
		}
		options := minio.PutObjectPartOptions{Md5Base64: sum, DisableContentSha256: true}
		return s.send(func(r io.Reader) error { return fn(r, options) })
	}

	return s.send(func(r io.Reader) error {
		summed := &trailerReader{body: r, sum: minio.ChecksumCRC32C.Hasher(), trailer: make(http.Header)}

		// The library computes the length of the request from the trailer, so that needs a value from the start.
		summed.setTrailer()
		return fn(summed, minio.PutObjectPartOptions{Trailer: summed.trailer})
	})
}

// trailerReader puts the CRC32C of a body into a trailer when the body ends.
type trailerReader struct {
	body    io.Reader
	sum     hash.Hash
	trailer http.Header
}

func (t *trailerReader) Read(p []byte) (int, error) {
	n, err := t.body.Read(p)
	t.sum.Write(p[:n])
	if err == io.EOF {
		t.setTrailer()
	}
	return n, err
}

func (t *trailerReader) setTrailer() {
	t.trailer.Set(minio.ChecksumCRC32C.Key(), base64.StdEncoding.EncodeToString(t.sum.Sum(nil)))
}
