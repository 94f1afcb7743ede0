package proxy

import (
	"bufio"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
	"coffer/seal"
	"coffer/upstream"
)

// entity returns the properties of o that preconditions such as If-Match are checked against. It returns nil if o is
// nil or a delete marker.
func entity(o *index.Object) *s3.Entity {
	if o == nil || o.DeleteMarker {
		return nil
	}
	return &s3.Entity{ETag: o.ETag, Modified: o.ModTime(), Size: o.Size}
}

// findRequested returns the requested version. For a delete marker, it sets the headers that describe the marker and
// returns an error.
func findRequested(h http.Header, rq *request) (*objects.Version, error) {
	return findVersion(h, rq, rq.bucket, rq.key, rq.query.Get("versionId"))
}

// findVersion is like find but takes an explicit bucket, key and version ID.
func findVersion(h http.Header, rq *request, bucket, key, id string) (*objects.Version, error) {
	v, err := rq.store.Find(rq.Context(), bucket, key, id)
	switch {
	case errors.Is(err, objects.ErrNoKey):
		h.Set("X-Amz-Delete-Marker", "false")
	case errors.Is(err, objects.ErrDeleteMarker):
		h.Set("X-Amz-Delete-Marker", "true")
		h.Set("X-Amz-Version-Id", v.Object.VersionID())

		// S3 returns 405 if the marker itself was requested, and 404 if it merely hides the key.
		if id != "" {
			h.Set("Last-Modified", s3.HTTPTime(v.Object.ModTime()))
			return nil, s3.ErrMethodNotAllowed
		}
	}
	if err != nil {
		return nil, err
	}
	return v, nil
}

// setVersionHeader sets the version ID header if the bucket is versioned.
func setVersionHeader(h http.Header, v *objects.Version) {
	if v.Bucket.Versioning != "" {
		h.Set("X-Amz-Version-Id", v.Object.VersionID())
	}
}

// readWithRetry looks up an object version and reads it, using the two callbacks. It retries if the version is
// replaced or deleted in the meantime. Retries stop after three attempts, or once the response has started. A missing
// or damaged version is marked as lost; see [objects.Store.Recheck].
func readWithRetry(rq *request, find func() (*objects.Version, error), read func(*objects.Version) error) error {
	const maxTries = 3

	// In a copy, the error may come from the destination rather than from the version being read.
	refresh := rq.store.Recheck
	if rq.op.write {
		refresh = rq.store.RecheckSource
	}

	for try := 1; ; try++ {
		v, err := find()
		if err != nil {
			return err
		}
		readErr := read(v)
		if readErr == nil || try == maxTries {
			return readErr
		}

		again, err := refresh(rq.Context(), v, readErr)
		if !again {
			return err
		}
		started := rq.response.status != 0 || rq.response.keptAlive.Load()
		if started {
			return readErr
		}
	}
}

// getObject handles GetObject and HeadObject.
func (e *Endpoint) getObject(w http.ResponseWriter, rq *request) error {
	findObject := func() (*objects.Version, error) { return findRequested(w.Header(), rq) }
	return readWithRetry(rq, findObject, func(v *objects.Version) error { return sendObject(w, rq, v) })
}

// sendObject checks the preconditions of a GET or HEAD and sends the requested range of v.
func sendObject(w http.ResponseWriter, rq *request, v *objects.Version) error {
	o := v.Object
	err := s3.CheckRead(rq.Header, *entity(o))
	if errors.Is(err, s3.ErrNotModified) {
		w.Header().Set("Etag", s3.Quote(o.ETag))
		w.Header().Set("Last-Modified", s3.HTTPTime(o.ModTime()))
	}
	if err != nil {
		return err
	}

	span, err := requestedSpan(w.Header(), rq, v)
	if errors.Is(err, s3.ErrInvalidRange) {
		w.Header().Set("Content-Range", fmt.Sprintf("bytes */%d", o.Size))
	}
	if err != nil {
		return err
	}

	if rq.Method == http.MethodHead {
		writeSpanHeader(w, rq, v, span)
		return nil
	}
	return sendSpan(w, rq, v, span)
}

