package proxy

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"coffer/internal/serve"
	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/proxy/internal/sign"
	"coffer/proxy/objects"
)

// request is an S3 request. It is verified and authorized before a handler gets it.
type request struct {
	*http.Request
	id             string // x-amz-request-id
	op             *operation
	bucket         string
	bucketInHost   bool
	key            string
	query          url.Values
	accessKey      *AccessKey
	payload        sign.Payload
	form           *form // nil unless the request is an upload form
	store          *objects.Store
	bucketSettings *index.Bucket // the bucket, except for CreateBucket
	response       *responseRecorder
	deletions      *bulkDeletion // nil except for DeleteObjects

	public      bool // the request has no signature, but anyone may read its object
	cacheResult cacheResult
	fromIndex   bool // the index or the cache has answered, although the operation usually needs the backend
}

// responseRecorder is a ResponseWriter that records the status and size of the response, for logging and to tell
// whether an error can still be sent.
type responseRecorder struct {
	http.ResponseWriter
	body      *clientBody // of the request
	status    int
	sent      int64
	keptAlive atomic.Bool // keepAlive has begun the response: the rest is XML without a declaration
}

// assertBodyRead panics, which closes the connection, if the request body has not been fully read. It runs before
// every successful response, so that a bug in a handler cannot acknowledge data that was dropped.
func (rec *responseRecorder) assertBodyRead() {
	if !rec.body.eof {
		panic("proxy: internal error: success although the body of the request is unread")
	}
}

// WriteHeader sends an HTTP status code, and records it if it is the first. It panics if the status is below 400 and
// the request body has not been fully read; see [responseRecorder.assertBodyRead].
func (rec *responseRecorder) WriteHeader(status int) {
	if status < http.StatusBadRequest {
		rec.assertBodyRead()
	}
	if rec.status == 0 {
		rec.status = status
	}
	rec.ResponseWriter.WriteHeader(status)
}

func (rec *responseRecorder) Write(b []byte) (int, error) {
	if rec.status == 0 {
		rec.WriteHeader(http.StatusOK)
	}
	n, err := rec.ResponseWriter.Write(b)
	rec.sent += int64(n)
	return n, err
}

// ServeHTTP handles one S3 request or health probe. If an error occurs after the response has started, it closes the connection by
// panicking with [http.ErrAbortHandler].
func (e *Endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if probe := e.asProbe(r); probe != nil {
		serve.AnswerProbe(w, probe, e.isReady)
		return
	}

	start := time.Now()
	sendContinueIfEmpty(w, r)
	rq := newRequest(w, r)
	rec := rq.response
	setCommonHeaders(w.Header(), rq.id)
	e.metrics.running.Inc()
	defer e.metrics.running.Dec()

	var failure *s3.Error
	switch err := e.serve(rec, rq); {
	case err != nil:
		failure = e.sendError(rec, rq, err)
	case rec.status != 0:
		// The handler has sent the response.
	case rq.Method == http.MethodDelete:
		rec.WriteHeader(http.StatusNoContent)
	default:
		rec.WriteHeader(http.StatusOK)
	}

	e.logRequest(rq, time.Since(start), failure)
	e.report(rq, failure)

	// sendError sets this status if it cannot send the error.
	if failure != nil && rec.status == statusClientClosed {
		panic(http.ErrAbortHandler)
	}
}

// newRequest wraps w and r in a request that has not been routed yet.
func newRequest(w http.ResponseWriter, r *http.Request) *request {
	body := &clientBody{ReadCloser: r.Body, eof: r.ContentLength == 0}

	// Change only a copy of r, because net/http must see its own body.
	r = r.WithContext(r.Context())
	r.Body = body

	return &request{
		Request:  r,
		id:       newRequestID(),
		op:       &operation{name: "Unknown"},
		response: &responseRecorder{ResponseWriter: w, body: body},
	}
}

// setCommonHeaders sets the headers that all responses have.
func setCommonHeaders(h http.Header, requestID string) {
	h.Set("X-Amz-Request-Id", requestID)
	h.Set("X-Amz-Id-2", requestID)
	h.Set("Server", "coffer")
	allowAnyOrigin(h)
}

// sendContinueIfEmpty answers "Expect: 100-continue" for a request with an empty body. net/http sends 100 Continue only
// when the body is read, which never happens for an empty body. Without the interim response, botocore misreads the
// next response on the connection and hangs for a minute.
func sendContinueIfEmpty(w http.ResponseWriter, r *http.Request) {
	isHTTP11 := r.ProtoMajor == 1 && r.ProtoMinor > 0
	if r.ContentLength == 0 && isHTTP11 && strings.EqualFold(r.Header.Get("Expect"), "100-continue") {
		w.WriteHeader(http.StatusContinue)
	}
}

func newRequestID() string {
	var b [8]byte
	rand.Read(b[:])
	return strings.ToUpper(hex.EncodeToString(b[:]))
}

// serve takes a request through the steps that all operations share, and then calls its handler.
func (e *Endpoint) serve(w http.ResponseWriter, rq *request) error {
	if rq.Method == http.MethodOptions {
		return preflight(w, rq)
	}

	routeErr := rq.route(e.config.Domain)
	if routeErr == nil && rq.op.readsObject() && !sign.IsSigned(rq.Request) {
		return e.serveAnonymous(w, rq)
	}

	// Authenticate even a request without a route, so that its refusal is logged.
	if err := cmp.Or(routeErr, e.authenticateWithCurrentKeys(rq)); err != nil {
		return err
	}

	// A presigned URL carries this header in its query, so it is available only after authentication.
	if op := copyOperations[rq.op.name]; op != nil && rq.Header.Values("X-Amz-Copy-Source") != nil {
		rq.op = op
	}
	if err := cmp.Or(s3.CheckFeatures(rq.Header), checkCannedACL(rq)); err != nil {
		return err
	}

	leave, err := e.admission.enter(rq.Context(), rq.accessKey.ID)
	if err != nil {
		return err
	}
	defer leave()

	// Trust the connection only after admission, or queued requests for a single presigned URL could tie up every
	// connection.
	serve.Trust(rq.Request)
	if !rq.op.hasBody {
		if err := rejectBody(rq); err != nil {
			return err
		}
	}

	err = e.withCurrentStore(rq.Context(), func(s *objects.Store) error {
		rq.store = s
		return e.serveAdmitted(w, rq)
	})
	if errors.Is(err, ErrOpening) {
		return e.openingResponse()
	}
	return err
}

// serveAdmitted handles a request that has passed authentication and the concurrency limit, and has a store. It looks up
// the bucket and calls the operation's handler. Writes are rejected while the gateway is frozen for a move (see
// [Endpoint.Freeze]) or the state directory's disk is full.
func (e *Endpoint) serveAdmitted(w http.ResponseWriter, rq *request) (err error) {
	if err := cmp.Or(e.checkKeyUnchanged(rq), e.checkHost(rq)); err != nil {
		return err
	}

	if rq.op.write {
		// Count the write before the check, so that Freeze cannot miss it.
		e.activeWrites.Add(1)
		defer e.activeWrites.Add(-1)
		if e.frozen.Load() {
			return errFrozen
		}
		removal := rq.Method == http.MethodDelete || rq.op.name == "DeleteObjects"
		if err := rq.store.CheckSpace(removal); err != nil {
			return err
		}
	}

	if rq.bucket != "" && rq.op.name != "CreateBucket" {
		rq.bucketSettings, err = rq.store.Bucket(rq.bucket)
		if err != nil {
			return err
		}
	}
	return rq.op.handle(e, w, rq)
}
