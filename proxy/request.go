package proxy

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"coffer/internal/serve"
	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/proxy/internal/sign"
	"coffer/proxy/objects"
)

var errReopening = s3.ErrServiceUnavailable.WithMessage(
	"The endpoint will reopen its index once active requests have finished. Try again later.")

// request is an S3 request. It is verified and authorized before a handler gets it.
type request struct {
	*http.Request
	id             string // x-amz-request-id
	op             *operation
	bucket         string
	key            string
	query          url.Values
	accessKey      *AccessKey
	payload        sign.Payload
	form           *form // nil unless the request is an upload form
	store          *objects.Store
	bucketSettings *index.Bucket // the bucket, except for CreateBucket
	response       *responseRecorder

	fromIndex bool // the index has answered, although the operation usually needs the backend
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
		panic("endpoint: internal error: success although the body of the request is unread")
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

// ServeHTTP handles one S3 request. If an error occurs after the response has started, it closes the connection by
// panicking with [http.ErrAbortHandler].
func (e *Endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	start := time.Now()
	sendContinueIfEmpty(w, r)
	rq := newRequest(w, r)
	rec := rq.response
	setCommonHeaders(w.Header(), rq.id)
	e.metrics.running.Inc()
	defer e.metrics.running.Dec()

	// The lock is not available while the store is being closed.
	var err error = errReopening
	if e.storeInUse.TryRLock() {
		defer e.storeInUse.RUnlock()
		err = e.serve(rec, rq)
	}

	switch {
	case err != nil:
		err = e.sendError(rec, rq, err)
	case rec.status != 0:
		// The handler has sent the response.
	case rq.Method == http.MethodDelete:
		rec.WriteHeader(http.StatusNoContent)
	default:
		rec.WriteHeader(http.StatusOK)
	}

	e.logRequest(rec, rq, time.Since(start), err)
	e.report(rq, err)

	// sendError sets this status if it cannot send the error.
	if err != nil && rec.status == statusClientClosed {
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
	if err := rq.route(e.config.Domain); err != nil {
		return err
	}
	if err := e.authenticate(rq); err != nil {
		return err
	}

	// A presigned URL carries this header in its query, so it is available only after authentication.
	if op := copyOperations[rq.op.name]; op != nil && rq.Header.Values("X-Amz-Copy-Source") != nil {
		rq.op = op
	}
	if err := s3.CheckFeatures(rq.Header); err != nil {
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
	return e.serveAdmitted(w, rq)
}

// serveAdmitted handles a request that has passed authentication and the concurrency limit. It looks up the store and
// bucket and calls the operation's handler. Writes are rejected while the endpoint is frozen for a move (see
// [Endpoint.Freeze]) or the state directory's disk is full.
func (e *Endpoint) serveAdmitted(w http.ResponseWriter, rq *request) (err error) {
	if !rq.op.hasBody {
		if err := rejectBody(rq); err != nil {
			return err
		}
	}

	rq.store, err = e.store(rq.Context())
	if err != nil {
		return err
	}
	if err := e.checkHost(rq); err != nil {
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

// logRequest counts and logs a response. It logs bucket and key only for errors of the endpoint or the backend.
func (e *Endpoint) logRequest(rec *responseRecorder, rq *request, took time.Duration, err error) {
	e.metrics.request(rq.op.name, rec.status, took)

	serverError := rec.status >= http.StatusInternalServerError
	level := zap.InfoLevel
	if serverError && rec.status != http.StatusNotImplemented {
		level = zap.WarnLevel
	}

	fields := []zap.Field{
		zap.String("id", rq.id), zap.String("operation", rq.op.name), zap.Int("status", rec.status),
		zap.Int64("sent", rec.sent), zap.Duration("took", took),
	}
	if rq.accessKey != nil {
		fields = append(fields, zap.String("access_key", rq.accessKey.ID))
	}
	if failure, ok := errors.AsType[*s3.Error](err); ok {
		fields = append(fields, zap.String("code", failure.Code))
		if needsLogging(failure, rec.status) {
			fields = append(fields, zap.Error(err), zap.String("bucket", rq.bucket), zap.String("key", rq.key))
		}
	}
	e.log.Check(level, "request").Write(fields...)
}

// needsLogging reports whether a failure should be logged in detail, because the endpoint or the backend caused it
// rather than the client. The status is the response's HTTP status.
func needsLogging(failure *s3.Error, status int) bool {
	return (status >= http.StatusInternalServerError && failure.Cause != nil) || failure.Code == s3.ErrCorrupt.Code
}
