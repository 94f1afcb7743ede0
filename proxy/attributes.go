package proxy

import (
	"encoding/base64"
	"errors"
	"net/http"
	"strings"

	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
)

// getAttributes returns the attributes listed in the x-amz-object-attributes header.
func (e *Endpoint) getAttributes(w http.ResponseWriter, rq *request) error {
	requested := s3.SplitList(rq.Header.Get("X-Amz-Object-Attributes"))
	if len(requested) == 0 {
		return s3.ErrInvalidRequest.WithMessage("The x-amz-object-attributes header specifying the attributes to be " +
			"retrieved is either missing or empty")
	}

	findObject := func() (*objects.Version, error) { return findRequested(w.Header(), rq) }
	err := readWithRetry(rq, findObject, func(v *objects.Version) error { return sendAttributes(w, rq, v, requested) })
	if errors.Is(err, s3.ErrMethodNotAllowed) {
		// The version is a delete marker.
		return s3.ErrNoSuchKey
	}
	return err
}

// sendAttributes writes a GetObjectAttributes response with the requested attributes of the object version v.
func sendAttributes(w http.ResponseWriter, rq *request, v *objects.Version, requested []string) (err error) {
	var out s3.ObjectAttributes
	o := v.Object
	for _, name := range requested {
		switch name {
		case "ETag":
			out.ETag = o.ETag
		case "Checksum":
			// S3 omits the number of parts only in this response.
			value, _, _ := strings.Cut(o.Checksum.Value, "-")
			out.Checksum = "<Checksum>" + s3.ChecksumXML(o.Checksum.Algo, value, o.Checksum.Type) + "</Checksum>"
		case "ObjectParts":
			out.ObjectParts, err = objectParts(rq, v)
			if err != nil {
				return err
			}
		case "StorageClass":
			out.StorageClass = storageClass(o.Headers)
		case "ObjectSize":
			out.ObjectSize = &o.Size
		default:
			return s3.ErrInvalidArgument.WithMessage("Invalid attribute name specified.")
		}
	}

	w.Header().Set("Last-Modified", s3.HTTPTime(o.ModTime()))
	setVersionHeader(w.Header(), v)
	return writeXML(w, http.StatusOK, out)
}

// objectParts returns a page of the parts of a multipart object. For other objects, it returns nil. The parts are
// numbered from 1, as for a GET with partNumber.
func objectParts(rq *request, v *objects.Version) (*s3.ObjectParts, error) {
	parts, err := rq.store.Parts(v)
	if err != nil || parts == nil {
		return nil, err
	}
	limit, err := readCount(rq.Header, "X-Amz-Max-Parts", maxPageSize)
	if err != nil {
		return nil, err
	}
	marker, err := readCount(rq.Header, "X-Amz-Part-Number-Marker", 0)
	if err != nil {
		return nil, err
	}

	out := &s3.ObjectParts{MaxParts: min(limit, maxPageSize), Count: len(parts), Marker: marker}
	rest := parts[min(marker, len(parts)):]
	out.IsTruncated = len(rest) > out.MaxParts
	checksum := v.Object.Checksum
	for i, part := range rest[:min(len(rest), out.MaxParts)] {
		entry := s3.ObjectPart{PartNumber: marker + i + 1, Size: part.Size}
		if checksum.Type == s3.Composite {
			entry.Checksum = s3.ChecksumXML(checksum.Algo, base64.StdEncoding.EncodeToString(part.Checksum), "")
		}
		out.Parts = append(out.Parts, entry)
		out.NextMarker = entry.PartNumber
	}
	return out, nil
}
