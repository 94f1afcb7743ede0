// Package s3 defines the parts of the S3 protocol that need no backend: errors, XML, checksums, ranges
// and conditions.
package s3

import "fmt"

// LostHeader is a coffer-specific response header that marks an object as missing or damaged on the target.
const LostHeader = "X-Coffer-Lost"

// Error is an S3 error response. Its cause is logged but never sent, because it may contain confidential names.
type Error struct {
	Code    string
	Status  int
	Message string
	Cause   error
}

func (e *Error) Error() string {
	if e.Cause != nil {
		return e.Code + ": " + e.Cause.Error()
	}
	return e.Code + ": " + e.Message
}

func (e *Error) Unwrap() error { return e.Cause }

// Is compares errors by their code.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Code == e.Code
}

// WithCause returns e with a cause for the log.
func (e *Error) WithCause(err error) *Error {
	changed := *e
	changed.Cause = err
	return &changed
}

// WithMessage returns a copy of e with a different message.
func (e *Error) WithMessage(format string, args ...any) *Error {
	changed := *e
	changed.Message = fmt.Sprintf(format, args...)
	return &changed
}

// S3 errors that the gateway returns.
var (
	ErrAccessDenied = &Error{
		Code: "AccessDenied", Status: 403,
		Message: "Access Denied.",
	}
	ErrBadDigest = &Error{
		Code: "BadDigest", Status: 400,
		Message: "The Content-MD5 you specified did not match what we received.",
	}
	ErrBucketNotEmpty = &Error{
		Code: "BucketNotEmpty", Status: 409,
		Message: "The bucket you tried to delete is not empty.",
	}
	ErrBucketOwned = &Error{
		Code: "BucketAlreadyOwnedByYou", Status: 409,
		Message: "Your previous request to create the named bucket succeeded and you already own it.",
	}
	ErrCorrupt = &Error{
		Code: "ObjectCorrupt", Status: 422,
		Message: "The target returned data that differs from what was written.",
	}
	ErrContentSHA256Mismatch = &Error{
		Code: "XAmzContentSHA256Mismatch", Status: 400,
		Message: "The provided 'x-amz-content-sha256' header does not match what was computed.",
	}
	ErrEntityTooLarge = &Error{
		Code: "EntityTooLarge", Status: 400,
		Message: "Your proposed upload exceeds the maximum allowed object size, which is 5 GiB in one request.",
	}
	ErrEntityTooSmall = &Error{
		Code: "EntityTooSmall", Status: 400,
		Message: "Your proposed upload is smaller than the minimum allowed size, which is 5 MiB for each part but the last.",
	}
	ErrIncompleteBody = &Error{
		Code: "IncompleteBody", Status: 400,
		Message: "You did not provide the number of bytes specified by the Content-Length HTTP header",
	}
	ErrInternal = &Error{
		Code: "InternalError", Status: 500,
		Message: "We encountered an internal error, please try again.",
	}
	ErrInvalidAccessKey = &Error{
		Code: "InvalidAccessKeyId", Status: 403,
		Message: "The AWS Access Key Id you provided does not exist in our records.",
	}
	ErrInvalidArgument = &Error{
		Code: "InvalidArgument", Status: 400,
		Message: "Invalid argument.",
	}
	ErrInvalidURI = &Error{
		Code: "InvalidURI", Status: 400,
		Message: "Couldn't parse the specified URI.",
	}
	ErrInvalidBucketName = &Error{
		Code: "InvalidBucketName", Status: 400,
		Message: "The specified bucket is not valid.",
	}
	ErrInvalidDigest = &Error{
		Code: "InvalidDigest", Status: 400,
		Message: "The Content-Md5 you specified is not valid.",
	}
	ErrInvalidPart = &Error{
		Code: "InvalidPart", Status: 400,
		Message: "One or more of the specified parts could not be found.  The part may not have been uploaded, or " +
			"the specified entity tag may not match the part's entity tag.",
	}
	ErrInvalidPartNumber = &Error{
		Code: "InvalidPartNumber", Status: 416,
		Message: "The requested partnumber is not satisfiable.",
	}
	ErrInvalidPartOrder = &Error{
		Code: "InvalidPartOrder", Status: 400,
		Message: "The list of parts was not in ascending order. Parts must be ordered by part number.",
	}
	ErrInvalidRange = &Error{
		Code: "InvalidRange", Status: 416,
		Message: "The requested range is not satisfiable",
	}
	ErrInvalidRequest = &Error{
		Code: "InvalidRequest", Status: 400,
		Message: "Invalid request.",
	}
	errArchiveClass = &Error{
		Code: "InvalidStorageClass", Status: 400,
		Message: "The gateway has no archive, so it does not offer the storage classes GLACIER and DEEP_ARCHIVE.",
	}
	ErrKeyTooLong = &Error{
		Code: "KeyTooLongError", Status: 400,
		Message: "Your key is too long. The limit is 1024 bytes.",
	}
	ErrMalformedXML = &Error{
		Code: "MalformedXML", Status: 400,
		Message: "The XML you provided was not well-formed or did not validate against our published schema.",
	}
	ErrMalformedTrailer = &Error{
		Code: "MalformedTrailerError", Status: 400,
		Message: "The request contained trailing data that was not well-formed or did not conform to our published " +
			"schema.",
	}
	ErrMessageTooLong = &Error{
		Code: "MaxMessageLengthExceeded", Status: 400,
		Message: "Your request was too big. The limit for a body that is not an object is 2 MiB.",
	}
	ErrMetadataTooLarge = &Error{
		Code: "MetadataTooLarge", Status: 400,
		Message: "Your metadata headers exceed the maximum allowed metadata size, which is 2 KiB for all x-amz-meta-* together.",
	}
	ErrMethodNotAllowed = &Error{
		Code: "MethodNotAllowed", Status: 405,
		Message: "The specified method is not allowed against this resource.",
	}
	ErrMissingDigest = &Error{
		Code: "InvalidRequest", Status: 400,
		Message: "Missing required header for this request: Content-MD5 OR x-amz-checksum-*",
	}
	ErrMissingLength = &Error{
		Code: "MissingContentLength", Status: 411,
		Message: "You must provide the Content-Length HTTP header.",
	}
	ErrNoSuchBucket = &Error{
		Code: "NoSuchBucket", Status: 404,
		Message: "The specified bucket does not exist.",
	}
	ErrNoSuchKey = &Error{
		Code: "NoSuchKey", Status: 404,
		Message: "The specified key does not exist.",
	}
	ErrNoSuchUpload = &Error{
		Code: "NoSuchUpload", Status: 404,
		Message: "The specified multipart upload does not exist. The upload ID may be invalid, or the upload may " +
			"have been aborted or completed.",
	}
	ErrNoSuchVersion = &Error{
		Code: "NoSuchVersion", Status: 404,
		Message: "The specified version does not exist.",
	}
	ErrNotImplemented = &Error{
		Code: "NotImplemented", Status: 501,
		Message: "A header you provided implies functionality that is not implemented.",
	}
	ErrNotModified        = &Error{Code: "NotModified", Status: 304}
	ErrPreconditionFailed = &Error{
		Code: "PreconditionFailed", Status: 412,
		Message: "At least one of the pre-conditions you specified did not hold.",
	}
	ErrRequestTimeout = &Error{
		Code: "RequestTimeout", Status: 400,
		Message: "Your socket connection to the server was not read from or written to within the timeout period.",
	}
	ErrServiceUnavailable = &Error{
		Code: "ServiceUnavailable", Status: 503,
		Message: "Please try again later.",
	}
	ErrSignatureMismatch = &Error{
		Code: "SignatureDoesNotMatch", Status: 403,
		Message: "The request signature we calculated does not match the signature you provided. Check your key and " +
			"signing method.",
	}
	ErrUnexpectedContent = &Error{Code: "UnexpectedContent", Status: 400}
	ErrVersioningEnabled = &Error{
		Code: "OperationAborted", Status: 409,
		Message: "Versioning was enabled for the bucket during this write. Please repeat the request.",
	}
	ErrFull = &Error{
		Code: "InsufficientStorage", Status: 507,
		Message: "The target is full. Free some space there and try again. Nothing was written.",
	}
	ErrSlowDown = &Error{
		Code: "SlowDown", Status: 503,
		Message: "The target cannot be reached. Please try again later.",
	}
)

// The errors of upload forms.
var (
	ErrFormTooLarge = &Error{
		Code: "MaxPostPreDataLengthExceeded", Status: 400,
		Message: "Your POST request fields preceding the upload file were too large. The limit is 20 KiB.",
	}
	ErrMalformedPOST = &Error{
		Code: "MalformedPOSTRequest", Status: 400,
		Message: "The body of your POST request is not well-formed multipart/form-data.",
	}
)
