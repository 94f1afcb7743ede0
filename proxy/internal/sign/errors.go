package sign

import "coffer/proxy/internal/s3"

// The errors of signatures and chunks.
var (
	errExpired         = s3.ErrAccessDenied.WithMessage("Request has expired.")
	errHeaderMalformed = &s3.Error{Code: "AuthorizationHeaderMalformed", Status: 400}
	errIncompleteBody  = s3.ErrIncompleteBody.WithMessage("The request body terminated unexpectedly")
	errQueryMalformed  = &s3.Error{Code: "AuthorizationQueryParametersError", Status: 400}
	errVersion2        = s3.ErrNotImplemented.WithMessage(
		"Signature version 2 is implemented only for presigned URLs and upload forms. Please use AWS4-HMAC-SHA256 (s3v4).")
	errTimeSkewed = &s3.Error{
		Code: "RequestTimeTooSkewed", Status: 403,
		Message: "The difference between the request time and the current time is too large.",
	}
)
