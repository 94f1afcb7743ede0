package proxy

import (
	"net/http"

	"golang.org/x/sync/errgroup"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/proxy/internal/sign"
	"coffer/proxy/objects"
)

const (
	maxDeletes      = 1000 // keys in one DeleteObjects
	parallelDeletes = 8
)

// remove deletes a version if the condition holds.
func remove(rq *request, key, id string, c s3.WriteCondition) (objects.Deleted, error) {
	d := objects.Deletion{Bucket: rq.bucket, Key: key, ID: id}
	if c != (s3.WriteCondition{}) {
		d.Check = func(o *index.Object) error {
			return c.Check(&s3.Entity{ETag: o.ETag, Modified: o.ModTime(), Size: o.Size})
		}
	}
	return rq.store.Delete(rq.Context(), d)
}

func (p *Endpoint) deleteObject(w http.ResponseWriter, rq *request) error {
	d, err := remove(rq, rq.key, rq.query.Get("versionId"), s3.WriteCondition{
		Match: rq.Header.Get("If-Match"), Size: rq.Header.Get("X-Amz-If-Match-Size"), Modified: rq.Header.Get("X-Amz-If-Match-Last-Modified-Time"),
	})
	if err != nil {
		return err
	}
	h := w.Header()
	if d.Version != "" {
		h.Set("X-Amz-Version-Id", d.Version)
	}
	if d.Marker {
		h.Set("X-Amz-Delete-Marker", "true")
	}
	return nil
}

// deleteObjects deletes many keys. The client must send a digest of the list, because a damaged list would delete other
// objects.
func (p *Endpoint) deleteObjects(w http.ResponseWriter, rq *request) error {
	want, err := s3.DeclaredChecksum(rq.Header)
	if err != nil {
		return err
	}
	unsigned := rq.payload.Kind == sign.Unsigned || rq.payload.Kind == sign.UnsignedTrailer
	if unsigned && rq.Header.Get("Content-Md5") == "" && want.Value == "" && !want.Trailer {
		return s3.ErrMissingDigest
	}
	var in s3.DeleteRequest
	if err := readXML(rq, &in); err != nil {
		return err
	}
	if len(in.Objects) > maxDeletes {
		return s3.ErrMalformedXML
	}
	results := make([]objects.Deleted, len(in.Objects))
	failures := make([]*s3.Error, len(in.Objects))
	var g errgroup.Group
	g.SetLimit(parallelDeletes)
	for i, o := range in.Objects {
		g.Go(func() error {
			var err error
			if o.Key == "" || len(o.Key) > maxKey {
				err = s3.ErrKeyTooLong
			} else {
				results[i], err = remove(rq, o.Key, o.VersionID, s3.WriteCondition{Match: o.ETag, Size: o.Size, Modified: o.Modified})
			}
			if err != nil {
				failures[i] = errorResponse(err)
			}
			return nil
		})
	}
	_ = g.Wait() // the errors are in failures
	var out s3.DeleteResult
	for i, o := range in.Objects {
		if f := failures[i]; f != nil {
			out.Errors = append(out.Errors, s3.DeleteError{Key: o.Key, VersionID: o.VersionID, Code: f.Code, Message: f.Message})
			continue
		}
		if in.Quiet {
			continue
		}
		d := results[i]
		entry := s3.Deleted{Key: o.Key, VersionID: o.VersionID}
		if d.Version != "" {
			entry.DeleteMarker = &d.Marker
		}
		if d.Marker {
			entry.MarkerVersionID = d.Version
		}
		out.Deleted = append(out.Deleted, entry)
	}
	return writeXML(w, http.StatusOK, out)
}
