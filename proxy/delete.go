package proxy

import (
	"net/http"

	"go.uber.org/zap"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/proxy/internal/sign"
	"coffer/proxy/objects"
)

const maxDeletes = 1000 // keys in one DeleteObjects

// newDeletion describes the deletion of the given version of an object in the request's bucket, or of the object itself if
// the version id is empty. The deletion fails if the precondition c is not met.
func newDeletion(rq *request, key, id string, c s3.WriteCondition) objects.DeleteRequest {
	d := objects.DeleteRequest{Bucket: rq.bucket, Key: key, ID: id, BypassGovernance: rq.bypassesGovernance()}
	if c != (s3.WriteCondition{}) {
		d.Check = func(o *index.Object) error {
			return c.Check(&s3.Entity{ETag: o.ETag, Modified: o.ModTime(), Size: o.Size})
		}
	}
	return d
}

func (e *Endpoint) deleteObject(w http.ResponseWriter, rq *request) error {
	condition := s3.WriteCondition{
		Match:    rq.Header.Get("If-Match"),
		Size:     rq.Header.Get("X-Amz-If-Match-Size"),
		Modified: rq.Header.Get("X-Amz-If-Match-Last-Modified-Time"),
	}
	deleted, err := rq.store.Delete(rq.Context(), newDeletion(rq, rq.key, rq.query.Get("versionId"), condition))
	if err != nil {
		return err
	}

	if deleted.Version != "" {
		w.Header().Set("X-Amz-Version-Id", deleted.Version)
	}
	if deleted.DeleteMarker {
		w.Header().Set("X-Amz-Delete-Marker", "true")
	}
	return nil
}

// deleteObjects deletes many keys. The response has a result for each of them.
func (e *Endpoint) deleteObjects(w http.ResponseWriter, rq *request) error {
	in, err := readDeleteRequest(rq)
	if err != nil {
		return err
	}

	// On a cloud drive, this can take many minutes. The errors are in failures.
	var results []objects.DeleteResult
	var failures []error
	_ = e.keepAlive(rq, func() error {
		results, failures = deleteEntries(rq, in.Objects)
		return nil
	})

	rq.deletions = new(bulkDeletion)
	var out s3.DeleteResult
	for i, o := range in.Objects {
		rq.deletions.add(o.Key, failures[i])
		switch {
		case failures[i] != nil:
			failure := e.explain(failures[i])
			e.recordFailedDeletion(rq, failure)
			entry := s3.DeleteError{Key: o.Key, VersionID: o.VersionID, Code: failure.Code, Message: failure.Message}
			out.Errors = append(out.Errors, entry)
		case !in.Quiet:
			out.Deleted = append(out.Deleted, newDeletedEntry(o, results[i]))
		}
	}
	return writeXML(w, http.StatusOK, out)
}

// recordFailedDeletion logs and reports that one key in a DeleteObjects request could not be deleted, unless the
// client is at fault. ServeHTTP cannot do so, because the request as a whole succeeds with status 200.
func (e *Endpoint) recordFailedDeletion(rq *request, failure *s3.Error) {
	e.report(rq, failure)
	if isOurFault(failure) {
		e.log.Warn("deleting an object", zap.String("id", rq.id), zap.Error(failure), zap.String("bucket", rq.bucket))
	}
}

// readDeleteRequest reads the list of keys to delete. The client must send a digest of the list, because a damaged list
// would delete other objects.
func readDeleteRequest(rq *request) (*s3.DeleteRequest, error) {
	checksum, err := s3.DeclaredChecksum(rq.Header)
	if err != nil {
		return nil, err
	}
	unsigned := rq.payload.Kind == sign.Unsigned || rq.payload.Kind == sign.UnsignedTrailer
	hasDigest := rq.Header.Get("Content-Md5") != "" || checksum.Value != "" || checksum.Trailer
	if unsigned && !hasDigest {
		return nil, s3.ErrMissingDigest
	}

	var in s3.DeleteRequest
	if err := readXML(rq, &in); err != nil {
		return nil, err
	}
	if len(in.Objects) > maxDeletes {
		return nil, s3.ErrMalformedXML.WithMessage("The request exceeds the limit of %d keys.", maxDeletes)
	}
	return &in, nil
}

// deleteEntries deletes the entries of a DeleteObjects request, and returns a result and an error for each.
func deleteEntries(rq *request, entries []s3.DeleteEntry) ([]objects.DeleteResult, []error) {
	results := make([]objects.DeleteResult, len(entries))
	failures := make([]error, len(entries))

	var deletions []objects.DeleteRequest
	var positions []int
	for i, o := range entries {
		if o.Key == "" || len(o.Key) > maxKey {
			failures[i] = s3.ErrKeyTooLong
			continue
		}
		condition := s3.WriteCondition{Match: o.ETag, Size: o.Size, Modified: o.Modified}
		deletions = append(deletions, newDeletion(rq, o.Key, o.VersionID, condition))
		positions = append(positions, i)
	}

	deleted, errs := rq.store.DeleteMany(rq.Context(), deletions)
	for j, i := range positions {
		results[i], failures[i] = deleted[j], errs[j]
	}
	return results, failures
}

// newDeletedEntry describes the result of a deletion to the client.
func newDeletedEntry(requested s3.DeleteEntry, result objects.DeleteResult) s3.Deleted {
	entry := s3.Deleted{Key: requested.Key, VersionID: requested.VersionID}
	if result.Version != "" {
		entry.DeleteMarker = &result.DeleteMarker
	}
	if result.DeleteMarker {
		entry.MarkerVersionID = result.Version
	}
	return entry
}
