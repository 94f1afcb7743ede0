package s3

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"

	"coffer/internal/errhint"
	"coffer/upstream"
)

// ErrNoBucket means that the service has no bucket with the configured name.
var ErrNoBucket = errors.New("bucket does not exist")

// ErrUnknownAuthority means that no trusted certificate authority has signed the server's certificate.
var ErrUnknownAuthority = errors.New("the server's certificate is signed by an unknown authority")

var (
	errCallback = errors.New("callback failed")
	errRange    = errors.New("range is outside of the object")
	errNotS3    = errors.New("the response does not identify an S3 service")
	errIdle     = errors.New("no progress")
)

// do runs an idempotent request with retries and classifies its error.
func (b *Backend) do(ctx context.Context, try func() error) error {
	return b.retry.Do(ctx, upstream.RetryAlways, func() error { return classify(ctx, try()) })
}

// responseOf returns the service's error response in err, or the zero value.
func responseOf(err error) minio.ErrorResponse {
	response, _ := errors.AsType[minio.ErrorResponse](err)
	return response
}

// notExecuted reports whether a failed request was definitely not executed, because the connection could not be made or
// the request was throttled.
func notExecuted(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return true
	}

	response := responseOf(err)
	return response.StatusCode == http.StatusTooManyRequests || strings.HasPrefix(response.Code, "SlowDown")
}

// classify wraps err in the matching upstream error and adds a hint.
func classify(ctx context.Context, err error) error {
	var response minio.ErrorResponse
	var own *bodyError
	var request *url.Error
	switch {
	case errors.Is(err, upstream.ErrNoLogin) && errors.As(err, &request):
		return request.Err // the request was never sent
	case err == nil, isClassified(err):
		return err
	case errors.As(err, &own):
		return own
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, errNotS3), isNotFromS3(err):
		return notFromS3(err)
	case errors.As(err, &response):
		return classifyResponse(response, err)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return errhint.With(ErrUnknownAuthority, "If the server has a private CA, pass its certificate with --ca-file FILE.\n"+
			"For a target that is already set up, set ca_file in the settings.")
	case isUntrusted(err):
		return errhint.With(err, "Check the address and the server's certificate. For a private CA, use --ca-file FILE.")
	case errors.Is(err, errIdle), isNetwork(err):
		return unreachable(err)
	}
	return err
}

// unreachable turns a network error into an [upstream.ErrUnavailable] with a readable message.
func unreachable(err error) error {
	host := "the server"
	if request, ok := errors.AsType[*url.Error](err); ok {
		if u, err := url.Parse(request.URL); err == nil {
			host = u.Host
		}
	}

	text := "the connection to " + host + " was lost"
	if _, isDNS := errors.AsType[*net.DNSError](err); isDNS {
		text = "the address of " + host + " cannot be found"
	} else if notExecuted(err) || errors.Is(err, errIdle) {
		text = host + " is not responding"
	}

	// The innermost error has the reason, such as "connection refused", without the request around it.
	reason := err
	for errors.Unwrap(reason) != nil {
		reason = errors.Unwrap(reason)
	}

	// For a closed connection, minio-go replaces the reason with a sentence about the request.
	if !strings.Contains(reason.Error(), "://") {
		text = fmt.Sprintf("%s (%v)", text, reason)
	}
	err = errhint.Reword(errors.Join(upstream.ErrUnavailable, err), text)
	return errhint.With(err, "Check the network and the address, and that the server is running. Then try again.")
}

// isClassified reports whether err originated in this package and needs no further classification.
func isClassified(err error) bool {
	return errors.Is(err, upstream.ErrDamaged) || errors.Is(err, upstream.ErrUnavailable) ||
		errors.Is(err, ErrNoBucket) || errors.Is(err, errCallback)
}

// classifyResponse wraps err in the sentinel error that matches the S3 error response it contains, and adds a hint for
// the user if one is known.
func classifyResponse(response minio.ErrorResponse, err error) error {
	switch kind := responseKind(response); {
	case errors.Is(kind, upstream.ErrArchived):
		err = errhint.Reword(errors.Join(kind, err), kind.Error())
	case kind != nil:
		err = fmt.Errorf("%w: %w", kind, err)
	default:
		err = fmt.Errorf("storage returned %s: %w", response.Code, err)
	}

	if isQuotaError(response) {
		return errhint.With(err, quotaHint)
	}
	if response.StatusCode == http.StatusRequestEntityTooLarge {
		return errhint.With(errhint.Reword(err, "the server limits the size of uploads"), upstream.SizeLimitHint)
	}
	if slices.Contains(wrongRegionCodes, response.Code) {
		return errhint.With(err, regionHint(response.Region))
	}
	if hint := hints[response.Code]; hint != "" {
		return errhint.With(err, hint)
	}
	return err
}

