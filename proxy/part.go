package proxy

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
	"coffer/seal"
	"coffer/upstream"
)

// uploadPart stores the body as a part of an upload. The size of the part must be known before it is stored.
func (e *Endpoint) uploadPart(w http.ResponseWriter, rq *request) error {
	number, err := partNumber(rq.query.Get("partNumber"))
	if err != nil {
		return err
	}
	u, err := rq.store.Upload(rq.bucket, rq.key, rq.query.Get("uploadId"))
	if err != nil {
		return err
	}

	b, err := openBody(rq, asContent)
	if err != nil {
		return err
	}
	if b.size < 0 {
		return s3.ErrMissingLength
	}
	if err := b.choosePartChecksum(u); err != nil {
		return err
	}

	part, err := rq.store.PutPart(rq.Context(), rq.bucket, rq.key, u, number, b)
	if err != nil {
		return err
	}

	h := w.Header()
	h.Set("Etag", s3.Quote(part.ETag))
	h.Set(b.declared.Algorithm.Key(), b.sum)
	h.Set("X-Amz-Server-Side-Encryption", "AES256")
	return nil
}

// choosePartChecksum makes b, the body of a part, compute a checksum with the algorithm of upload u, so that the part
// checksums can later be combined. It fails if the client chose different algorithms for the upload and the part.
func (b *body) choosePartChecksum(u *index.Upload) error {
	needed := uploadAlgorithm(u)
	switch {
	case b.declared.Algorithm == needed:
		// b already computes it.
	case u.Algorithm == "":
		// The client's checksum is only for this part.
		b.uploadCRC = needed.Hasher()
	case b.declared.Chosen:
		return s3.ErrInvalidRequest.WithMessage("Checksum Type mismatch occurred, "+
			"expected checksum Type: %s, actual checksum Type: %s", needed, b.declared.Algorithm)
	default:
		// The client specified no algorithm for this part, so use the upload's.
		b.declared.Algorithm = needed
		b.checksum = needed.Hasher()
	}
	return nil
}

// partChecksumXML formats a part's checksum as XML. It returns "" if the multipart upload u has no checksum algorithm.
func partChecksumXML(u *index.Upload, part *index.UploadedPart) string {
	if u.Algorithm == "" {
		return ""
	}
	return s3.ChecksumXML(part.Checksum.Algo, part.Checksum.Value, "")
}

// uploadAlgorithm returns the checksum algorithm used for every part of the multipart upload u.
func uploadAlgorithm(u *index.Upload) s3.Algorithm {
	return cmp.Or(s3.ParseAlgorithm(u.Algorithm), s3.DefaultAlgorithm)
}

// completeUpload creates the object of an upload from the parts that the client lists.
func (e *Endpoint) completeUpload(w http.ResponseWriter, rq *request) error {
	// Only the preconditions matter here, since the attributes were set when the upload was created.
	write, err := newWrite(rq)
	if err != nil {
		return err
	}

	// The checksum headers describe the object, not the body of the request.
	expected := rq.Header.Clone()
	maps.DeleteFunc(rq.Header, func(name string, _ []string) bool {
		return strings.HasPrefix(name, "X-Amz-Checksum-") || name == "X-Amz-Sdk-Checksum-Algorithm"
	})
	var in s3.CompleteUpload
	if err := readXML(rq, &in); err != nil {
		return err
	}

	// keepAlive may send the headers before the object exists, so they are set first.
	id := rq.query.Get("uploadId")
	setWriteHeaders(w.Header(), rq.store.UploadVersion(rq.bucket, rq.key, id))
	choose := func(u *index.Upload, stored []index.UploadedPart) (objects.PartList, error) {
		return selectParts(u, stored, in.Parts, expected)
	}
	var o *index.Object
	err = e.keepAlive(rq, func() (err error) {
		o, err = rq.store.Complete(rq.Context(), write, id, choose)
		return err
	})
	if err != nil {
		return err
	}

	setExpirationHeader(w.Header(), rq, o)
	return writeXML(w, http.StatusOK, s3.CompleteResult{
		Location: e.location(rq), Bucket: rq.bucket, Key: rq.key, ETag: s3.Quote(o.ETag),
		Checksum: s3.ChecksumXML(o.Checksum.Algo, o.Checksum.Value, o.Checksum.Type),
	})
}

