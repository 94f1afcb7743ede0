package proxy

import (
	"context"
	"net/http"

	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
)

func (e *Endpoint) getTagging(w http.ResponseWriter, rq *request) error {
	v, err := findRequested(w.Header(), rq)
	if err != nil {
		return err
	}
	out, err := s3.ParseTags(v.Object.Headers[s3.TagsAttribute])
	if err != nil {
		return err
	}

	setVersionHeader(w.Header(), v)
	return writeXML(w, http.StatusOK, out)
}

func (e *Endpoint) putTagging(w http.ResponseWriter, rq *request) error {
	var in s3.Tagging
	if err := readXML(rq, &in); err != nil {
		return err
	}
	tags, err := in.Encode(s3.MaxObjectTags)
	if err != nil {
		return err
	}
	return e.setAttribute(w.Header(), rq, s3.TagsAttribute, tags)
}

func (e *Endpoint) deleteTagging(w http.ResponseWriter, rq *request) error {
	return e.setAttribute(w.Header(), rq, s3.TagsAttribute, "")
}

// setAttribute changes one stored header of the requested object version; see [s3.WithAttribute].
//
// This may copy the object, which may outlast the client's timeout. So once the key is locked, the copy continues even if
// the client disconnects, and a retry finds the new value in place. It cannot send an early 200 with keepAlive, because
// clients would overlook a later error.
func (e *Endpoint) setAttribute(h http.Header, rq *request, name, value string) error {
	findObject := func() (*objects.Version, error) { return findRequested(h, rq) }
	return readWithRetry(rq, findObject, func(v *objects.Version) error {
		// A client that hangs up cancels the change only until detach is called.
		ctx, cancel := context.WithCancel(e.shutdownCtx)
		defer cancel()
		detach := context.AfterFunc(rq.Context(), cancel)
		defer detach()

		setVersionHeader(h, v)
		return rq.store.SetHeaders(ctx, v, func(old map[string]string) map[string]string {
			// From here on, continue without the client. The key is locked now, so this change cannot overwrite a later
			// one.
			detach()
			return s3.WithAttribute(old, name, value)
		})
	})
}

func (e *Endpoint) getBucketTagging(w http.ResponseWriter, rq *request) error {
	if rq.bucketSettings.Tags == "" {
		return s3.ErrNoSuchTagSet
	}
	out, err := s3.ParseTags(rq.bucketSettings.Tags)
	if err != nil {
		return err
	}
	return writeXML(w, http.StatusOK, out)
}

func (e *Endpoint) putBucketTagging(w http.ResponseWriter, rq *request) error {
	var in s3.Tagging
	if err := readXML(rq, &in); err != nil {
		return err
	}
	tags, err := encodeBucketTags(in)
	if err != nil {
		return err
	}
	if err := rq.store.SetBucketTags(rq.Context(), rq.bucket, tags); err != nil {
		return err
	}

	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (e *Endpoint) deleteBucketTagging(_ http.ResponseWriter, rq *request) error {
	return rq.store.SetBucketTags(rq.Context(), rq.bucket, "")
}

// encodeBucketTags checks the tags of a bucket, and returns them as the store keeps them.
func encodeBucketTags(tagging s3.Tagging) (string, error) {
	tags, err := tagging.Encode(s3.MaxBucketTags)
	if len(tags) > objects.MaxBucketTags {
		return "", s3.ErrInvalidTag.WithMessage("The tags must not exceed %d bytes in total.", objects.MaxBucketTags)
	}
	return tags, err
}