var wrongRegionCodes = []string{
	"PermanentRedirect", "AuthorizationHeaderMalformed", "InvalidRegion", "IllegalLocationConstraintException",
}

// regionName matches what may be shown of a region that an untrusted service has named.
var regionName = regexp.MustCompile(`^[a-z0-9-]{1,40}$`)

// regionHint is the remedy for a request to the wrong region. actual is the bucket's region, or "" if that is unknown.
func regionHint(actual string) string {
	if !regionName.MatchString(actual) {
		return "the bucket is in another region: check the target's address and region"
	}
	return "the bucket is in the region " + actual + ": check the target's address and region"
}

const quotaHint = "Raise the limit in your account at the provider."

// isQuotaError reports whether the account has reached a limit on storage or downloads. Backblaze B2 and Garage have no
// error code for it.
func isQuotaError(a minio.ErrorResponse) bool {
	if a.Code == minio.AccessDenied {
		return strings.Contains(a.Message, "cap exceeded") || strings.Contains(a.Message, "quota is reached")
	}
	return slices.Contains([]string{"StorageLimitExceeded", "SegmentsLimitExceeded", "BandwidthLimitExceeded"}, a.Code)
}

// NoBucketHint is the remedy for [ErrNoBucket].
const NoBucketHint = "Check the address: the bucket belongs in its path, not in its host name. " +
	"For new backups, first create the bucket at your provider."

// hints are remedies by error code.
var hints = map[string]string{
	"InvalidAccessKeyId":    "the service does not recognize this access key: check the target's access key",
	"SignatureDoesNotMatch": "the secret key does not match this access key: check both of the target's keys",
	"ExpiredToken":          "the access key has expired: create a new one",
	"AllAccessDisabled":     "the service has blocked the bucket: check your account there",
	"RequestTimeTooSkewed":  "this computer's clock is wrong: correct it",
	"NoSuchBucket":          NoBucketHint,

	"InvalidObjectState": upstream.ArchivedHint,
	"AccessDenied":       "the access key is missing a permission: allow it to list the bucket and read and write objects",
}

// bodyError is an error that occurred while the caller's body was read.
type bodyError struct{ err error }

func (e *bodyError) Error() string { return "reading the body: " + e.err.Error() }
func (e *bodyError) Unwrap() error { return e.err }

// conditionalConflict is the error code for a conditional write that overlapped with another request for the same key.
// It does not say whether the condition holds, because the other request may have been a deletion, or have failed.
const conditionalConflict = "ConditionalRequestConflict"

// responseKind maps an S3 error response to a sentinel error, or returns nil if none applies.
func responseKind(a minio.ErrorResponse) error {
	switch a.Code {
	case minio.NoSuchKey, minio.NoSuchUpload, "NoSuchVersion":
		return upstream.ErrNotExist
	case minio.NoSuchBucket:
		return ErrNoBucket
	case minio.PreconditionFailed:
		return upstream.ErrExists
	case conditionalConflict:
		return upstream.ErrUnavailable
	case minio.InternalError, "SlowDown", "ServiceUnavailable":
		// These have the status 200 if they occur after the service has started its response to a completion.
		return upstream.ErrUnavailable
	case minio.EntityTooLarge:
		return upstream.ErrTooLarge
	case "InvalidRange":
		return errRange
	case "XMinioStorageFull", "XMinioAdminBucketQuotaExceeded", "QuotaExceeded", "InsufficientStorage",
		"EntityTooLargeForQuota", "StorageQuotaExceeded", "StorageLimitExceeded", "SegmentsLimitExceeded":
		return upstream.ErrFull
	case minio.AccessDenied:
		if strings.Contains(a.Message, "storage cap exceeded") || strings.Contains(a.Message, "quota is reached") {
			return upstream.ErrFull
		}
		if isQuotaError(a) {
			return upstream.ErrRetrievalBlocked
		}
	case "BandwidthLimitExceeded":
		return upstream.ErrRetrievalBlocked
	case "InvalidObjectState":
		return upstream.ErrArchived
	case "InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken", "Unauthorized":
		return upstream.ErrDenied
	case "RequestTimeout", "OperationAborted", "IncompleteBody", "XMinioServerNotInitialized",
		"RequestRateLimitExceeded", "ConnectionClosed":
		return upstream.ErrUnavailable
	}

	switch a.StatusCode {
	case http.StatusPreconditionFailed:
		return upstream.ErrExists
	case http.StatusRequestedRangeNotSatisfiable:
		return errRange
	case http.StatusInsufficientStorage:
		return upstream.ErrFull
	case http.StatusRequestTimeout, http.StatusTooManyRequests, 499, 520:
		// 499 and 520 are not standard. Proxies such as nginx and Cloudflare use them for failed requests.
		return upstream.ErrUnavailable
	case http.StatusNotImplemented:
		// Unlike other 5xx statuses, this one is permanent.
		return nil
	}

	if a.StatusCode >= 500 {
		return upstream.ErrUnavailable
	}
	return nil
}

