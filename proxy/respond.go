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

// lateAfter is the longest time in which keepAlive sends no byte. Many clients give up after a minute without data.
const lateAfter = 10 * time.Second

// xmlName is the name of a response's root element.
func xmlName(local string) xml.Name { return xml.Name{Space: s3.Namespace, Local: local} }

// writeXML sends v as the whole response.
func writeXML(w http.ResponseWriter, status int, v any) error {
	var b bytes.Buffer
	a, ok := w.(*answer)
	late := ok && a.late.Load()
	if !late {
		b.WriteString(xml.Header)
	}
	if err := xml.NewEncoder(&b).Encode(v); err != nil {
		return fmt.Errorf("encoding a response: %w", err)
	}
	if late {
		a.status = status // for the log: the client has received 200
		_, err := a.Write(b.Bytes())
		return err
	}
	w.Header().Set("Content-Type", "application/xml")
	w.Header().Set("Content-Length", strconv.Itoa(b.Len()))
	w.WriteHeader(status)
	_, err := w.Write(b.Bytes())
	return err
}

// keepAlive runs work for a request whose response is XML. If work takes long, keepAlive begins the response and sends
// white space, like S3. The status is then 200, so a later error is sent as an Error element. The caller has set the
// headers of the result, which work must not change.
func (p *Endpoint) keepAlive(rq *request, work func() error) error {
	rq.answer.demandWholeBody()

	stop := make(chan struct{})
	var waiting sync.WaitGroup
	waiting.Go(func() { rq.answer.waitFor(stop, p.lateAfter) })
	defer waiting.Wait()
	defer close(stop) // before Wait: defers run backwards
	return work()
}

// waitFor sends white space regularly until stop is closed. It begins with the XML declaration, because no white space
// may precede the declaration.
func (a *answer) waitFor(stop <-chan struct{}, every time.Duration) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-stop:
			return
		case <-tick.C:
		}
		text := " "
		if !a.late.Load() {
			a.Header().Set("Content-Type", "application/xml")
			a.ResponseWriter.WriteHeader(http.StatusOK)
			a.late.Store(true)
			text = xml.Header
		}
		_, _ = io.WriteString(a.ResponseWriter, text)
		_ = http.NewResponseController(a.ResponseWriter).Flush()
	}
}

// sendError tells the client what failed. If a part of the response is already sent, the connection must be closed
// instead, so that the client does not take the part for a complete response.
func (p *Endpoint) sendError(a *answer, rq *request, err error) *s3.Error {
	e := errorResponse(err)
	if e.Code == s3.ErrCorrupt.Code {
		p.metrics.corrupt.Inc()
	}
	if a.status != 0 || e.Status == statusHungUp {
		a.status = statusHungUp
		if e.Status >= 500 || e.Code == s3.ErrCorrupt.Code {
			p.metrics.cut.Inc()
		}
		return e
	}
	h := a.Header()
	for _, name := range []string{"Content-Length", "Content-Encoding", "Content-Range", "Accept-Ranges", "Cache-Control", "Content-Disposition"} {
		h.Del(name)
	}
	if e.Status == http.StatusNotModified || rq.Method == http.MethodHead {
		if e.Status != http.StatusNotModified {
			h.Set("Content-Type", "application/xml")
		}
		a.WriteHeader(e.Status)
		return e
	}
	h.Del("Etag")
	h.Del("Last-Modified")
	if e.Status == http.StatusServiceUnavailable {
		h.Set("Retry-After", "1")
	}
	_ = writeXML(a, e.Status, s3.ErrorResponse{ // fails only if the client is gone; the log has e
		Code: e.Code, Message: e.Message, Key: rq.key, BucketName: rq.bucket,
		Resource: rq.URL.Path, RequestID: rq.id, HostID: rq.id,
	})
	return e
}
