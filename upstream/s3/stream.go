package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/minio/minio-go/v7"

	"coffer/upstream"
)

// Without TLS, minio-go signs each chunk of a stream, and the SHA-256 takes a quarter of an upload's CPU time. A
// trailing CRC32C also detects transmission errors, and signed chunks would not stop a network attacker anyway, since
// they can drop the request and forge the response.

// sendsUnsignedChunks reports whether streamed uploads can skip signing each chunk and send a CRC32C at the end
// instead. The service must first have shown that it supports such checksums. Otherwise it might store the chunk
// framing as part of the object.
func (b *Backend) sendsUnsignedChunks() bool {
	refused := features(b.refused.Load())&(checksums|unsignedChunks) != 0
	return b.core.EndpointURL().Scheme == "http" && b.echoesCRC.Load() && !refused
}

// checkUnsignedChunks falls back to signed chunks if an upload's result suggests that the service cannot handle
// unsigned ones. The signs are a rejection, a network error or an unconfirmed checksum. After falling back, it returns
// [upstream.ErrUnavailable] so that the upload is retried. Otherwise it returns err.
func (b *Backend) checkUnsignedChunks(ctx context.Context, done minio.UploadInfo, err error) error {
	// These two failures say nothing about the service.
	_, bodyFailed := errors.AsType[*bodyError](err)
	cancelled := err != nil && ctx.Err() != nil
	if bodyFailed || cancelled {
		return err
	}

	refusals := []int{http.StatusBadRequest, http.StatusForbidden, http.StatusLengthRequired, http.StatusNotImplemented}
	refused := slices.Contains(refusals, responseOf(err).StatusCode) || isNetwork(err)
	ignored := err == nil && done.ChecksumCRC32C == ""
	if !refused && !ignored {
		return err
	}

	// Do not wrap the cause, or a rejection would be treated as permanent.
	b.refused.Or(uint32(unsignedChunks))
	cause := cmp.Or(err, errors.New("the storage did not confirm the checksum"))
	return fmt.Errorf("%w: sending unsigned chunks: %v", upstream.ErrUnavailable, cause)
}