// isUnsupported reports whether a response may mean that the service lacks an operation, which shows as "not
// implemented", or as a status 400 without a known reason.
func isUnsupported(a minio.ErrorResponse) bool {
	return isNotImplemented(a) || (a.StatusCode == http.StatusBadRequest && responseKind(a) == nil)
}

func isNotImplemented(a minio.ErrorResponse) bool {
	return a.StatusCode == http.StatusNotImplemented || a.Code == minio.NotImplemented
}

// IsDenied reports whether err means that the access key lacks permission for the request.
func IsDenied(err error) bool {
	response := responseOf(err)
	return response.Code == minio.AccessDenied && !isQuotaError(response)
}

// isNotFromS3 reports whether err stems from a successful response by something other than an S3 service, such as a
// captive portal. minio-go reports that as a syntax error or as an internal error without a status.
func isNotFromS3(err error) bool {
	_, isSyntaxError := errors.AsType[*xml.SyntaxError](err)
	response := responseOf(err)
	return isSyntaxError || (response.Code == minio.InternalError && response.StatusCode == 0)
}

// notFromS3 returns the error for an answer that does not come from an S3 service.
func notFromS3(err error) error {
	err = errhint.Reword(errors.Join(upstream.ErrUnavailable, err), "the response is not from an S3 service")
	return errhint.With(err,
		"This network may require you to log in: open any web page. "+
			"Otherwise, check the address of the target, and that its server is running.")
}

// mayNotBeS3 reports whether a response could be mistaken for a result, although it may come from something other than
// the S3 service, such as a captive portal or a reverse proxy whose server is restarting. It may replace resp.Body with
// an equivalent one.
func mayNotBeS3(req *http.Request, resp *http.Response) bool {
	kind := strings.ToLower(resp.Header.Get("Content-Type"))
	switch {
	case resp.Header.Get("X-Amz-Request-Id") != "":
		return false
	case resp.StatusCode != http.StatusNotFound:
		// Google labels its empty responses as HTML.
		return resp.StatusCode < http.StatusBadRequest && strings.Contains(kind, "html") && resp.ContentLength != 0
	case req.Method == http.MethodHead:
		// There is no body to examine; see [Backend.explainHead].
		return !strings.HasPrefix(kind, "application/xml")
	}

	// minio-go takes any 404 for a missing object, so require an S3 error document.
	text, err := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	resp.Body = body{resp.Body, bytes.NewReader(text).Read}
	var response minio.ErrorResponse
	return err != nil || xml.Unmarshal(text, &response) != nil || response.Code == ""
}

// explainHead examines the error of a HEAD request, whose response has no error document. If the status alone is
// ambiguous, it returns the error of a GET request for key instead. A 404 that is not recognizably from the service
// may come from a proxy, a 403 may mean a wrong secret, and a 301 or 400 may mean a wrong region or an expired key.
func (b *Backend) explainHead(ctx context.Context, key, version string, headErr error) error {
	status := responseOf(headErr).StatusCode
	ambiguous := []int{http.StatusMovedPermanently, http.StatusBadRequest, http.StatusForbidden}
	if errors.Is(headErr, errNotS3) {
		status = http.StatusNotFound
	} else if !slices.Contains(ambiguous, status) {
		return headErr
	}

	options := rangeOptions(0, 1)
	options.VersionID = version
	r, _, _, err := b.core.GetObject(ctx, b.bucket, key, options)
	if err == nil {
		return errors.Join(headErr, r.Close())
	}
	if responseOf(err).StatusCode == status {
		return err
	}
	return headErr
}

// isUntrusted reports whether err is a TLS failure that retrying cannot fix.
func isUntrusted(err error) bool {
	return errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(x509.HostnameError)) ||
		errors.As(err, new(tls.RecordHeaderError))
}

// isNetwork reports whether err is a network error. net/http wraps those in a url.Error, except while reading a
// response body.
func isNetwork(err error) bool {
	return errors.As(err, new(*url.Error)) || errors.As(err, new(net.Error)) ||
		errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed)
}
