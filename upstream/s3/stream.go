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

// Without TLS, minio-go signs each chunk of a stream. The SHA-256 for this takes a quarter of the processor time of
// an upload. A CRC32C in a trailer also detects errors of transmission. Signed chunks do not stop an attacker in the
// network either, because he can drop the request and forge its response.

// sendsUnsignedChunks reports whether a stream gets a CRC32C instead of signed chunks. The service must have returned
// such a checksum before, because a service without checksums might store the framing as content.
func (s *Backend) sendsUnsignedChunks() bool {
	refused := features(s.refused.Load())&(checksums|unsignedChunks) != 0
	return s.core.EndpointURL().Scheme == "http" && s.echoesCRC.Load() && !refused
}

// checkUnsignedChunks examines the result of an upload in unsigned chunks. The service may not understand them if it
// has refused the request, closed the connection, or not confirmed the checksum. Then all later streams are signed, and
// the error is [upstream.ErrUnavailable], so that the caller may try again. Otherwise, it returns err.
func (s *Backend) checkUnsignedChunks(ctx context.Context, done minio.UploadInfo, err error) error {
	// These two failures say nothing about the service.
	_, bodyFailed := errors.AsType[*bodyError](err)
	cancelled := err != nil && ctx.Err() != nil
	if bodyFailed || cancelled {
		return err
	}

	refusals := []int{http.StatusBadRequest, http.StatusForbidden, http.StatusLengthRequired, http.StatusNotImplemented}
	refused := slices.Contains(refusals, answerOf(err).StatusCode) || isNetwork(err)
	ignored := err == nil && done.ChecksumCRC32C == ""
	if !refused && !ignored {
		return err
	}

	// The cause is not wrapped, because a refusal would count as final.
	s.refused.Or(uint32(unsignedChunks))
	cause := cmp.Or(err, errors.New("the storage has not confirmed the checksum"))
	return fmt.Errorf("%w: sending unsigned chunks: %v", upstream.ErrUnavailable, cause)
}