// sendSpan sends the response headers and a byte range of the object version v. If it fails partway through the
// response, [Endpoint.sendError] later closes the connection.
func sendSpan(w http.ResponseWriter, rq *request, v *objects.Version, span s3.Span) error {
	content, err := rq.store.OpenCached(rq.Context(), v, span.Off, span.N, rq.cacheMode())
	if err != nil {
		return err
	}
	defer content.Close()

	response := &lazyHeaderWriter{response: w, sendHeader: func() { writeSpanHeader(w, rq, v, span) }}
	n, err := copyContent(response, content, span.N)
	if err != nil {
		return err
	}
	if n != span.N {
		return fmt.Errorf("%d bytes of %d: %w", n, span.N, seal.ErrCorrupt)
	}

	rq.recordDownload(content)

	// An empty range triggers no write, so the header may not have been sent yet.
	response.sendHeaderOnce()
	return nil
}

// Responses larger than largeResponse are written sendBuffer bytes at a time, so that the client wakes up less often.
// Each write must finish within a minute, so a larger buffer would cut off slow clients.
const (
	largeResponse = 4 << 20
	sendBuffer    = 512 << 10
)

// copyContent is like io.Copy. If size is above largeResponse, it collects the content into larger writes.
func copyContent(w io.Writer, content io.Reader, size int64) (int64, error) {
	if size <= largeResponse {
		return io.Copy(w, content)
	}

	buffered := bufio.NewWriterSize(w, sendBuffer)
	n, err := io.Copy(buffered, content)
	if err != nil {
		return n, err
	}
	return n, buffered.Flush()
}

// writeSpanHeader sends the status and the headers of the response for a range of v: 200 for the whole object, and 206
// for a range or a part.
func writeSpanHeader(w http.ResponseWriter, rq *request, v *objects.Version, span s3.Span) {
	h := w.Header()
	setObjectHeaders(h, rq, v)
	if span.Whole && wantsChecksum(rq) {
		setChecksumHeaders(h, v.Object)
	}
	h.Set("Content-Length", strconv.FormatInt(span.N, 10))

	status := http.StatusOK
	if !span.Whole || rq.query.Has("partNumber") {
		status = http.StatusPartialContent
		if span.N > 0 {
			h.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", span.Off, span.Off+span.N-1, v.Object.Size))
		}
	}
	w.WriteHeader(status)
}

// headerOverrides are the query parameters of a GET that replace headers of the response.
var headerOverrides = map[string]string{
	"response-cache-control":       "Cache-Control",
	"response-content-disposition": "Content-Disposition",
	"response-content-encoding":    "Content-Encoding",
	"response-content-language":    "Content-Language",
	"response-content-type":        "Content-Type",
	"response-expires":             "Expires",
}

// setObjectHeaders sets the headers that GET and HEAD share.
func setObjectHeaders(h http.Header, rq *request, v *objects.Version) {
	o := v.Object
	for name, value := range o.Headers {
		// Report only the number of tags, which are stored as a URL query string.
		if name == s3.TagsAttribute {
			h.Set("X-Amz-Tagging-Count", strconv.Itoa(strings.Count(value, "&")+1))
			continue
		}
		if name != s3.ACLAttribute {
			h.Set(name, value)
		}
	}
	if o.Headers["content-type"] == "" {
		h.Set("Content-Type", "binary/octet-stream")
	}

	// Send these names in lower case, as S3 does, because boto3 keeps the case.
	for name, value := range o.Meta {
		h["x-amz-meta-"+name] = []string{value}
	}
	for name, header := range headerOverrides {
		if value := rq.query.Get(name); value != "" {
			h.Set(header, value)
		}
	}

	h.Set("Etag", s3.Quote(o.ETag))
	h.Set("Last-Modified", s3.HTTPTime(o.ModTime()))
	h.Set("Accept-Ranges", "bytes")
	h.Set("X-Amz-Server-Side-Encryption", "AES256")
	h.Set("X-Amz-Storage-Class", storageClass(o.Headers))
	setVersionHeader(h, v)
	if !rq.query.Has("versionId") && !rq.public {
		setExpirationHeader(h, rq, o)
	}
	if o.Lost {
		h.Set(s3.LostHeader, "true")
	}
	if rq.public {
		restrictPublicHeaders(h)
	}
}

