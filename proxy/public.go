package proxy

import (
	"errors"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"coffer/internal/serve"
	"coffer/proxy/internal/index"
	"coffer/proxy/internal/objectlock"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
)

// An object can be read without a signature if the bucket's owner allows public reads, and a client has granted them with the
// object's ACL (acl.go) or the bucket's policy (policy.go).

// maxAnonymous limits the concurrent requests without a signature. They have slots of their own, so that they cannot hold up
// the clients with an access key.
const maxAnonymous = 128

var errNotPublic = s3.ErrAccessDenied.WithMessage("The bucket's owner has not allowed public reads.")

// anonymousRequests are the running requests without a signature.
type anonymousRequests struct {
	admission *admission // by the client's network

	mu      sync.Mutex
	running map[*request]bool
}

func newAnonymousRequests() *anonymousRequests {
	return &anonymousRequests{admission: newAdmission(maxAnonymous), running: make(map[*request]bool)}
}

func (a *anonymousRequests) add(rq *request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.running[rq] = true
}

func (a *anonymousRequests) remove(rq *request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.running, rq)
}

// interrupt cuts off the running responses. A stranger who reads slowly could otherwise keep the store from being reopened.
func (a *anonymousRequests) interrupt() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for rq := range a.running {
		// This fails only if the connection is closed already.
		_ = http.NewResponseController(rq.response.ResponseWriter).SetWriteDeadline(time.Now())
	}
}

// serveAnonymous handles GetObject and HeadObject without a signature. A client cannot tell a private object from an absent
// object or bucket. Its connection is never trusted, so the server may evict it.
func (e *Endpoint) serveAnonymous(w http.ResponseWriter, rq *request) error {
	if err := checkAnonymous(rq); err != nil {
		return err
	}
	if err := e.checkPublicBucket(rq); err != nil {
		return err
	}

	leave, err := e.anonymous.admission.enter(rq.Context(), e.clientNetwork(rq.Request).String())
	if err != nil {
		return err
	}
	defer leave()
	e.anonymous.add(rq)
	defer e.anonymous.remove(rq)

	err = e.withCurrentStore(rq.Context(), func(s *objects.Store) error {
		rq.store = s
		findObject := func() (*objects.Version, error) { return findPublic(rq) }
		return readWithRetry(rq, findObject, func(v *objects.Version) error { return sendObject(w, rq, v) })
	})
	if errors.Is(err, ErrOpening) {
		return s3.ErrServiceUnavailable
	}
	return err
}

// checkAnonymous refuses what a request may not ask for without a signature, whatever its object is.
func checkAnonymous(rq *request) error {
	if rq.query.Has("versionId") || rq.ContentLength != 0 {
		return s3.ErrAccessDenied
	}
	for name := range headerOverrides {
		if rq.query.Has(name) {
			return s3.ErrInvalidRequest.WithMessage("Request specific response headers cannot be used for anonymous GET requests.")
		}
	}
	return s3.CheckFeatures(rq.Header)
}

// checkPublicBucket returns an error unless the owner of the request's bucket allows public reads. It asks only the index, so
// that strangers cost a gateway without public buckets neither a slot nor a request to the target. During a takeover, the settings
// of each real bucket are read once.
func (e *Endpoint) checkPublicBucket(rq *request) error {
	var err error = s3.ErrServiceUnavailable
	e.ifServing(func(s *objects.Store) {
		isTakingOver := s.IsTakingOver()
		rq.bucketSettings, err = s.KnownBucket(rq.bucket)
		switch {
		case err == nil && rq.bucketSettings.Options.PublicReads:
		case isTakingOver:
			// An unknown bucket may still turn out to be public, and a private one must look the same.
			err = s3.ErrServiceUnavailable
		case err == nil || errors.Is(err, index.ErrNoBucket):
			err = s3.ErrAccessDenied
		}
	})
	if !e.IsOpen() {
		e.openForProbe.Do(func() { e.startOpening() })
	}
	return err
}

// clientNetwork returns the IPv4 address or the IPv6 /64 network of the client, even behind a trusted proxy.
func (e *Endpoint) clientNetwork(r *http.Request) netip.Prefix {
	if address, ok := e.forwardedAddress(r); ok {
		return serve.NetworkOf(address)
	}
	return serve.Network(r)
}

// findPublic returns the current version of the requested object if anyone may read it, and sets rq.public accordingly. Every
// failure is AccessDenied, because any other error could reveal that a private object exists.
func findPublic(rq *request) (*objects.Version, error) {
	v, err := rq.store.Find(rq.Context(), rq.bucket, rq.key, "")
	rq.public = err == nil && (hasPublicACL(v) || policyGrants(rq.bucket, v.Bucket, rq.key))
	if !rq.public {
		return nil, s3.ErrAccessDenied
	}
	return v, nil
}

// restrictPublicHeaders adapts the headers of an object to an anonymous reader.
//
// Browsers treat all ports of a host as one site with the same cookies, so a page in a public bucket would be a neighbour of the
// web UI. The sandbox gives it an origin of its own and no scripts. A PDF cannot script its origin, and some viewers refuse to
// run in a sandbox.
func restrictPublicHeaders(h http.Header) {
	for _, name := range []string{"X-Amz-Tagging-Count", objectlock.ModeHeader, objectlock.UntilHeader, objectlock.HoldHeader} {
		h.Del(name)
	}
	if h.Get("Content-Type") != "application/pdf" {
		h.Set("Content-Security-Policy", "sandbox")
	}
}
