package proxy

import (
	"errors"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"time"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
	"coffer/seal"
)

// findSource looks up the object in x-amz-copy-source and checks the request's preconditions against it.
func findSource(rq *request) (*objects.Version, error) {
	path, query, _ := strings.Cut(rq.Header.Get("X-Amz-Copy-Source"), "?")
	id, ok := strings.CutPrefix(query, "versionId=")
	if !ok && query != "" {
		return nil, s3.ErrInvalidArgument.WithMessage("Unsupported copy source parameter.")
	}

	v, err := findSourceAt(rq, path, id)
	if errors.Is(err, objects.ErrNoKey) && strings.Contains(path, "+") {
		// Some clients, such as s5cmd, write a space as "+".
		v, err = findSourceAt(rq, strings.ReplaceAll(path, "+", "%20"), id)
	}
	if err != nil {
		return nil, err
	}
	return v, s3.CheckCopySource(rq.Header, *entity(v.Object))
}

// findSourceAt returns the object version that is the source of a copy. The path has the form BUCKET/KEY and is
// URL-escaped, and id is the version ID. It returns [s3.ErrAccessDenied] if the client may not use the bucket.
func findSourceAt(rq *request, path, id string) (*objects.Version, error) {
	path, err := url.PathUnescape(path)
	bucket, key, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	if err != nil || key == "" || checkKey(key) != nil {
		return nil, s3.ErrInvalidArgument.WithMessage("Invalid copy source object key")
	}
	if !rq.accessKey.MayUse(bucket) {
		return nil, s3.ErrAccessDenied
	}
	return findVersion(make(http.Header), rq, bucket, key, id)
}

// copyObject handles CopyObject, copying the ciphertext within the backend where possible (see copyVersion). It
// retries if the source is replaced concurrently, and keeps the client's connection alive while the copy runs.
func (e *Endpoint) copyObject(w http.ResponseWriter, rq *request) error {
	write, err := newWrite(rq)
	if err != nil {
		return err
	}
	algorithm, err := requestedAlgorithm(rq.Header)
	if err != nil {
		return err
	}

	// Remember the attributes in the request, because write may get those of the source instead.
	requested := *write

	var o *index.Object
	err = readSource(rq, func(src *objects.Version) error {
		setWriteHeaders(w.Header(), write.Version())
		setSourceHeader(w.Header(), src)
		return e.keepAlive(rq, func() (err error) {
			o, err = copyVersion(rq, write, &requested, src, algorithm)
			return err
		})
	})
	if err != nil {
		return err
	}

	setExpirationHeader(w.Header(), rq, o)
	return writeXML(w, http.StatusOK, s3.CopyResult{
		XMLName:      xmlName("CopyObjectResult"),
		LastModified: s3.Timestamp(o.ModTime()),
		ETag:         s3.Quote(o.ETag),
		Checksum:     s3.ChecksumXML(o.Checksum.Algo, o.Checksum.Value, o.Checksum.Type),
	})
}

// readSource reads the source of a copy, retrying if it is concurrently replaced; see [readWithRetry].
func readSource(rq *request, read func(*objects.Version) error) error {
	return readWithRetry(rq, func() (*objects.Version, error) { return findSource(rq) }, read)
}

// setSourceHeader sets the header with the version of a copy's source.
func setSourceHeader(h http.Header, src *objects.Version) {
	if src.Bucket.Versioning != "" {
		h.Set("X-Amz-Copy-Source-Version-Id", src.Object.VersionID())
	}
}

// copyVersion copies the object version src, reusing its ciphertext if possible. It must re-encrypt if the checksum
// algorithm changes or the attributes are too large for a server-side copy.
//
// The parameter "write" describes the destination, and "requested" holds the attributes from the request.
func copyVersion(
	rq *request, write, requested *objects.Write, src *objects.Version, algorithm s3.Algorithm,
) (*index.Object, error) {
	needsOtherChecksum := algorithm.IsSet() && src.Object.Checksum.Algo != algorithm.String()
	if needsOtherChecksum {
		return copyByEncrypting(rq, write, requested, src, algorithm)
	}

	o, err := rq.store.Copy(rq.Context(), write, src, func(current *index.Object) error {
		// Another client may have replaced the source.
		if err := s3.CheckCopySource(rq.Header, *entity(current)); err != nil {
			return err
		}
		return copyAttributes(write, requested, rq, src, current)
	})
	if errors.Is(err, seal.ErrTooLarge) {
		algorithm = s3.ParseAlgorithm(src.Object.Checksum.Algo)
		if !algorithm.IsSet() {
			algorithm = s3.DefaultAlgorithm
		}
		return copyByEncrypting(rq, write, requested, src, algorithm)
	}
	return o, err
}

// copyByEncrypting copies src by decrypting its content and storing it as a new object, as a PUT would.
func copyByEncrypting(
	rq *request, write, requested *objects.Write, src *objects.Version, algorithm s3.Algorithm,
) (*index.Object, error) {
	if err := copyAttributes(write, requested, rq, src, src.Object); err != nil {
		return nil, err
	}

	content, err := openSource(rq, src, s3.Span{N: src.Object.Size, Whole: true})
	if err != nil {
		return nil, err
	}
	defer content.Close()
	return rq.store.Put(rq.Context(), write, copiedBody(content, src.Object.Size, algorithm))
}

