package proxy

import (
	"net/http"
	"strconv"
	"time"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
)

// putObject handles PutObject, leaving encryption and storage to [objects.Store.Put].
func (e *Endpoint) putObject(w http.ResponseWriter, rq *request) error {
	_, err := storeBody(w.Header(), rq)
	return err
}

// storeBody streams the request body into the store and sets the new object's response headers in h. The body is
// verified when its end is reached.
func storeBody(h http.Header, rq *request) (*index.Object, error) {
	write, err := newWrite(rq)
	if err != nil {
		return nil, err
	}
	content, err := openBody(rq, asContent)
	if err != nil {
		return nil, err
	}
	o, err := rq.store.Put(rq.Context(), write, content)
	if err != nil {
		return nil, err
	}

	setWriteHeaders(h, write.Version())
	h.Set("Etag", s3.Quote(o.ETag))
	h.Set("X-Amz-Object-Size", strconv.FormatInt(o.Size, 10))
	setChecksumHeaders(h, o)
	setExpirationHeader(h, rq, o)
	return o, nil
}

// newWrite prepares the write that a request asks for, with its attributes and conditions.
func newWrite(rq *request) (*objects.Write, error) {
	attributes, err := s3.ReadAttributes(rq.Header)
	if err != nil {
		return nil, err
	}
	if asksForPublicRead(rq) {
		if attributes.Headers[s3.ACLAttribute], err = publicACL(rq); err != nil {
			return nil, err
		}
	}

	lock, err := s3.ReadLock(rq.Header, time.Now())
	if err != nil {
		return nil, err
	}

	write := &objects.Write{Bucket: rq.bucket, Key: rq.key, Headers: attributes.Headers, Meta: attributes.Meta, Lock: lock}
	if condition := s3.ReadWriteCondition(rq.Header); condition != (s3.WriteCondition{}) {
		write.IfAbsent = condition.IfAbsent()
		write.Check = func(newest *index.Object) error { return condition.Check(entity(newest)) }
	}
	return write, rq.store.PrepareWrite(rq.Context(), write)
}

// setWriteHeaders sets the response headers common to all writes. version is empty in an unversioned bucket.
func setWriteHeaders(h http.Header, version string) {
	if version != "" {
		h.Set("X-Amz-Version-Id", version)
	}
	h.Set("X-Amz-Server-Side-Encryption", "AES256")
}
