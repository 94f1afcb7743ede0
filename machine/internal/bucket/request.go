package bucket

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"

	"coffer/internal/sleep"
)

// Requests for single objects use only the signer of minio-go, because its client cannot reproduce every object. It refuses
// blank keys and most values of Expires, drops tags with letters outside ASCII, and has no conditional deletion.

// request is an S3 request for one object, or for the bucket if it has no key.
type request struct {
	method string
	key    string
	query  url.Values
	header headers
	body   *io.SectionReader // may be nil
}

func bodyOf(text string) *io.SectionReader {
	return io.NewSectionReader(strings.NewReader(text), 0, int64(len(text)))
}

// send sends a request, and repeats it for a few seconds while the gateway is unavailable. The caller must close the body of
// the response. An error response is returned as a [minio.ErrorResponse].
func (c *client) send(ctx context.Context, q request) (r *http.Response, err error) {
	for range sleep.Attempts(ctx, 7, 100*time.Millisecond) {
		r, err = c.sendOnce(ctx, q)
		_, unreadable := errors.AsType[readError](err)
		temporary := statusOf(err) == 0 || statusOf(err) == http.StatusServiceUnavailable
		if err == nil || unreadable || !temporary {
			return r, err
		}
	}
	return nil, cmp.Or(ctx.Err(), err)
}

func (c *client) sendOnce(ctx context.Context, q request) (*http.Response, error) {
	address := *c.EndpointURL()
	address.Path = "/" + c.bucket + "/" + q.key
	address.RawPath = s3utils.EncodePath(address.Path)
	address.RawQuery = s3utils.QueryEncode(q.query)
	rq, err := http.NewRequestWithContext(ctx, q.method, address.String(), nil)
	if err != nil {
		return nil, err
	}

	// A body that cannot be read ends before its announced length, so the gateway stores nothing.
	body := &bodyReader{failed: make(chan error, 1)}
	if q.body != nil && q.body.Size() > 0 {
		body.source = io.NewSectionReader(q.body, 0, q.body.Size())
		rq.Body = io.NopCloser(body)
		rq.ContentLength = q.body.Size()
	}
	for name, value := range q.header {
		rq.Header.Set(name, value)
	}
	rq.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")

	r, err := c.transport.RoundTrip(signer.SignV4(*rq, c.accessKey, c.secretKey, "", c.region))
	if err == nil && r.StatusCode >= http.StatusMultipleChoices {
		err = readErrorResponse(r)
	}
	if err != nil && len(body.failed) > 0 {
		err = readError{<-body.failed}
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}

// exchange is like [client.send] for a request whose response has no body of interest.
func (c *client) exchange(ctx context.Context, q request) (*http.Response, error) {
	r, err := c.send(ctx, q)
	if err != nil {
		return nil, err
	}
	return r, r.Body.Close()
}

// readErrorResponse returns the error in r, and closes its body.
func readErrorResponse(r *http.Response) error {
	defer r.Body.Close()

	// The response to a HEAD has no body.
	failure := minio.ErrorResponse{StatusCode: r.StatusCode}
	_ = xml.NewDecoder(r.Body).Decode(&failure)
	failure.Message = cmp.Or(failure.Message, fmt.Sprint("the S3 gateway returned ", r.Status))
	return failure
}

// statusOf returns the HTTP status of an error response, and 0 for any other error.
func statusOf(err error) int {
	failure, _ := errors.AsType[minio.ErrorResponse](err)
	return failure.StatusCode
}

// readError means that the body of a request could not be read from the backup.
type readError struct{ error }

func (e readError) Unwrap() error { return e.error }

// bodyReader reports the first error of its source, which the transport does not pass on reliably.
type bodyReader struct {
	source io.Reader
	failed chan error // buffered
}

func (b *bodyReader) Read(p []byte) (int, error) {
	n, err := b.source.Read(p)
	if err != nil && err != io.EOF && len(b.failed) == 0 {
		b.failed <- err
	}
	return n, err
}