// copyAttributes chooses the metadata, headers and tags for a copy of src, and stores them in "write". S3's COPY
// directive keeps the source's values ("current"). REPLACE uses the request's values ("requested"). Copying an object
// onto itself without any change is an error.
func copyAttributes(write, requested *objects.Write, rq *request, src *objects.Version, current *index.Object) error {
	switch rq.Header.Get("X-Amz-Metadata-Directive") {
	case "", "COPY":
		write.Meta = current.Meta
		write.Headers = make(map[string]string)
		maps.Copy(write.Headers, current.Headers)
		if class := rq.Header.Get("X-Amz-Storage-Class"); class != "" {
			write.Headers["x-amz-storage-class"] = class
		}
	case "REPLACE":
		write.Meta = requested.Meta
		write.Headers = requested.Headers
	default:
		return s3.ErrInvalidArgument.WithMessage("Unknown metadata directive.")
	}

	switch rq.Header.Get("X-Amz-Tagging-Directive") {
	case "", "COPY":
		write.Headers = s3.WithAttribute(write.Headers, s3.TagsAttribute, current.Headers[s3.TagsAttribute])
	case "REPLACE":
		write.Headers = s3.WithAttribute(write.Headers, s3.TagsAttribute, requested.Headers[s3.TagsAttribute])
	default:
		return s3.ErrInvalidArgument.WithMessage("Unknown tagging directive.")
	}

	// A copy never inherits the ACL.
	write.Headers = s3.WithAttribute(write.Headers, s3.ACLAttribute, requested.Headers[s3.ACLAttribute])

	// S3 refuses to copy an object to itself without a change.
	bucket, key := src.Key()
	namesVersion := strings.Contains(rq.Header.Get("X-Amz-Copy-Source"), "versionId=")
	toItself := bucket == write.Bucket && key == write.Key && !namesVersion
	if toItself && !requestsChange(rq.Header) {
		return s3.ErrInvalidRequest.WithMessage("This copy request is illegal because it is trying to copy an object " +
			"to itself without changing the object's metadata, storage class, website redirect location or " +
			"encryption attributes.")
	}
	return nil
}

// requestsChange reports whether a copy request asks to change the object's metadata, encryption, storage class or
// checksum algorithm. S3 allows copying an object onto itself only in that case, but does not require the new value
// to differ.
func requestsChange(h http.Header) bool {
	return h.Get("X-Amz-Metadata-Directive") == "REPLACE" ||
		h.Get("X-Amz-Server-Side-Encryption") != "" ||
		h.Get("X-Amz-Storage-Class") != "" ||
		h.Get("X-Amz-Checksum-Algorithm") != ""
}

// requestedAlgorithm returns the algorithm that the client chooses for the checksum of a new object, if it chooses one.
func requestedAlgorithm(h http.Header) (s3.Algorithm, error) {
	name := h.Get("X-Amz-Checksum-Algorithm")
	a := s3.ParseAlgorithm(name)
	if name != "" && !a.IsSet() {
		return a, s3.ErrUnknownAlgorithm
	}
	return a, nil
}

// openSource opens a range of v for a re-encrypting copy. The range must not exceed the size limit of a single PUT.
func openSource(rq *request, v *objects.Version, span s3.Span) (io.ReadCloser, error) {
	if span.N > maxObjectPut {
		return nil, s3.ErrInvalidRequest.WithMessage(
			"The specified copy source is larger than the maximum allowable size for a copy source: 5368709120")
	}
	return rq.store.Open(rq.Context(), v, span.Off, span.N)
}

// uploadPartCopy creates a part from an object or a range of it. The content must be re-encrypted, because each
// object has its own data key.
func (e *Endpoint) uploadPartCopy(w http.ResponseWriter, rq *request) error {
	number, err := partNumber(rq.query.Get("partNumber"))
	if err != nil {
		return err
	}

	var upload *index.Upload
	var part *index.UploadedPart
	err = readSource(rq, func(src *objects.Version) (err error) {
		upload, err = rq.store.Upload(rq.bucket, rq.key, rq.query.Get("uploadId"))
		if err != nil {
			return err
		}
		setSourceHeader(w.Header(), src)
		return e.keepAlive(rq, func() (err error) {
			part, err = copyPart(rq, upload, number, src)
			return err
		})
	})
	if err != nil {
		return err
	}

	return writeXML(w, http.StatusOK, s3.CopyResult{
		XMLName:      xmlName("CopyPartResult"),
		LastModified: s3.Timestamp(time.Now()),
		ETag:         s3.Quote(part.ETag),
		Checksum:     partChecksumXML(upload, part),
	})
}

// copyPart stores v, or the requested range of it, as a part.
func copyPart(rq *request, u *index.Upload, number int, v *objects.Version) (*index.UploadedPart, error) {
	span := s3.Span{N: v.Object.Size, Whole: true}
	if header := rq.Header.Get("X-Amz-Copy-Source-Range"); header != "" {
		var err error
		span, err = s3.ParseCopyRange(header, v.Object.Size)
		if err != nil {
			return nil, err
		}
	}

	content, err := openSource(rq, v, span)
	if err != nil {
		return nil, err
	}
	defer content.Close()
	return rq.store.PutPart(rq.Context(), rq.bucket, rq.key, u, number, copiedBody(content, span.N, uploadAlgorithm(u)))
}
