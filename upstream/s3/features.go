package s3

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"

	"github.com/minio/minio-go/v7"

	"coffer/upstream"
)

// features is a set of optional write features that some services, such as Backblaze B2 and Aliyun, reject.
type features uint32

const (
	checksums      features = 1 << iota // x-amz-checksum-crc32c, as a header or a trailer
	conditions                          // If-Match and If-None-Match
	unsignedChunks                      // a stream with a checksum in its trailer, and no signature for each chunk
	spareChecksums                      // a checksum on a stream or part, before the service has demanded one
)

// negotiate sends a request with as many of the desired optional S3 features as the service supports. If the send
// callback fails with a rejection and canResend is set, negotiate retries with fewer features. It remembers what it had
// to drop. Trial and error is necessary because error codes vary between services.
func (b *Backend) negotiate(desired features, canResend bool, send func(use features) error) (err error) {
	desired &^= features(b.refused.Load())
	for _, without := range []features{0, checksums, conditions, checksums | conditions} {
		// Only desired features can be left out.
		if without&^desired != 0 {
			continue
		}

		err = send(desired &^ without)
		if err == nil {
			b.refused.Or(uint32(without))
			return nil
		}

		switch response := responseOf(err); {
		case canResend && isUnsupported(response):
			continue
		case isNotImplemented(response) && desired != 0:
			// The body cannot be resent, so disable one feature for the caller's next attempt.
			b.refused.Or(uint32(cmp.Or(desired&checksums, conditions)))
			return fmt.Errorf("%w: %w", upstream.ErrUnavailable, err)
		default:
			return err
		}
	}
	return err
}

// write calls send to create the named object, provided that the preconditions in o hold. Some services reject or
// ignore conditional writes, so write first checks the preconditions with a HEAD request. The operation is atomic
// only if the service enforces them too. See [Backend.negotiate] for the last three parameters.
func (b *Backend) write(
	ctx context.Context, name string, o upstream.PutOptions, desired features, canResend bool,
	send func(use features) error,
) error {
	if err := o.CheckConditions(func() (upstream.Info, error) { return b.stat(ctx, name, "") }); err != nil {
		return err
	}

	if o.IfAbsent || o.IfMatch != "" {
		desired |= conditions
	}
	err := b.negotiate(desired, canResend, send)

	// Ceph, which Hetzner and DigitalOcean run, may compare the ETag of If-Match together with its quotes, so that the
	// condition never holds. A correct service fails only if the ETag has changed.
	mayBeWrong := o.IfMatch != "" && canResend && responseOf(err).StatusCode == http.StatusPreconditionFailed
	if mayBeWrong && b.checkConditions(ctx, name, o) == nil {
		err = b.negotiate(desired&^conditions, canResend, send)
	}
	return classify(ctx, err)
}

// regionInHost finds the region in a name such as s3.us-west-004.backblazeb2.com.
var regionInHost = regexp.MustCompile(`(?:^|\.)s3\.([a-z0-9]+-[a-z0-9-]+)\.[^.]+\.`)

// regionFallback fakes a response to minio-go's GetBucketLocation request if the service rejects it, because the
// library would not send any other request otherwise.
type regionFallback struct{ http.RoundTripper }

// RoundTrip forwards req. If the service rejects a GetBucketLocation request with an unrecognized error, RoundTrip
// instead returns a successful response that contains a guessed region.
func (f regionFallback) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := f.RoundTripper.RoundTrip(req)
	refusals := []int{http.StatusBadRequest, http.StatusMethodNotAllowed, http.StatusNotImplemented}
	if err != nil || !req.URL.Query().Has("location") || !slices.Contains(refusals, resp.StatusCode) {
		return resp, err
	}

	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		return nil, err
	}

	var response minio.ErrorResponse
	_ = xml.Unmarshal(body, &response) // a refusal need not have a body

	// Pass on errors with a known meaning, such as a bad access key. Turn any other into a success, taking the
	// region, which may be empty, from the error response or the host name.
	if responseKind(response) == nil {
		region := cmp.Or(response.Region, resp.Header.Get("X-Amz-Bucket-Region"))
		if match := regionInHost.FindStringSubmatch(req.URL.Host); match != nil {
			region = cmp.Or(region, match[1])
		}
		resp.StatusCode = http.StatusOK
		body = []byte("<LocationConstraint>" + region + "</LocationConstraint>")
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}
