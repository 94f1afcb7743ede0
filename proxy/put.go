package proxy

import (
	"net/http"
	"strconv"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
)

func (p *Endpoint) putObject(w http.ResponseWriter, rq *request) error {
	_, err := storeBody(w.Header(), rq)
	return err
}

// storeBody stores the body of a request as an object, and describes the object in h. The store reads the body while it
// arrives, and the body verifies itself at its end.
func storeBody(h http.Header, rq *request) (*index.Object, error) {
	wr, err := newWrite(rq)
	if err != nil {
		return nil, err
	}
	b, err := openBody(rq, true)
	if err != nil {
		return nil, err
	}
	o, err := rq.store.Put(rq.Context(), wr, b)
	if err != nil {
		return nil, err
	}

	describeWrite(h, wr.Version())
	h.Set("Etag", s3.Quote(o.ETag))
	h.Set("X-Amz-Object-Size", strconv.FormatInt(o.Size, 10))
	describeChecksum(h, o)
	return o, nil
}

// newWrite prepares the write that a request asks for, with its attributes and conditions.
func newWrite(rq *request) (*objects.Write, error) {
	a, err := s3.ReadAttributes(rq.Header)
	if err != nil {
		return nil, err
	}
	w := &objects.Write{Bucket: rq.bucket, Key: rq.key, Headers: a.Headers, Meta: a.Meta}
	if c := s3.ReadWriteCondition(rq.Header); c != (s3.WriteCondition{}) {
		w.Absent = c.Absent()
		w.Check = func(newest *index.Object) error { return c.Check(entity(newest)) }
	}
	return w, rq.store.Begin(rq.Context(), w)
}

// describeWrite sets the headers that the responses to all writes share. The version is "" in a bucket that keeps no
// versions.
func describeWrite(h http.Header, version string) {
	if version != "" {
		h.Set("X-Amz-Version-Id", version)
	}
	h.Set("X-Amz-Server-Side-Encryption", "AES256")
}
