package proxy

import (
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
)

// hostHint is the advice for a client that uses virtual-hosted addressing with a domain that the gateway does not
// know.
const hostHint = "If the client puts the bucket in the host name, set 'domain' under [s3] in coffer's " +
	"settings, or switch the client to path-style addressing."

// hostname returns the host name of the request, in lower case and without a port or a final dot.
func hostname(r *http.Request) string {
	address := url.URL{Host: r.Host}
	return strings.TrimSuffix(strings.ToLower(address.Hostname()), ".")
}

// bucketInHost returns the bucket in the host name BUCKET.DOMAIN or BUCKET.localhost. Otherwise, it returns "".
func bucketInHost(host, domain string) string {
	if host == domain {
		return ""
	}
	if bucket, ok := strings.CutSuffix(host, "."+domain); ok && domain != "" {
		return bucket
	}
	if bucket, ok := strings.CutSuffix(host, ".localhost"); ok {
		return bucket
	}
	return ""
}

// checkHost rejects requests that seem to use virtual-hosted addressing with an unconfigured domain. An example is
// photos.example.com when a bucket "photos" exists. The gateway would otherwise take the bucket name from the path and
// act on the wrong object.
func (e *Endpoint) checkHost(rq *request) error {
	host := hostname(rq.Request)
	own := host == e.config.Domain || strings.EqualFold(host, e.config.Host)
	if own || bucketInHost(host, e.config.Domain) != "" || net.ParseIP(host) != nil {
		return nil
	}

	// The name of a bucket may contain dots, so try the text before each dot.
	for end, c := range host {
		bucket := host[:end]
		if c != '.' || !rq.accessKey.MayUse(bucket) {
			continue
		}
		_, err := rq.store.Bucket(bucket)
		if err == nil {
			return s3.ErrInvalidRequest.WithMessage("The host name starts with the bucket '%s'. Set 'domain' under "+
				"[s3] in coffer's settings to the gateway's own host name.", bucket)
		}
		if !errors.Is(err, index.ErrNoBucket) {
			return err
		}
	}
	return nil
}

// location returns the URL of the object that a POST has created.
func (e *Endpoint) location(rq *request) string {
	scheme := "http://"
	if rq.TLS != nil || rq.Header.Get("X-Forwarded-Proto") == "https" {
		scheme = "https://"
	}

	resource := rq.key
	if bucketInHost(hostname(rq.Request), e.config.Domain) == "" {
		resource = rq.bucket + "/" + rq.key
	}
	return scheme + rq.Host + "/" + s3.EscapePath(resource)
}
