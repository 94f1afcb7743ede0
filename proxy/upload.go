package proxy

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"time"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
)

func (e *Endpoint) createUpload(w http.ResponseWriter, rq *request) error {
	algorithm, kind, err := uploadChecksum(rq.Header)
	if err != nil {
		return err
	}
	write, err := newWrite(rq)
	if err != nil {
		return err
	}
	u, err := rq.store.StartUpload(rq.Context(), write, algorithm, kind)
	if err != nil {
		return err
	}

	h := w.Header()
	h.Set("X-Amz-Server-Side-Encryption", "AES256")
	setAbortHeaders(h, rq, u)
	if u.Algorithm != "" {
		h.Set("X-Amz-Checksum-Algorithm", u.Algorithm)
		h.Set("X-Amz-Checksum-Type", u.Type)
	}
	return writeXML(w, http.StatusOK, s3.InitiateResult{Bucket: rq.bucket, Key: rq.key, UploadID: u.ID})
}

// uploadChecksum reads the algorithm and type of the object's checksum. Both are "" if the client chooses neither.
func uploadChecksum(h http.Header) (algorithm, kind string, err error) {
	chosen, err := requestedAlgorithm(h)
	if err != nil {
		return "", "", err
	}
	kind = strings.ToUpper(h.Get("X-Amz-Checksum-Type"))
	if kind == "" && !chosen.IsSet() {
		return "", "", nil
	}

	// The default type is Composite, if the algorithm allows it.
	if kind == "" {
		kind = s3.FullObject
		if chosen.CanComposite() {
			kind = s3.Composite
		}
	}

	possible := (kind == s3.FullObject && chosen.CanMergeCRC()) || (kind == s3.Composite && chosen.CanComposite())
	if !possible {
		return "", "", s3.ErrInvalidRequest.WithMessage(
			"The %s checksum type cannot be used with the %s checksum algorithm.",
			kind, strings.ToLower(chosen.String()))
	}
	return chosen.String(), kind, nil
}

func (e *Endpoint) abortUpload(w http.ResponseWriter, rq *request) error {
	return rq.store.AbortUpload(rq.Context(), rq.bucket, rq.key, rq.query.Get("uploadId"))
}

// listParts lists the acknowledged parts of an upload.
func (e *Endpoint) listParts(w http.ResponseWriter, rq *request) error {
	u, err := rq.store.Upload(rq.bucket, rq.key, rq.query.Get("uploadId"))
	if err != nil {
		return err
	}
	encode, err := s3.Encoder(rq.query.Get("encoding-type"))
	if err != nil {
		return err
	}
	limit, err := readCount(rq.query, "max-parts", maxPageSize)
	if err != nil {
		return err
	}
	marker, err := readCount(rq.query, "part-number-marker", 0)
	if err != nil {
		return err
	}

	parts, err := rq.store.UploadedParts(u)
	if err != nil {
		return err
	}
	parts = slices.DeleteFunc(parts, func(part index.UploadedPart) bool { return part.Number <= marker })
	limit = min(limit, maxPageSize)

	setAbortHeaders(w.Header(), rq, u)

	// S3 writes "null" for an upload without a checksum.
	out := s3.PartList{
		Bucket:            rq.bucket,
		Key:               encode(rq.key),
		UploadID:          u.ID,
		Initiator:         rq.accessKey.owner(),
		Owner:             rq.accessKey.owner(),
		StorageClass:      storageClass(u.Object.Headers),
		PartNumberMarker:  marker,
		MaxParts:          limit,
		IsTruncated:       len(parts) > limit,
		ChecksumAlgorithm: cmp.Or(u.Algorithm, "null"),
		ChecksumType:      cmp.Or(u.Type, "null"),
	}
	for _, part := range parts[:min(len(parts), limit)] {
		out.Parts = append(out.Parts, s3.PartEntry{
			PartNumber:   part.Number,
			LastModified: s3.Timestamp(time.Unix(0, part.Modified)),
			ETag:         s3.Quote(part.ETag),
			Size:         part.Size,
			Checksum:     partChecksumXML(u, &part),
		})
		out.NextMarker = part.Number
	}
	return writeXML(w, http.StatusOK, out)
}

// listUploads lists the unfinished uploads of a bucket, by key and then by start.
func (e *Endpoint) listUploads(w http.ResponseWriter, rq *request) error {
	l, err := readListing(rq.query, "max-uploads", "key-marker")
	if err != nil {
		return err
	}
	idMarker := rq.query.Get("upload-id-marker")
	page, err := rq.store.Uploads(rq.bucket, l.Query, idMarker)
	if err != nil {
		return err
	}

	out := s3.UploadList{
		Listing:        l.result(page),
		Bucket:         rq.bucket,
		KeyMarker:      l.encode(l.After),
		UploadIDMarker: idMarker,
		MaxUploads:     l.Max,
	}
	for _, entry := range page.Entries {
		u := entry.Upload
		out.Uploads = append(out.Uploads, s3.UploadEntry{
			Key:               l.encode(entry.Key),
			UploadID:          u.ID,
			Initiator:         rq.accessKey.owner(),
			Owner:             rq.accessKey.owner(),
			StorageClass:      storageClass(u.Object.Headers),
			Initiated:         s3.Timestamp(time.Unix(0, u.Started)),
			ChecksumAlgorithm: u.Algorithm,
			ChecksumType:      u.Type,
		})
	}
	if page.Truncated {
		out.NextKeyMarker = l.marker(page.Last)
		out.NextUploadIDMarker = page.LastID
	}
	return writeXML(w, http.StatusOK, out)
}
