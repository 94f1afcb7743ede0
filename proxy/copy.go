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

// findSource finds the object that x-amz-copy-source names, and checks the conditions on it.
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

func findSourceAt(rq *request, path, id string) (*objects.Version, error) {
	path, err := url.PathUnescape(path)
	bucket, key, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	if err != nil || key == "" || checkKey(key) != nil {
		return nil, s3.ErrInvalidArgument.WithMessage("Invalid copy source object key")
	}
	if !rq.who.mayUse(bucket) {
		return nil, s3.ErrAccessDenied
	}
	return findVersion(make(http.Header), rq, bucket, key, id)
}

// copyObject lets the backend copy the encrypted object if possible; see copyVersion.
func (p *Endpoint) copyObject(w http.ResponseWriter, rq *request) error {
	wr, err := newWrite(rq)
	if err != nil {
		return err
	}
	algorithm, err := newChecksum(rq.Header)
	if err != nil {
		return err
	}
	asked := *wr // the attributes in the request; the copy may get those of its source instead
	var o *index.Object
	err = reading(rq, func() (*objects.Version, error) { return findSource(rq) }, func(src *objects.Version) error {
		describeWrite(w.Header(), wr.Version())
		describeSource(w.Header(), src)
		return p.keepAlive(rq, func() (err error) {
			o, err = copyVersion(rq, wr, &asked, src, algorithm)
			return err
		})
	})
	if err != nil {
		return err
	}
	return writeXML(w, http.StatusOK, s3.CopyResult{
		XMLName: xmlName("CopyObjectResult"), LastModified: s3.Timestamp(o.ModTime()), ETag: s3.Quote(o.ETag),
		Checksum: s3.ChecksumXML(o.Checksum.Algo, o.Checksum.Value, o.Checksum.Type),
	})
}

// describeSource sets the header with the version of a copy's source.
func describeSource(h http.Header, src *objects.Version) {
	if src.Bucket.Versioning != "" {
		h.Set("X-Amz-Copy-Source-Version-Id", src.Object.VersionID())
	}
}

// copyVersion copies src. The content is encrypted again only if the copy needs another checksum, or has attributes
// that are too large for an envelope.
func copyVersion(rq *request, wr, asked *objects.Write, src *objects.Version, algorithm s3.Algorithm) (*index.Object, error) {
	if !algorithm.IsSet() || src.Object.Checksum.Algo == algorithm.String() {
		o, err := rq.store.Copy(rq.Context(), wr, src, func(now *index.Object) error { // another client may have replaced the source
			if err := s3.CheckCopySource(rq.Header, *entity(now)); err != nil {
				return err
			}
			return copyAttributes(wr, asked, rq, src, now)
		})
		if !errors.Is(err, seal.ErrTooLarge) {
			return o, err
		}
		algorithm = s3.DefaultAlgorithm
	}
	if err := copyAttributes(wr, asked, rq, src, src.Object); err != nil {
		return nil, err
	}
	content, err := openSource(rq, src, s3.Span{N: src.Object.Size, Whole: true})
	if err != nil {
		return nil, err
	}
	defer content.Close()
	return rq.store.Put(rq.Context(), wr, copiedBody(content, src.Object.Size, algorithm))
}

// copyAttributes sets the attributes of wr, a copy of src. now contains the current attributes of src. asked contains
// the attributes in the request.
func copyAttributes(wr, asked *objects.Write, rq *request, src *objects.Version, now *index.Object) error {
	// S3 refuses to copy an object to itself without a change. These headers count as a change, even if they repeat the
	// current value.
	replaces := rq.Header.Get("X-Amz-Server-Side-Encryption") != "" || rq.Header.Get("X-Amz-Storage-Class") != ""
	switch d := rq.Header.Get("X-Amz-Metadata-Directive"); d {
	case "", "COPY":
		wr.Headers, wr.Meta = make(map[string]string), now.Meta
		maps.Copy(wr.Headers, now.Headers)
		if c := rq.Header.Get("X-Amz-Storage-Class"); c != "" {
			wr.Headers["x-amz-storage-class"] = c
		}
	case "REPLACE":
		wr.Headers, wr.Meta, replaces = asked.Headers, asked.Meta, true
	default:
		return s3.ErrInvalidArgument.WithMessage("Unknown metadata directive.")
	}

	switch rq.Header.Get("X-Amz-Tagging-Directive") {
	case "", "COPY":
		wr.Headers = s3.SetTags(wr.Headers, now.Headers[s3.TagsAttribute])
	case "REPLACE":
		wr.Headers = s3.SetTags(wr.Headers, asked.Headers[s3.TagsAttribute])
	default:
		return s3.ErrInvalidArgument.WithMessage("Unknown tagging directive.")
	}

	bucket, key := src.Key()
	self := bucket == wr.Bucket && key == wr.Key && !strings.Contains(rq.Header.Get("X-Amz-Copy-Source"), "versionId=")
	if self && !replaces && rq.Header.Get("X-Amz-Checksum-Algorithm") == "" {
		return s3.ErrInvalidRequest.WithMessage("This copy request is illegal because it is trying to copy an object to itself without changing the object's metadata, storage class, website redirect location or encryption attributes.")
	}
	return nil
}

// newChecksum returns the algorithm that the client chooses for the checksum of a new object, if it chooses one.
func newChecksum(h http.Header) (s3.Algorithm, error) {
	name := h.Get("X-Amz-Checksum-Algorithm")
	a := s3.ParseAlgorithm(name)
	if name != "" && !a.IsSet() {
		return a, s3.ErrUnknownAlgorithm
	}
	return a, nil
}

// openSource opens content that will be encrypted again.
func openSource(rq *request, v *objects.Version, span s3.Span) (io.ReadCloser, error) {
	if span.N > maxObjectPut {
		return nil, s3.ErrInvalidRequest.WithMessage("The specified copy source is larger than the maximum allowable size for a copy source: 5368709120")
	}
	return rq.store.Open(rq.Context(), v, span.Off, span.N)
}

// uploadPartCopy makes a part from an object, or from a range of it. The content is encrypted again,
// because each object has its own data key.
func (p *Endpoint) uploadPartCopy(w http.ResponseWriter, rq *request) error {
	number, err := partNumber(rq.query.Get("partNumber"))
	if err != nil {
		return err
	}
	var u *index.Upload
	var part *index.Part
	err = reading(rq, func() (*objects.Version, error) { return findSource(rq) }, func(src *objects.Version) (err error) {
		if u, err = rq.store.Upload(rq.bucket, rq.key, rq.query.Get("uploadId")); err != nil {
			return err
		}
		describeSource(w.Header(), src)
		return p.keepAlive(rq, func() (err error) {
			part, err = copyPart(rq, u, number, src)
			return err
		})
	})
	if err != nil {
		return err
	}
	out := s3.CopyResult{XMLName: xmlName("CopyPartResult"), LastModified: s3.Timestamp(time.Now()), ETag: s3.Quote(part.ETag)}
	if u.Algorithm != "" {
		out.Checksum = s3.ChecksumXML(part.Checksum.Algo, part.Checksum.Value, "")
	}
	return writeXML(w, http.StatusOK, out)
}

// copyPart stores v, or the range of it that the request names, as a part.
func copyPart(rq *request, u *index.Upload, number int, v *objects.Version) (*index.Part, error) {
	span := s3.Span{N: v.Object.Size, Whole: true}
	if r := rq.Header.Get("X-Amz-Copy-Source-Range"); r != "" {
		var err error
		if span, err = s3.ParseCopyRange(r, v.Object.Size); err != nil {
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