// selectParts validates the part list of a CompleteMultipartUpload request against the stored parts, and returns the
// listed parts and their combined checksum. If the given headers declare the object's size or checksum, it verifies
// those too.
func selectParts(
	u *index.Upload, stored []index.UploadedPart, list []s3.CompletedPart, expected http.Header,
) (choice objects.PartList, err error) {
	if len(list) == 0 || len(list) > upstream.MaxParts {
		return choice, s3.ErrMalformedXML.WithMessage("An upload must have between 1 and %d parts.", upstream.MaxParts)
	}
	byNumber := make(map[int]index.UploadedPart, len(stored))
	for _, part := range stored {
		byNumber[part.Number] = part
	}

	for i, wanted := range list {
		if i > 0 && wanted.PartNumber <= list[i-1].PartNumber {
			return choice, s3.ErrInvalidPartOrder
		}
		part, ok := byNumber[wanted.PartNumber]
		if !ok || s3.Unquote(wanted.ETag) != part.ETag {
			return choice, s3.ErrInvalidPart
		}
		if err := checkPartChecksum(u, part, wanted); err != nil {
			return choice, err
		}
		isLast := i == len(list)-1
		if !isLast && part.Size < upstream.MinPart {
			return choice, s3.ErrEntityTooSmall
		}
		choice.Parts = append(choice.Parts, part)
	}

	choice.Checksum, err = combineChecksums(u, choice.Parts, expected)
	return choice, err
}

// checkPartChecksum compares a stored part's checksum with the one given in a CompleteMultipartUpload request. The
// request may omit the checksum unless the upload's checksum type is composite. Nothing is checked if the upload was
// created without a checksum algorithm; any checksum sent with the part was verified on arrival.
func checkPartChecksum(u *index.Upload, part index.UploadedPart, wanted s3.CompletedPart) error {
	if u.Algorithm == "" {
		return nil
	}

	given := false
	for _, element := range wanted.Checksums {
		algorithm, isChecksum := strings.CutPrefix(element.XMLName.Local, "Checksum")
		if !isChecksum {
			continue
		}
		if algorithm != u.Algorithm || element.Value != part.Checksum.Value {
			return s3.ErrInvalidPart
		}
		given = true
	}

	if !given && u.Type == s3.Composite {
		return s3.ErrInvalidRequest.WithMessage("The upload was created using a %s checksum. The complete request "+
			"must include the checksum for each part. It was missing for part %d in the request.",
			strings.ToLower(u.Algorithm), part.Number)
	}
	return nil
}

// combineChecksums combines the parts' checksums into the checksum of the whole object. It fails if the result or the
// total size differs from what the client declared in the request headers.
func combineChecksums(u *index.Upload, parts []index.UploadedPart, expected http.Header) (sum seal.Checksum, err error) {
	var size int64
	partSums := make([]s3.PartSum, len(parts))
	for i, part := range parts {
		partSums[i] = s3.PartSum{Sum: part.Checksum.Value, Size: part.Size}
		size += part.Size
	}
	if want := expected.Get("X-Amz-Mp-Object-Size"); want != "" && want != strconv.FormatInt(size, 10) {
		return sum, s3.ErrInvalidRequest.WithMessage(
			"The provided 'x-amz-mp-object-size' header value %s does not match what was computed: %d", want, size)
	}

	algorithm := uploadAlgorithm(u)
	sum = seal.Checksum{Type: cmp.Or(u.Type, s3.FullObject), Algo: algorithm.String()}
	if want := expected.Get("X-Amz-Checksum-Type"); want != "" && !strings.EqualFold(want, sum.Type) {
		return sum, s3.ErrInvalidRequest.WithMessage("The upload was created using the %s checksum mode. "+
			"The complete request must use the same checksum mode.", sum.Type)
	}
	sum.Value, err = s3.Combine(algorithm, sum.Type, partSums)
	if err != nil {
		return sum, err
	}

	// The client may send the checksum with or without the number of parts.
	count := fmt.Sprintf("-%d", len(parts))
	for _, a := range s3.Algorithms {
		want := expected.Get(a.Key())
		matches := a == algorithm && strings.TrimSuffix(want, count) == sum.Value
		if want != "" && !matches {
			return sum, s3.ErrBadDigest.WithMessage(
				"The %s you specified did not match the calculated %s.", a, algorithm)
		}
	}

	if sum.Type == s3.Composite {
		sum.Value += count
	}
	return sum, nil
}