func setChecksumHeaders(h http.Header, o *index.Object) {
	h.Set("X-Amz-Checksum-"+o.Checksum.Algo, o.Checksum.Value)
	h.Set("X-Amz-Checksum-Type", o.Checksum.Type)
}

func wantsChecksum(rq *request) bool {
	return strings.EqualFold(rq.Header.Get("X-Amz-Checksum-Mode"), "ENABLED")
}

// lazyHeaderWriter delays the response header until the first byte of the body is ready, so that an object that
// cannot be decrypted results in an error rather than a truncated 200 response.
type lazyHeaderWriter struct {
	response   io.Writer
	sendHeader func() // nil after it was called
}

func (w *lazyHeaderWriter) sendHeaderOnce() {
	if w.sendHeader != nil {
		w.sendHeader()
		w.sendHeader = nil
	}
}

// Write sends the header if necessary, followed by b. Its errors wrap context.Canceled, because they mean that the
// client disconnected.
func (w *lazyHeaderWriter) Write(b []byte) (int, error) {
	w.sendHeaderOnce()
	n, err := w.response.Write(b)
	if err != nil {
		err = fmt.Errorf("%w: %w", context.Canceled, err)
	}
	return n, err
}

func partNumber(s string) (int, error) {
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 || n > upstream.MaxParts {
		return 0, s3.ErrInvalidArgument.WithMessage("Part number must be an integer between 1 and 10000, inclusive.")
	}
	return n, nil
}

// requestedSpan returns the byte range selected by the request's Range header or partNumber parameter.
func requestedSpan(h http.Header, rq *request, v *objects.Version) (s3.Span, error) {
	if !rq.query.Has("partNumber") {
		return s3.ParseRange(s3.RequestedRange(rq.Header, *entity(v.Object)), v.Object.Size)
	}
	if rq.Header.Get("Range") != "" {
		return s3.Span{}, s3.ErrInvalidRequest.WithMessage(
			"Cannot specify both Range header and partNumber query parameter")
	}
	return partSpan(h, rq, v)
}

// partSpan returns the byte range of the requested part and describes the part in h. As in S3, the parts of a
// completed object are numbered from 1.
func partSpan(h http.Header, rq *request, v *objects.Version) (s3.Span, error) {
	o := v.Object
	number, err := partNumber(rq.query.Get("partNumber"))
	if err != nil {
		return s3.Span{}, err
	}
	parts, err := rq.store.Parts(v)
	if err != nil {
		return s3.Span{}, err
	}

	// An object that was not uploaded in parts is its own part 1.
	if parts == nil && number == 1 {
		return s3.Span{N: o.Size, Whole: true}, nil
	}
	if number > len(parts) {
		return s3.Span{}, s3.ErrInvalidPartNumber
	}

	part := parts[number-1]
	span := s3.Span{N: part.Size}
	for _, earlier := range parts[:number-1] {
		span.Off += earlier.Size
	}

	h.Set("X-Amz-Mp-Parts-Count", strconv.Itoa(len(parts)))
	if len(part.Checksum) > 0 && wantsChecksum(rq) {
		h.Set("X-Amz-Checksum-"+o.Checksum.Algo, base64.StdEncoding.EncodeToString(part.Checksum))
		h.Set("X-Amz-Checksum-Type", o.Checksum.Type)
	}
	return span, nil
}
