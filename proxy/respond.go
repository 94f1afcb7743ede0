package proxy

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"

	"coffer/proxy/internal/s3"
)

// keepAliveEvery is the interval between keep-alive bytes. Many clients give up after a minute without data.
const keepAliveEvery = 10 * time.Second

// xmlName is the name of a response's root element.
func xmlName(local string) xml.Name { return xml.Name{Space: s3.Namespace, Local: local} }

// writeXML sends v as the whole response.
func writeXML(w http.ResponseWriter, status int, v any) error {
	// If keepAlive has begun the response, it has sent the header and the XML declaration.
	rec, ok := w.(*responseRecorder)
	keptAlive := ok && rec.keptAlive.Load()

	var document bytes.Buffer
	if !keptAlive {
		document.WriteString(xml.Header)
	}
	if err := xml.NewEncoder(&document).Encode(v); err != nil {
		return fmt.Errorf("encoding a response: %w", err)
	}

	if keptAlive {
		// This status is only for the log. The client has received 200.
		rec.status = status
	} else {
		w.Header().Set("Content-Type", "application/xml")
		w.Header().Set("Content-Length", strconv.Itoa(document.Len()))
		w.WriteHeader(status)
	}
	_, err := w.Write(document.Bytes())
	return err
}

// keepAlive calls the work function while keeping the client from timing out. If the work is slow, keepAlive starts a
// 200 XML response and sends whitespace periodically, as S3 does, so a later error has to be sent as an Error element
// in the body. The caller must set the response headers beforehand, and the work function must not change them.
func (e *Endpoint) keepAlive(rq *request, work func() error) error {
	rq.response.assertBodyRead()

	stop := make(chan struct{})
	var waiting sync.WaitGroup
	waiting.Go(func() { rq.response.sendSpacesUntil(stop, e.keepAliveEvery) })
	defer func() {
		close(stop)
		waiting.Wait()
	}()
	return work()
}

// sendSpacesUntil sends white space regularly until stop is closed. It starts with the XML declaration, because no
// white space may precede the declaration.
func (rec *responseRecorder) sendSpacesUntil(stop <-chan struct{}, every time.Duration) {
	tick := time.NewTicker(every)
	defer tick.Stop()

	for {
		select {
		case <-stop:
			return
		case <-tick.C:
		}

		text := " "
		if !rec.keptAlive.Load() {
			rec.Header().Set("Content-Type", "application/xml")
			rec.ResponseWriter.WriteHeader(http.StatusOK)
			rec.keptAlive.Store(true)
			text = xml.Header
		}
		_, _ = io.WriteString(rec.ResponseWriter, text)
		_ = http.NewResponseController(rec.ResponseWriter).Flush()
	}
}

// sendError converts err to an S3 error, sends it and returns it. If the response has already started or the client
// is gone, it makes ServeHTTP close the connection instead, so that a partial response cannot be mistaken for a
// complete one.
func (e *Endpoint) sendError(rec *responseRecorder, rq *request, err error) *s3.Error {
	failure := e.explain(err)
	corrupt := failure.Code == s3.ErrCorrupt.Code
	if corrupt {
		e.metrics.corrupt.Inc()
	}

	started := rec.status != 0
	if !started && failure.Status != statusClientClosed {
		writeError(rec, rq, failure)
		return failure
	}

	// This status makes ServeHTTP close the connection.
	rec.status = statusClientClosed
	if corrupt || failure.Status >= http.StatusInternalServerError {
		e.metrics.aborted.Inc()
	}
	return failure
}

// contentHeaders describe the content of an object, so they are wrong for an error.
var contentHeaders = []string{
	"Content-Length", "Content-Encoding", "Content-Range", "Accept-Ranges", "Cache-Control", "Content-Disposition",
}

// writeError sends an error as the whole response.
func writeError(rec *responseRecorder, rq *request, failure *s3.Error) {
	h := rec.Header()
	for _, name := range contentHeaders {
		h.Del(name)
	}
	if failure.Status == http.StatusServiceUnavailable {
		h.Set("Retry-After", "1")
	}

	// These two responses have no body.
	if failure.Status == http.StatusNotModified {
		rec.WriteHeader(failure.Status)
		return
	}
	if rq.Method == http.MethodHead {
		h.Set("Content-Type", "application/xml")
		rec.WriteHeader(failure.Status)
		return
	}

	h.Del("Etag")
	h.Del("Last-Modified")

	// This fails only if the client is gone. The log has the failure in any case.
	_ = writeXML(rec, failure.Status, s3.ErrorResponse{
		Code: failure.Code, Message: failure.Message, Key: rq.key, BucketName: rq.bucket,
		Resource: rq.URL.Path, RequestID: rq.id, HostID: rq.id,
	})
}
