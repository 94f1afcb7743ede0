package proxy

import (
	"context"
	"errors"
	"net/http"
	"syscall"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/objectlock"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
	"coffer/seal"
	"coffer/upstream"
)

// statusClientClosed is the status that is logged when the client closes the connection.
const statusClientClosed = 499

var (
	errStateFull = s3.ErrFull.WithMessage("The disk holding coffer's state folder is full. " +
		"Free some space on this computer and try again. Nothing was written.")
	errArchived = &s3.Error{Code: "InvalidObjectState", Status: http.StatusForbidden,
		Message: "The target's provider has moved this object to archive storage. Restore it there."}
	errTooLargeForTarget = s3.ErrEntityTooLarge.WithMessage("Once encrypted, this upload exceeds the size that " +
		"the target's provider accepts. Use parts of at most 4 GiB.")
	errOtherEndpoint = s3.ErrServiceUnavailable.WithMessage("Another computer's S3 gateway uses this target.")
	errRebuilding    = s3.ErrServiceUnavailable.WithMessage("The S3 gateway is rebuilding its index. Try again later.")
)

// errorMappings maps errors from the lower layers to S3 errors. The first match wins, so ErrUnavailable must precede
// ErrNotExist: an object may still exist while the backend is unreachable.
var errorMappings = []struct {
	err      error
	response *s3.Error
}{
	{index.ErrNoBucket, s3.ErrNoSuchBucket},
	{index.ErrNoUpload, s3.ErrNoSuchUpload},
	{objects.ErrNoKey, s3.ErrNoSuchKey},
	{objects.ErrNoVersion, s3.ErrNoSuchVersion},
	{objects.ErrDeleteMarker, s3.ErrNoSuchKey},
	{objects.ErrBucketExists, s3.ErrBucketOwned},
	{objects.ErrNotEmpty, s3.ErrBucketNotEmpty},
	{objects.ErrVersioningEnabled, s3.ErrVersioningEnabled},
	{objects.ErrNoObjectLock, errNoObjectLock},
	{objects.ErrLockPermanent, s3.ErrBucketState.WithMessage("The bucket has Object Lock, so its versioning cannot be suspended.")},
	{objectlock.ErrRetained, errRetained},
	{objectlock.ErrHeld, errHeld},
	{objects.ErrRulesTooLarge, s3.ErrInvalidRequest.WithMessage("The rules exceed the limit of %d KiB.", objects.MaxRulesSize>>10)},
	{objects.ErrStateFull, errStateFull},
	{objects.ErrEpochEnded, errOtherEndpoint},
	{objects.ErrRebuilding, errRebuilding},

	{upstream.ErrOtherTarget, s3.ErrServiceUnavailable.WithMessage("A different disk is at the target's location.")},
	{upstream.ErrUnavailable, s3.ErrSlowDown},

	// Corruption is not reported as 5xx, which clients would retry in vain.
	{seal.ErrCorrupt, s3.ErrCorrupt},
	{seal.ErrKey, s3.ErrCorrupt},
	{seal.ErrVersion, s3.ErrCorrupt.WithMessage("This object needs a newer coffer.")},
	{upstream.ErrDamaged, s3.ErrCorrupt},
	{upstream.ErrNotExist, s3.ErrCorrupt},

	{upstream.ErrArchived, errArchived},
	{context.DeadlineExceeded, s3.ErrSlowDown},
	{upstream.ErrFull, s3.ErrFull},
	{upstream.ErrTooLarge, errTooLargeForTarget},
	{syscall.ENOSPC, errStateFull},
	{upstream.ErrExists, s3.ErrPreconditionFailed},
	{seal.ErrTooLarge, s3.ErrMetadataTooLarge},
}

// errorResponse converts err to an S3 error. Unknown errors become InternalError, because their text may contain
// names that the client must not see.
func errorResponse(err error) *s3.Error {
	if known, ok := errors.AsType[*s3.Error](err); ok {
		return known
	}
	if errors.Is(err, context.Canceled) {
		return &s3.Error{Code: "RequestCanceled", Status: statusClientClosed, Message: "The client hung up.", Cause: err}
	}

	for _, r := range errorMappings {
		if errors.Is(err, r.err) {
			return r.response.WithCause(err)
		}
	}
	return s3.ErrInternal.WithCause(err)
}

// explain is like [errorResponse], but adds [Config.TakeoverAdvice] where it applies.
func (e *Endpoint) explain(err error) *s3.Error {
	failure := errorResponse(err)
	if advice := e.config.TakeoverAdvice; advice != "" && errors.Is(err, objects.ErrEpochEnded) {
		return failure.WithMessage("%s %s", failure.Message, advice)
	}
	return failure
}
